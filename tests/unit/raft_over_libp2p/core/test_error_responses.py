"""The error texts of hashicorp/raft and of released servers on which the core acts."""

import pytest

from raft_over_libp2p.core.messages import ErrorResponse


@pytest.mark.parametrize(
    ("text", "meanings"),
    [
        ("unexpected command", ["is_unknown_request"]),
        ("later-snapshot-needed: it must cover more than 7", ["needs_later_snapshot"]),
        ("its disk hangs", ["is_disk_hanging"]),
        ("the disk of this server is full", []),
    ],
)
def test_error_response_is_decoded(text: str, meanings: list[str]) -> None:
    names = "is_unknown_request", "needs_later_snapshot", "is_disk_hanging"

    assert meanings == [name for name in names if getattr(ErrorResponse(error=text), name)]
