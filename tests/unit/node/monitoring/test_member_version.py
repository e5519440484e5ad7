"""The version that the overview shows for a member."""

import pytest

from node.monitoring.member_version import version_of
from node.rpc.peer_report import PeerReport


def report(version: str) -> PeerReport:
    return PeerReport(has_ipfs=True, is_disk_full=False, leader=None, version=version)


@pytest.mark.parametrize(
    ("reported", "described", "expected"),
    [
        (report("0.4.0"), "0.4.0", ("python", "0.4.0")),
        (report("0.4.0"), "0.1.0", ("python", "0.4.0")),  # It was upgraded a moment ago.
        (report(""), "0.1.0", ("python", "0.3 or older")),
        (report(""), "0.4.0", ("python", "0.3 or older")),
        (None, "0.1.0", ("python", "0.3 or older")),
        (None, "1.1.6+git0123abc", ("go", "1.1.6")),
        (None, "1.2.0-rc1", ("go", "1.2.0-rc1")),
        (None, "0.4.0", (None, None)),  # It refuses to report to this peer.
        (None, "", (None, None)),
        (None, "\x1b[2J", (None, None)),
    ],
)
def test_member_is_shown_with_the_version_that_it_runs(reported, described, expected) -> None:
    assert version_of(reported, described) == expected
