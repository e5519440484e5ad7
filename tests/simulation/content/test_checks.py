"""Tests the simulation's checks: each must accept a rare correct run, and reject a similar faulty one."""

import json
from unittest.mock import Mock, patch

import pytest
import trio

from node.content.placement.replaced_pins import marked
from node.content.replication.reconciler import Reconciler
from node.ipfs.daemon import IPFSDaemon
from node.tracker.verification import DAMAGED
from tests.simulation.content import upkeep
from tests.simulation.content.calm_phase import CalmPhase
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.final_checks import (
    check_all,
    check_placed,
    check_repaired,
    check_status,
)
from tests.simulation.content.harm import check_ends
from tests.simulation.content.machine import Machine
from tests.simulation.content.patience import Patience
from tests.simulation.content.rest import CHECK, Rest
from tests.simulation.content.space_checks import BACK_AND_FORTH, check_returns
from tests.simulation.content.stage import File, pin, scenario
from tests.simulation.core.violation import Violation
from tests.support.kubo.blockstore import DISK_BYTES
from tests.support.kubo.model import KuboPin


@scenario()
async def test_recovered_pin_without_its_error_is_a_violation(cluster: Cluster) -> None:
    file, holder, timeout_s = File("dead"), cluster.machines[1], cluster.config.ipfs.pin_timeout_s
    await pin(holder, file.cid, holder)
    await trio.sleep(2 * timeout_s)

    await holder.request(f"POST /pins/{file.text}/recover")
    await trio.sleep(1)
    # Only a user's request may hide the error, and no user acts during the final checks.
    with pytest.raises(Violation, match="status is true"):
        await check_status(cluster, holder)
    await trio.sleep(2 * timeout_s)
    await check_status(cluster, holder)

    with patch.object(IPFSDaemon, "why_stalled", return_value=""):
        await holder.request(f"POST /pins/{file.text}/recover")
        await trio.sleep(2 * timeout_s)
        with pytest.raises(Violation, match="status is true"):
            await check_status(cluster, holder)


@scenario()
async def test_an_old_mark_is_no_knowledge_of_new_damage(cluster: Cluster) -> None:
    file, holder, damage = File("frail"), cluster.machines[1], cluster.damage
    holder.kubo.add_blocks(file.blocks)
    await pin(holder, file.cid, holder)
    await trio.sleep(2)
    stored, leaf = cluster.pinset.state.get(file.cid), next(iter(file.leaves))

    async def is_known_after_report(wait_s: float) -> bool:
        await trio.sleep(wait_s)
        report = {"status": "pin_error", "error": DAMAGED}
        damage.check_report(holder, stored, report, trio.current_time())
        return damage.is_known(holder, stored)

    damage.cause(holder, leaf, "missing")
    assert await is_known_after_report(1)

    holder.kubo.blocks[leaf] = file.blocks[leaf]
    await trio.sleep(1)
    damage.cause(holder, leaf, "missing")
    assert not await is_known_after_report(1)
    assert await is_known_after_report(5)


async def _store(file: File, *holders: Machine) -> None:
    for holder in holders:
        holder.kubo.add_blocks(file.blocks)
    write = holders[0].cluster.pinset.expect(file.cid)
    await pin(holders[0], file.cid, *holders, options=write.query)
    await trio.sleep(2)


async def _replace(asked: Machine, old: File, new: File) -> None:
    write = asked.cluster.pinset.expect(new.cid, replaces=old.cid)
    body = json.dumps({"cid": new.text} | write.fields("meta")).encode()
    assert (await asked.request(f"POST /pins/{old.text}", body, api="pinning")).is_success


async def _remove_first_of_three_versions(cluster: Cluster, *, stored: str) -> None:
    """Remove the first version in favour of the file ``stored``. The second version has no copy."""
    holder, (first, dead, last) = cluster.machines[0], map(File, ["first", "dead", "last"])
    await _store(first, holder)
    await _store(File(stored), holder)
    with patch.object(Reconciler, "finish", return_value=False):
        await _replace(holder, first, dead)
        await _replace(holder, dead, last)
        old = marked(cluster.pinset.state.get(first.cid), File(stored).cid)
        await holder.backend.consensus.log_pin(old)
        await holder.backend.consensus.log_unpin(old)


@pytest.mark.parametrize(("stored", "violates"), [("last", ""), ("other", "make before break")])
def test_replaced_pin_may_go_only_for_a_later_version(stored: str, violates: str) -> None:
    scenario(checks_writes=True, violates=violates)(_remove_first_of_three_versions)(stored=stored)


async def _give_back(cluster: Cluster, *, has_copy: bool) -> None:
    """Drop a member that is down from a pin, and add it again without a request."""
    (asked, _, former), file = cluster.machines, File("back")
    await _store(file, asked, former)
    both = cluster.pinset.state.get(file.cid)
    former.crash(60)
    if not has_copy:
        former.kubo.pins.clear()
    await trio.sleep(15)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(Patience(cluster).watch)
        for version in both.replace(allocations=(asked.peer.multihash,)), both:
            await asked.backend.consensus.log_pin(version)
        await trio.sleep(1)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("groups", "has_copy", "violates"),
    [
        ("aab", True, ""),
        ("aab", False, "a short restart moves nothing"),
        ("aba", True, "a short restart moves nothing"),
    ],
)
def test_only_a_copy_that_adds_a_group_may_be_taken_back_at_once(
    groups, has_copy, violates
) -> None:
    stage = scenario(
        size=3, groups=groups, repair_after_s=60, checks_writes=True, violates=violates
    )
    stage(_give_back)(has_copy=has_copy)


