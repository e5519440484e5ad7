"""What a leader learns about the disks of the members, and what its log says."""

from dataclasses import replace

import pytest
import trio

from node.monitoring.events import Events
from node.monitoring.slow_disks import SlowDiskLog, late_members
from tests.simulation.core.directed import Directed


@pytest.mark.slow
@pytest.mark.parametrize("sync_s", [1.5, 100])
def test_leader_names_a_slow_disk_but_not_a_slow_link(sync_s: float) -> None:
    stage = Directed(5, pre_vote_disabled=False)
    leader = stage.elect(1)
    stage.world.sync_s[stage.server(2).id] = sync_s
    stage.slow(3, 1, 0.9)

    for _ in range(3):
        stage.write(leader)
        stage.run_for(2)

    assert ["s2"] == list(late_members(leader.status()))


@pytest.mark.slow
async def test_log_has_one_line_when_a_disk_becomes_slow_and_one_afterwards(autojump_clock) -> None:
    core, log = Directed(1).elect(1).status(), SlowDiskLog(events := Events())

    for write_s in [0.7, 0, 1.5, 1.5, 0, 2, 2, *[0] * 40]:
        log.check(replace(core, disk_write_s=write_s))
        await trio.sleep(1)

    assert [
        "s1: the disk is slow: a write to the Raft log takes 1.5 s or more",
        "s1: no slow write was seen for 30 s",
    ] == [event.text for event in events.latest()]
