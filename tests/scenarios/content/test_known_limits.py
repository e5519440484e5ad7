"""The losses that the manual names as limits. The checks accept each one, but not its near miss."""

from collections.abc import Awaitable, Callable
from unittest.mock import patch

import pytest
import trio

from node.content.members.clocks import Clocks
from node.content.moves import Moves
from node.limits import UPLOAD_IN_DOUBT_S
from pinstate.pin import NANOSECONDS_PER_S
from raft_over_libp2p.core.messages import ForwardRequest
from tests.simulation.content.administrator import Administrator
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.copies import EVIDENCE_S
from tests.simulation.content.known_limits import GO_RETURNS, OLD_FOLDERS, ONE_CLOCK
from tests.simulation.content.machine import Machine
from tests.simulation.content.pinset import label_of
from tests.simulation.content.stage import File, pin, scenario
from tests.simulation.content.users import Users
from tests.support.node.fake_floodsub import wall_clock

_HOUR_S = 3600
_LAST_COPY = "the last copy stays"


async def _store(holder: Machine, options: str = "") -> File:
    file = File("only")
    holder.kubo.add_blocks(file.blocks)
    await pin(holder.cluster.machines[0], file.cid, holder, options=options)
    await trio.sleep(5)
    assert file.cid in holder.kubo.pins
    return file


# -- a single clock


async def _pin_for_an_hour(cluster: Cluster) -> File:
    write = cluster.pinset.expect(File("only").cid)
    return await _store(cluster.machines[0], f"expire-in=1h&{write.query}")


async def _agree_on_a_late_time() -> None:
    late = wall_clock() + 2 * _HOUR_S * NANOSECONDS_PER_S
    with patch.object(Clocks, "agreed_time", return_value=late):
        await trio.sleep(30)


@scenario(checks_writes=True)
async def test_wrong_clock_expires_a_pin_once_the_second_voter_is_removed(cluster: Cluster) -> None:
    voter, other = cluster.machines
    file = await _pin_for_an_hour(cluster)
    voter.set_clock(2 * _HOUR_S)
    await trio.sleep(30)
    assert file.cid in cluster.pinset.state

    await Administrator(cluster).remove(other)
    await trio.sleep(30)

    assert ({}, 1) == (voter.kubo.pins, cluster.journal.events[ONE_CLOCK])


@scenario(checks_writes=True, violates="nothing expires early")
async def test_expiry_before_the_time_of_a_single_clock_is_a_violation(cluster: Cluster) -> None:
    voter, other = cluster.machines
    await _pin_for_an_hour(cluster)
    await Administrator(cluster).remove(other)
    voter.set_clock(_HOUR_S - 100)

    await _agree_on_a_late_time()


@scenario(checks_writes=True, violates="nothing expires early")
async def test_early_expiry_after_a_second_voter_has_joined_is_a_violation(
    cluster: Cluster,
) -> None:
    (voter, other), operator = cluster.machines, Administrator(cluster)
    await operator.remove(other)
    voter.set_clock(2 * _HOUR_S)
    other.lose_raft_folder()
    await operator.add(other)
    voter.set_clock(0)
    await trio.sleep(EVIDENCE_S)
    await _pin_for_an_hour(cluster)
    voter.set_clock(2 * _HOUR_S)

    await _agree_on_a_late_time()


# -- a Go holder that returns


async def _move_while_removed(cluster: Cluster) -> File:
    """Move the only copy of the last member to a holder that cannot fetch it."""
    (new, _, old), operator = cluster.machines, Administrator(cluster)
    file = await _store(old)
    await operator.remove(old)
    old.lose_raft_folder()
    await trio.sleep(20)
    await pin(new, file.cid, new)
    await operator.add(old)
    await trio.sleep(20)
    return file


@scenario(size=3, has_go_holder=True)
async def test_returning_go_holder_unpins_what_has_moved_meanwhile(cluster: Cluster) -> None:
    await _move_while_removed(cluster)

    assert [{}, {}, {}] == [machine.kubo.pins for machine in cluster.machines]
    assert 1 == cluster.journal.events[GO_RETURNS]


@scenario(size=3)
async def test_returning_python_holder_keeps_what_has_moved_meanwhile(cluster: Cluster) -> None:
    file = await _move_while_removed(cluster)

    assert file.cid in cluster.machines[2].kubo.pins


@scenario(size=3, has_go_holder=True, violates=_LAST_COPY)
async def test_dropping_a_go_holder_after_its_return_is_a_violation(cluster: Cluster) -> None:
    (new, _, old), operator = cluster.machines, Administrator(cluster)
    file = await _store(old)
    await operator.remove(old)
    old.lose_raft_folder()
    await operator.add(old)
    await trio.sleep(EVIDENCE_S)

    with patch.object(Moves, "with_old_holders", lambda _moves, new, _old: new.allocations):
        await pin(new, file.cid, new)
    await trio.sleep(5)