@scenario(has_store=True)
async def test_pin_stays_in_a_store_only_if_its_record_was_lost(cluster: Cluster) -> None:
    (holder, other), late, stray = cluster.machines, File("late"), File("stray")
    other.kubo.limit_bytes = DISK_BYTES
    holder.kubo.add_blocks(late.blocks | stray.blocks)
    set_pin = holder.kubo.set_pin

    def pin_after_the_loss(cid: bytes, copy: KuboPin) -> None:
        holder.lose_record()
        set_pin(cid, copy)

    with patch.object(holder.kubo, "set_pin", pin_after_the_loss):
        await pin(other, late.cid, holder)
        await trio.sleep(20)
    await other.request(f"DELETE /pins/{late.text}")
    await trio.sleep(60)

    assert {late.cid} == holder.kubo.pins.keys()
    await check_all(cluster)
    set_pin(stray.cid, KuboPin("recursive"))
    with pytest.raises(Violation, match="no pin stays behind"):
        await check_all(cluster)


async def _rest_with_incomplete_version(cluster: Cluster, *, reads_often: bool) -> None:
    holder, old, new = cluster.machines[0], File("old"), File("new")
    await _store(old, holder)
    holder.kubo.add_blocks({new.cid: new.blocks[new.cid]})
    await pin(holder, new.cid, holder, options=f"pin-update={old.text}")

    await trio.sleep(60)

    async def read_root() -> None:
        while reads_often:
            holder.kubo.load_file(new.cid)
            await trio.sleep(10)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read_root)
        await Rest(cluster).wait()
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("violates", ["", CHECK])
def test_only_the_configured_retries_of_an_update_count_as_rest(violates: str) -> None:
    stage = scenario(has_transfers=True, rest_s=40, recovery_s=120, violates=violates)
    stage(_rest_with_incomplete_version)(reads_often=bool(violates))


@scenario(size=3, has_store=True, repair_after_s=20)
async def test_store_may_keep_its_place_only_while_it_cannot_pin(cluster: Cluster) -> None:
    (store, other, _), file = cluster.machines, File("spoiled")
    for holder in store, other:
        holder.kubo.add_blocks(file.blocks)
    cluster.damage.cause(store, file.cid, "misleading")
    await pin(other, file.cid, store, other)
    await trio.sleep(90)

    await check_repaired(cluster, cluster.machines)
    await check_status(cluster, other)
    store.kubo.blocks.update(file.blocks)
    with pytest.raises(Violation, match="pins get their copies"):
        await check_repaired(cluster, cluster.machines)


@scenario(size=3, groups="aba", is_quick=True)
async def test_cancelled_drain_excuses_only_the_moves_that_have_begun(cluster: Cluster) -> None:
    (first, leaving, _), moved, kept = cluster.machines, File("moved"), File("kept")
    for file in moved, kept:
        cluster.groups_before_outage[file.cid] = {"a", "b"}
    await _store(moved, first, leaving)
    assert not await upkeep.drain(cluster, leaving)  # The new holder cannot fetch the content.
    await upkeep.cancel_drain(cluster, leaving)
    await trio.sleep(20)
    await _store(kept, first, leaving)

    await CalmPhase(cluster, None)._cancel_drain(leaving)
    cluster.connect_kubos(cluster.machines)
    await trio.sleep(90)

    assert {moved.cid: {"a"}, kept.cid: {"a", "b"}} == cluster.groups_before_outage
    await check_placed(cluster)


@pytest.mark.parametrize(
    ("is_stored", "command", "count", "violates"),
    [
        (False, "pin/add", 3, ""),
        (False, "pin/add", 4, "no Kubo ends"),
        (False, "block/get", 3, "no Kubo ends"),
        (True, "pin/add", 3, "no Kubo ends"),
    ],
)
def test_only_an_attempt_at_an_unfinished_pin_may_end_kubo_a_third_time(
    is_stored: bool, command: str, count: int, violates: str
) -> None:
    @scenario(scrub_interval_s=30, violates=violates, is_quick=True)
    async def play(cluster: Cluster) -> None:
        holder, file, now = cluster.machines[0], File("fatal"), trio.current_time()
        if is_stored:
            holder.kubo.add_blocks(file.blocks)
        await pin(holder, file.cid, holder)
        await trio.sleep(5)

        with patch.object(holder.kubo, "ends", [Mock(command=command, at=now + 1)] * count):
            check_ends(holder, file.cid, now)

    play()


@pytest.mark.parametrize(
    ("groups", "was_absent", "returns", "violates"),
    [
        ("aba", True, 1, ""),
        ("aba", True, 2, BACK_AND_FORTH),
        ("aba", False, 1, BACK_AND_FORTH),
        ("aaa", True, 1, BACK_AND_FORTH),
    ],
)
def test_only_an_absent_member_may_take_a_pin_back_and_only_for_its_group(
    groups: str, was_absent: bool, returns: int, violates: str
) -> None:
    @scenario(size=3, groups=groups, violates=violates, is_quick=True)
    async def play(cluster: Cluster) -> None:
        (first, member, _), file = cluster.machines, File("moved")
        await _store(file, first, member)
        held = cluster.pinset.state.get(file.cid)
        versions = [held, *[held.replace(allocations=(first.peer.multihash,)), held] * returns]

        with patch.object(cluster.pinset, "versions", return_value=versions):
            check_returns(cluster, 0, allowed=0, absent=member if was_absent else None)

    play()
