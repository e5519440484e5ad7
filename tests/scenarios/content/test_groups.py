"""A member that returns takes back the pins that moved in its absence, and no others."""

import sqlite3
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import create_autospec, patch

import pytest
import trio

from node.consensus import Consensus
from node.content.counts.repair_queue import RepairQueue
from node.content.members.holders import Holders
from node.tracker.integrity.healer import Healer
from node.tracker.ownership.not_owned_pins import NotOwnedPins
from node.tracker.verification import UNHEALABLE
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.machine import Machine
from tests.simulation.content.stage import File, pin, scenario
from tests.support.kubo.model import KuboPin
from tests.support.long_cases import first_in_ci
from tests.support.waiting import eventually

_SITES = {
    "size": 3,
    "groups": "aab",
    "repair_after_s": 10,
    "scrub_interval_s": 0,
    "has_store": False,
}
_FOREVER_S = 1e6


until = partial(eventually, within_s=180, every_s=0.5)


def holders(cluster: Cluster, file: File) -> list[Machine]:
    machines = {machine.peer.multihash: machine for machine in cluster.machines}
    return [machines[peer] for peer in cluster.pinset.state.get(file.cid).allocations]


def is_only_on(cluster: Cluster, file: File, *machines: Machine) -> bool:
    storing = {machine for machine in cluster.machines if file.cid in machine.kubo.pins}
    return set(machines) == storing == set(holders(cluster, file))


async def stored(cluster: Cluster, *machines: Machine, name: str = "one") -> File:
    file = File(name)
    cluster.connect_kubos(cluster.machines)
    machines[0].kubo.add_blocks(file.blocks)
    await pin(machines[0], file.cid, *machines)
    await until(lambda: is_only_on(cluster, file, *machines))
    return file


async def overview(machine: Machine) -> dict[str, Any]:
    await trio.sleep(10)  # For the next count.
    return (await machine.request("GET /raft/overview")).objects[0]


def take_away(machine: Machine, way: str = "stop") -> None:
    if way == "partition":
        machine.cluster.network.isolate(str(machine.peer))
    elif way == "kubo":
        machine.kubo.is_up = False
        machine.kubo.restart()
    else:
        machine.crash(_FOREVER_S)


def bring_back(machine: Machine) -> None:
    machine.cluster.network.heal()
    machine.kubo.is_up, machine.down_until = True, 0


async def survive_outage(cluster: Cluster, way: str, count: int = 1) -> None:
    first, _, offsite = cluster.machines
    files = [await stored(cluster, first, offsite, name=str(n)) for n in range(count)]
    pinned_at = [offsite.pinned_at[file.cid] for file in files]
    take_away(offsite, way)
    await until(lambda: not any(offsite in holders(cluster, file) for file in files))
    await trio.sleep(25 if cluster.profile.compacts_log else 5)

    bring_back(offsite)

    await until(lambda: all(is_only_on(cluster, file, first, offsite) for file in files))
    assert pinned_at == [offsite.pinned_at[file.cid] for file in files]


@pytest.mark.parametrize("way", first_in_ci(1, ["partition", "kubo"]))
@scenario(**_SITES)
async def test_returning_member_takes_its_pin_back_for_good(cluster: Cluster, way: str) -> None:
    with patch("node.tracker.pinning.absences.SETTLE_S", 5):  # The start must not count.
        await survive_outage(cluster, way)
    index = cluster.pinset.index
    await trio.sleep(30)

    copies = (await overview(cluster.machines[0]))["copies"]
    assert (1, True) == (copies["survives_members"], copies["survives_group"])
    assert index == cluster.pinset.index


@scenario(**_SITES, compacts_log=True)
async def test_more_pins_than_fit_in_memory_are_taken_back_after_a_snapshot(
    cluster: Cluster,
) -> None:
    with patch("node.tracker.limits.QUEUE_MEMORY_PINS", 2):
        await survive_outage(cluster, "partition", count=6)


