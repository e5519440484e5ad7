"""Each Go daemon of a cluster is replaced by a Python peer and back, while clients pin content."""

from pathlib import Path
from typing import Final

import pytest

from tests.support.processes.cluster import open_cluster, pinning
from tests.support.processes.daemons import Daemon
from tests.system.interop_cluster.manual import replace

pytestmark = pytest.mark.ipfs_cluster

_PINS_BETWEEN: Final = 10
"""Before each replacement, so that there is something to lose."""


def make_leader(member: Daemon) -> None:
    if member.status()["leader"] != member.peer_id:
        transferred = member.command("leader", "transfer", member.peer_id)
        assert 0 == transferred.returncode, transferred.stderr


@pytest.mark.parametrize(
    "pause_s",
    # Clients that pause only 0.03 s between pins keep two cores busy, so that case runs alone.
    [0.25, pytest.param(0.03, marks=pytest.mark.alone)],
)
@pytest.mark.long
def test_three_go_daemons_are_replaced_and_back_and_nothing_is_lost(
    network: None, tmp_path: Path, pause_s: float
) -> None:
    """A fourth peer, in Python, leads while Go daemons start. Under a Go leader they may panic."""
    with open_cluster(tmp_path, "go go go python", leader="go") as cluster:
        *replaced, leader = cluster.members
        with pinning(lambda: leader, pause_s=pause_s) as acknowledged:
            for language in ("python", "go"):
                if language == "go":
                    make_leader(leader)
                for member in replaced:
                    enough = len(acknowledged) + _PINS_BETWEEN
                    cluster.wait_until(
                        lambda enough=enough: len(acknowledged) >= enough, "clients pin content"
                    )
                    replace(member, language)
                    earlier = acknowledged.copy()
                    cluster.wait_until(
                        lambda member=member, earlier=earlier: earlier <= member.pins(),
                        f"{member.name} has the pinset again",
                    )
        cluster.wait_until_ready()
        cluster.wait_until_settled()
        complete = [
            member.name
            for member in cluster.members
            if acknowledged <= member.pins() and member.holds(*acknowledged)
        ]
        panics = [member.name for member in replaced if "panic:" in member.said()]

    assert [member.name for member in cluster.members] == complete
    assert [] == panics