# -- old Raft folders


def _follower(cluster: Cluster) -> Machine:
    return next(m for m in cluster.machines if not m.backend.consensus.raft.is_leader)


async def _undo(cluster: Cluster, write: Callable[[Machine, File], Awaitable[None]]) -> Machine:
    """Put back the folders from before ``write``. Return the member that has the only copy."""
    asked, file = _follower(cluster), File("undone")
    async with Administrator(cluster).undoing():
        await write(asked, file)
        assert file.cid in cluster.pinset.state
        assert [asked] == [m for m in cluster.machines if file.cid in m.kubo.pins]
    return asked


async def _upload(asked: Machine, file: File) -> None:
    users = Users(asked.cluster)
    options = {"replication-min": 1, "replication-max": 1, "user-allocations": asked.peer}
    with (
        patch.object(asked.cluster, "any_python", return_value=asked),
        patch.object(users, "_options", lambda write: options | write.options),
    ):
        await users.upload(file.cid)


async def _upload_with_lost_response(asked: Machine, file: File) -> None:
    await _upload(asked, file)
    label = label_of(asked.cluster.pinset.state.get(file.cid))
    asked.cluster.known_limits.unanswered_uploads[label] = asked
    await trio.sleep(1)


async def _upload_until_commit(asked: Machine, file: File) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_upload, asked, file)
        while file.cid not in asked.cluster.pinset.state:  # noqa: ASYNC110 - nothing tells when
            await trio.sleep(0.01)
        asked.crash()


async def _pin_for_others(asked: Machine, file: File) -> None:
    others = [machine for machine in asked.cluster.machines if machine is not asked]
    asked.kubo.add_blocks(file.blocks)
    await pin(asked, file.cid, *others, options=asked.cluster.pinset.expect(file.cid).query)


async def _pin_and_record(asked: Machine, file: File) -> None:
    await _pin_for_others(asked, file)
    await trio.sleep(1)  # The checks excuse a member that has only just applied the entry.


async def _pin_while_lagging(asked: Machine, file: File) -> None:
    def delay_s(_source: str, target: str) -> float:
        return 3 if target == str(asked.peer) else asked.cluster.profile.delay_s

    with patch.object(asked.cluster.network, "delay_s", delay_s):
        await _pin_for_others(asked, file)


async def _pin_while_lagging_by_rpc(asked: Machine, file: File) -> None:
    """Under a leader of 0.5, a member hears of its commit without applying the entry."""
    network = asked.cluster.network
    with patch.object(network, "serves", lambda _, request: type(request) is not ForwardRequest):
        await _pin_while_lagging(asked, file)


@pytest.mark.parametrize(
    ("write", "wait_s"),
    [(_upload_until_commit, UPLOAD_IN_DOUBT_S + 90), (_pin_while_lagging_by_rpc, 30)],
)
@scenario(size=3, delay_s=0.1, checks_writes=True)
async def test_member_that_has_not_recorded_a_commit_misses_old_folders(
    cluster: Cluster, write, wait_s: float
) -> None:
    asked = await _undo(cluster, write)
    await trio.sleep(wait_s)

    assert ({}, 1) == (asked.kubo.pins, cluster.journal.events[OLD_FOLDERS])


@pytest.mark.parametrize("write", [_upload, _pin_for_others, _pin_while_lagging])
@scenario(size=3, delay_s=0.1, checks_writes=True)
async def test_old_folders_make_a_leftover_of_a_recorded_commit(cluster: Cluster, write) -> None:
    asked = await _undo(cluster, write)
    await trio.sleep(30)

    assert (1, 1) == (len(asked.kubo.pins), asked.backend.owned_pins.leftover_count)


@pytest.mark.parametrize(
    ("write", "wait_s"),
    [
        (_upload, UPLOAD_IN_DOUBT_S + 1),
        (_upload_with_lost_response, UPLOAD_IN_DOUBT_S + 1),
        (_upload_until_commit, 30),
        (_pin_and_record, 1),
    ],
)
@scenario(size=3, delay_s=0.1, checks_writes=True, violates=_LAST_COPY)
async def test_other_unpin_after_old_folders_is_a_violation(
    cluster: Cluster, write, wait_s: float
) -> None:
    asked = await _undo(cluster, write)
    for machine in cluster.machines:
        machine.crash(wait_s)
    await trio.sleep(wait_s)

    asked.kubo.set_pin(*asked.kubo.pins, None)