@pytest.mark.long
@scenario(**_SITES | {"size": 5, "groups": "aaabb"})
async def test_whole_group_takes_its_pins_back_while_the_leader_changes(cluster: Cluster) -> None:
    a, b, _, x, y = cluster.machines
    places = [(a, x), (b, y), (a, b, x, y)]
    files = {await stored(cluster, *each, name=str(n)): each for n, each in enumerate(places)}
    for machine in (x, y):
        take_away(machine)
    await until(lambda: all({x, y}.isdisjoint(holders(cluster, f)) for f in list(files)[:2]))

    for machine in (x, y):
        bring_back(machine)
    await until(lambda: x.backend and x.backend.consensus.raft.is_in_sync)
    next(m for m in cluster.machines if m.peer == x.backend.consensus.leader()).crash(1)

    for file, machines in files.items():
        offsite = {x, y}.intersection(machines)
        await until(
            lambda f=file, m=machines, o=offsite: (
                len(now := holders(cluster, f)) == len(m) and o <= set(now)
            )
        )


@scenario(**_SITES)
async def test_member_that_returns_during_the_move_keeps_its_copy(cluster: Cluster) -> None:
    first, second, offsite = cluster.machines
    file = await stored(cluster, first, offsite)
    pinned_at = offsite.pinned_at[file.cid]
    cluster.connect_kubos([])
    take_away(offsite)
    await until(lambda: second in holders(cluster, file))

    with patch("node.tracker.pinning.absences.SETTLE_S", 5):
        bring_back(offsite)
        await trio.sleep(20)
        cluster.connect_kubos(cluster.machines)
        await second.request(f"POST /pins/{file.text}/recover")

        # Either holder of the crowded group may leave: one that still checks its pin counts as no copy.
        await until(lambda: any(is_only_on(cluster, file, m, offsite) for m in (first, second)))

    assert pinned_at == offsite.pinned_at[file.cid]


@pytest.mark.parametrize("obstacle", first_in_ci(1, ["drain", "drain in absence", "lost pin"]))
@scenario(**_SITES)
async def test_drained_or_emptied_member_takes_nothing_back(
    cluster: Cluster, obstacle: str
) -> None:
    first, second, offsite = cluster.machines
    file = await stored(cluster, first, offsite)
    if obstacle == "drain":
        await first.backend.cordon.set_draining(offsite.peer, is_draining=True)
    take_away(offsite)
    if obstacle == "drain in absence":
        assert (await first.request(f"POST /raft/drain/{offsite.peer}")).is_success
    await until(lambda: offsite not in holders(cluster, file))
    index = cluster.pinset.index
    if obstacle == "lost pin":
        del offsite.kubo.pins[file.cid]

    bring_back(offsite)

    await until(lambda: offsite.backend and offsite.backend.consensus.raft.is_in_sync)
    await until(lambda: not offsite.backend.owned_pins.is_recorded(file.cid))
    assert is_only_on(cluster, file, first, second)
    assert index == cluster.pinset.index


@scenario(**_SITES | {"repair_after_s": 0})
async def test_nothing_is_taken_back_without_the_automatic_repair(cluster: Cluster) -> None:
    first, second, offsite = cluster.machines
    file = await stored(cluster, first, offsite)
    take_away(offsite)
    await trio.sleep(20)
    await pin(first, file.cid, first, second)

    bring_back(offsite)

    await until(lambda: is_only_on(cluster, file, first, second))


@pytest.mark.long
@scenario(**_SITES | {"repair_after_s": 0, "size": 4, "groups": "aaba"})
async def test_silent_member_delays_the_release_only_for_a_while(cluster: Cluster) -> None:
    first, second, offsite, silent = cluster.machines
    file = await stored(cluster, first, offsite)
    take_away(offsite)
    await trio.sleep(20)
    await pin(first, file.cid, first, second)
    await until(lambda: offsite not in holders(cluster, file))
    take_away(silent)

    with patch("node.content.replication.take_back.DECISION_WAIT_S", 40):
        bring_back(offsite)
        await trio.sleep(35)
        assert file.cid in offsite.kubo.pins
        await until(lambda: is_only_on(cluster, file, first, second))


@pytest.mark.parametrize("is_silent", first_in_ci(1, [False, True]))
@scenario(**_SITES | {"repair_after_s": 0, "groups": "aba"})
async def test_one_member_with_the_automatic_repair_is_enough(
    cluster: Cluster, is_silent: bool
) -> None:
    repairing, offsite, first = cluster.machines
    assert offsite is min(cluster.machines, key=lambda m: str(m.peer))  # It copies no counts.

    def queue(consensus: Consensus, _after_s: float, folder: Path) -> RepairQueue:
        return RepairQueue(consensus, 10 * (consensus.peer_id == repairing.peer), folder)

    with patch("node.content.parts.RepairQueue", queue):
        repairing.crash(1)
        await trio.sleep(10)
        file = await stored(cluster, first, offsite)
        take_away(offsite)
        await until(lambda: offsite not in holders(cluster, file))
        if is_silent:
            repairing.crash(25)
        bring_back(offsite)

        await until(lambda: is_only_on(cluster, file, first, offsite))


def broken_link(cluster: Cluster, *machines: Machine):
    ends = {str(machine.peer) for machine in machines}
    return patch.object(cluster.network, "is_cut", lambda *pair: set(pair) == ends)


@scenario(**_SITES | {"groups": "baa"})
async def test_broken_link_between_two_followers_moves_no_pin(cluster: Cluster) -> None:
    offsite, counting, leader = cluster.machines
    assert leader.peer == leader.backend.consensus.leader()
    await stored(cluster, leader, offsite)
    index = cluster.pinset.index

    with broken_link(cluster, offsite, counting):
        await trio.sleep(90)

    assert index == cluster.pinset.index


@scenario(**_SITES | {"groups": "baa"})
async def test_pin_leaves_a_full_member_only_while_its_link_is_broken(cluster: Cluster) -> None:
    offsite, counting, leader = cluster.machines
    assert leader.peer == leader.backend.consensus.leader()
    file = await stored(cluster, leader, offsite)
    offsite.kubo.max_bytes = 1  # The repair spares a silent member only if it takes new pins.

    with patch("node.tracker.pinning.absences.SETTLE_S", 5):
        with broken_link(cluster, offsite, counting):
            await until(lambda: offsite not in holders(cluster, file))
            index = cluster.pinset.index
            await trio.sleep(60)
            assert index == cluster.pinset.index

        await until(lambda: is_only_on(cluster, file, leader, offsite))


@scenario(**_SITES)
async def test_drain_that_another_member_cancelled_is_no_obstacle(cluster: Cluster) -> None:
    first, second, offsite = cluster.machines
    take_away(offsite)
    await trio.sleep(10)
    assert (await first.request(f"POST /raft/drain/{offsite.peer}")).is_success
    bring_back(offsite)
    await trio.sleep(20)
    assert (await second.request(f"DELETE /raft/drain/{offsite.peer}")).is_success

    await survive_outage(cluster, "stop")


@scenario(**_SITES)
async def test_chosen_holders_stay_across_a_restart_until_a_repair_is_requested(
    cluster: Cluster,
) -> None:
    first, second, offsite = cluster.machines
    moved, handed_over = await stored(cluster, first, offsite), File("two")
    files = (moved, handed_over)
    cluster.connect_kubos([])
    offsite.kubo.add_blocks(handed_over.blocks)
    for file in files:
        await pin(offsite, file.cid, first, second)
    await trio.sleep(3)
    offsite.crash(5)
    cluster.connect_kubos(cluster.machines)

    await until(lambda: all(is_only_on(cluster, file, first, second) for file in files))
    await trio.sleep(10)
    before = await overview(first)
    assert (await first.request("POST /raft/repair")).is_success
    await until(lambda: all(is_only_on(cluster, f, holders(cluster, f)[0], offsite) for f in files))
    after = await overview(first)

    assert ("safe", False) == (before["copies"]["verdict"], before["copies"]["survives_group"])
    assert "copies of 2 pins share a group; `raft-node pin repair` spreads them" in before["notes"]
    assert (True, 0) == (after["copies"]["survives_group"], after["copies"]["spreadable"])


@pytest.mark.parametrize("is_healable", [True, False])
@scenario(**_SITES)
async def test_damaged_copy_is_taken_back_only_if_it_heals(
    cluster: Cluster, is_healable: bool
) -> None:
    first, second, offsite = cluster.machines
    file = await stored(cluster, first, offsite)
    cluster.damage.cause(offsite, next(iter(file.leaves)), "missing")
    take_away(offsite, "partition")
    await offsite.backend.tracker.verify([file.cid], max_age_s=0, wait_s=5, heals=False)
    if not is_healable:
        await offsite.backend.tracker.damage.mark(file.cid, f"{UNHEALABLE}: a bad sector")

    with patch.object(Healer, "_heal", return_value=""):
        await until(lambda: offsite not in holders(cluster, file))
        bring_back(offsite)
        await trio.sleep(40)
    await offsite.request("POST /pins/recover")

    last = offsite if is_healable else second
    await until(lambda: is_only_on(cluster, file, first, last) and file.is_on(last))


async def stored_by_operator(cluster: Cluster, mode: str, count: int) -> list[File]:
    """Allocate files to the first and the offsite member, whose Kubo already has an operator's pin of each."""
    first, _, offsite = cluster.machines
    files = [File(str(n)) for n in range(count)]
    cluster.connect_kubos(cluster.machines)
    async with trio.open_nursery() as nursery:
        for file in files:
            offsite.kubo.add_blocks(file.blocks)
            offsite.kubo.set_pin(file.cid, KuboPin(mode, "mine"))
            nursery.start_soon(pin, first, file.cid, first, offsite)
    await until(lambda: all(is_only_on(cluster, file, first, offsite) for file in files))
    await trio.sleep(3)
    return files


def pins_of(machine: Machine) -> dict[bytes, tuple[str, str]]:
    return {cid: (held.type, held.name) for cid, held in machine.kubo.pins.items()}


def borrowed(machine: Machine) -> list[tuple[bytes]]:
    return machine.backend.owned_pins.tables.record.read("SELECT cid FROM borrowed")


@pytest.mark.parametrize(
    ("way", "mode", "count"),
    [("stop", "recursive", 1), ("partition", "recursive", 6), ("kubo", "direct", 1)],
)
@scenario(**_SITES)
async def test_operators_pin_is_taken_back_and_stays_the_operators(
    cluster: Cluster, way: str, mode: str, count: int
) -> None:
    first, _, offsite = cluster.machines
    files = await stored_by_operator(cluster, mode, count)
    take_away(offsite, way)
    await until(lambda: not any(offsite in holders(cluster, file) for file in files))
    await trio.sleep(5)

    bring_back(offsite)

    await until(lambda: all(is_only_on(cluster, file, first, offsite) for file in files))
    for file in files:
        assert (await first.request(f"DELETE /pins/{file.text}")).is_success
    await until(lambda: not borrowed(offsite))
    assert pins_of(offsite) == {file.cid: ("recursive", "mine") for file in files}


@scenario(**_SITES)
async def test_start_finds_the_operators_pins_that_an_earlier_release_did_not_list(
    cluster: Cluster,
) -> None:
    first, _, offsite = cluster.machines
    with patch.object(NotOwnedPins, "add"):
        [file] = await stored_by_operator(cluster, "recursive", 1)
    assert not borrowed(offsite)

    offsite.crash(1)
    await trio.sleep(15)

    assert [(file.cid,)] == borrowed(offsite)
    assert is_only_on(cluster, file, first, offsite)


@scenario(**_SITES)
async def test_operators_pin_gives_no_right_to_undo_a_choice_of_holders(cluster: Cluster) -> None:
    first, second, offsite = cluster.machines
    [moved], never_held = await stored_by_operator(cluster, "recursive", 1), File("other")
    offsite.kubo.add_blocks(never_held.blocks)
    offsite.kubo.set_pin(never_held.cid, KuboPin("recursive", "mine"))
    cluster.connect_kubos([])
    for file in (moved, never_held):
        await pin(offsite, file.cid, first, second)
    await trio.sleep(3)

    offsite.crash(20)
    cluster.connect_kubos(cluster.machines)
    await trio.sleep(90)

    assert not borrowed(offsite)
    for file in (moved, never_held):
        assert {first, second} == set(holders(cluster, file))
        assert ("recursive", "mine") == pins_of(offsite)[file.cid]


def full_disk(machine: Machine):
    def refuse(transaction, _applied_index) -> None:
        transaction.error = sqlite3.OperationalError("database or disk is full")
        transaction.error.sqlite_errorcode = sqlite3.SQLITE_FULL

    return patch.object(machine.backend.owned_pins.tables.record, "_commit", refuse)


@pytest.mark.parametrize("is_full_at_move", [False, True])
@scenario(**_SITES)
async def test_full_disk_does_not_undo_the_move_of_an_operators_pin(
    cluster: Cluster, is_full_at_move: bool
) -> None:
    first, second, offsite = cluster.machines
    with nullcontext() if is_full_at_move else full_disk(offsite):
        [file] = await stored_by_operator(cluster, "recursive", 1)

    with full_disk(offsite) if is_full_at_move else nullcontext():
        await pin(first, file.cid, first, second)
        await trio.sleep(10)
    await trio.sleep(30)
    offsite.crash(2)
    await trio.sleep(40)

    assert {first, second} == set(holders(cluster, file))
    assert not borrowed(offsite)


@scenario(**_SITES)
async def test_move_while_an_operators_pin_is_recorded_is_not_undone(cluster: Cluster) -> None:
    first, second, offsite = cluster.machines
    with patch.object(NotOwnedPins, "add"):
        [file] = await stored_by_operator(cluster, "recursive", 1)
    tables = offsite.backend.owned_pins.tables
    write = tables.record.write

    async def write_after_move(statement: str, *parameters: object) -> None:
        if "INTO borrowed" in statement:
            await pin(first, file.cid, first, second)
            await trio.sleep(5)
        await write(statement, *parameters)

    with patch.object(tables.record, "write", write_after_move):
        await tables.not_owned.add([file.cid])
    offsite.crash(2)
    await trio.sleep(40)

    assert {first, second} == set(holders(cluster, file))
    assert not borrowed(offsite)


@scenario(**_SITES)
async def test_moved_operators_pin_waits_for_no_holder(cluster: Cluster) -> None:
    first, second, offsite = cluster.machines
    [file] = await stored_by_operator(cluster, "recursive", 1)
    witnesses = create_autospec(Holders, instance=True)
    offsite.backend.content.holders.verified = witnesses.verified

    await pin(first, file.cid, first, second)

    await until(lambda: not borrowed(offsite))
    assert offsite.backend.tracker._operations.get(file.cid) is None
    # Other parts share these holders. Only the evidence for an unpin passes ``apart_from``.
    assert [] == [call for call in witnesses.verified.call_args_list if "apart_from" in call.kwargs]


@pytest.mark.long
@scenario(**_SITES)
async def test_dead_pins_are_not_listed_as_the_operators(cluster: Cluster) -> None:
    first, _, offsite = cluster.machines
    async with trio.open_nursery() as nursery:
        for number in range(6):
            nursery.start_soon(pin, first, File(str(number)).cid, first, offsite)
    await trio.sleep(200)

    await offsite.backend.tracker._comparisons.repair()

    assert 6 == offsite.backend.tracker.failures[0]
    assert not borrowed(offsite)
