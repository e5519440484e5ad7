"""Checks that fail slow down, blame the right pin, and keep the verdict from being safe."""

import json
from unittest.mock import patch

import pytest
import trio

from node.ipfs.daemon import IPFSDaemon
from node.tracker.integrity import failed_pins
from node.tracker.tracker import IPFSTracker
from node.tracker.verification import DAMAGED, UNHEALABLE, Finding
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.machine import Machine
from tests.simulation.content.stage import File, pin, scenario

DAY_S = 86_400


def with_kubo(*, size: int = 1, scrub_interval_s: int = DAY_S, **profile: object):
    fixed = {"has_store": False, "has_old_kubo": False, "pin_recover_interval_s": 20}
    return scenario(size=size, scrub_interval_s=scrub_interval_s, **fixed | profile)


def tracker_of(machine: Machine) -> IPFSTracker:
    return machine.process.member.backend.tracker


def leaf_of(file: File) -> bytes:
    return next(iter(file.leaves))


async def stored(names: str, *holders: Machine) -> list[File]:
    files = [File(name) for name in names]
    for file in files:
        for holder in holders:
            holder.kubo.add_blocks(file.blocks)
        await pin(holders[0], file.cid, *holders)
    await trio.sleep(3)
    return files


async def overview(machine: Machine) -> dict:
    await machine.request("GET /raft/overview")  # This starts a new count.
    await trio.sleep(5)
    return (await machine.request("GET /raft/overview")).objects[0]


async def verdict(machine: Machine) -> str:
    return (await overview(machine))["copies"]["verdict"]


async def pin_verify(machine: Machine, file: File) -> dict:
    body = json.dumps({"cids": [file.text]}).encode()
    return (await machine.request("POST /raft/verify", body)).objects[-1]


async def keep_asking(machine: Machine, files: list[File], times: int = 4) -> list[Finding]:
    """Ask for verifications as a move does, and return the last findings."""
    for _ in range(times):
        found = await tracker_of(machine).verify([f.cid for f in files], max_age_s=0, wait_s=5)
        await trio.sleep(8)
    return [each.finding for each in found.values()]


# -- checks that kill Kubo


@with_kubo()
async def test_only_the_pin_that_kills_kubo_is_stopped(cluster: Cluster) -> None:
    [machine] = cluster.machines
    files, machine.kubo.restart_s = await stored("abcdefgh", machine), 0
    cluster.damage.cause(machine, leaf_of(files[3]), "fatal")

    findings = await keep_asking(machine, files)
    machine.crash()
    await trio.sleep(30)

    body = await overview(machine)
    assert [Finding.WHOLE] * 3 + [Finding.NOT_CHECKED] + [Finding.WHOLE] * 4 == findings
    assert (2, "unknown") == (len(machine.kubo.ends), body["copies"]["verdict"])
    assert [files[3]] == [file for file in files if file.text in str(body["problems"])]


@with_kubo(size=2, scrub_interval_s=0)
async def test_pin_verify_allows_one_try_and_pin_recover_none(cluster: Cluster) -> None:
    machine, other = cluster.machines
    [file], machine.kubo.restart_s = await stored("a", machine), 0
    cluster.damage.cause(machine, leaf_of(file), "fatal")
    await keep_asking(machine, [file], times=1)
    assert 2 == len(machine.kubo.ends)  # The member has repeated the check by itself.

    assert (await other.request(f"POST /pins/{file.text}/recover")).is_success
    assert 2 == len(machine.kubo.ends)
    assert 1 == (await pin_verify(other, file))["not_checked"]
    await trio.sleep(20)
    assert (3, "unknown") == (len(machine.kubo.ends), await verdict(other))

    machine.kubo.blocks.update(file.blocks)
    assert (1, "safe") == ((await pin_verify(other, file))["whole"], await verdict(other))


@with_kubo(scrub_interval_s=100)
async def test_stopped_check_gets_one_try_in_each_interval(cluster: Cluster) -> None:
    [machine] = cluster.machines
    [file] = await stored("a", machine)
    cluster.damage.cause(machine, leaf_of(file), "fatal")
    machine.kubo.restart()
    await trio.sleep(130)

    _, second, third = machine.kubo.ends
    assert 100 <= third.at - second.at < 110
    await machine.request(f"DELETE /pins/{file.text}")
    await trio.sleep(5)
    assert "safe" == await verdict(machine)


@pytest.mark.parametrize("is_update", [False, True])
@with_kubo()
async def test_new_version_of_a_stored_pin_does_not_read_its_fatal_root(
    cluster: Cluster, is_update: bool
) -> None:
    [machine] = cluster.machines
    files, machine.kubo.restart_s = await stored("abc", machine), 0
    cluster.damage.cause(machine, files[0].cid, "fatal")
    await keep_asking(machine, files[:1], times=1)

    if is_update:
        await pin(machine, files[0].cid, machine, options=f"pin-update={files[1].text}")
    else:  # The tracker handles the pins of one request as a batch.
        lines = "\n".join(json.dumps({"cid": file.text}) for file in files)
        assert (await machine.request("POST /pins?name=new", lines.encode())).is_success
    await trio.sleep(10)

    assert 2 == len(machine.kubo.ends)


@with_kubo()
async def test_scrub_rests_if_many_pins_kill_kubo(cluster: Cluster) -> None:
    [machine] = cluster.machines
    for file in await stored("abcdefgh", machine):
        cluster.damage.cause(machine, leaf_of(file), "fatal")
    machine.kubo.restart()

    await trio.sleep(90)

    assert 2 == len(tracker_of(machine).damage.deaths.unchecked())


@pytest.mark.parametrize("reader", ["walk", "repo/verify"])
@with_kubo(size=2, scrub_interval_s=0)
async def test_healing_kills_kubo_at_most_twice(cluster: Cluster, reader: str) -> None:
    machine = cluster.machines[0]
    file, other = await stored("ab", *cluster.machines)
    cluster.damage.cause(machine, file.cid, "missing" if reader == "walk" else "altered")
    cluster.damage.cause(machine, leaf_of(file if reader == "walk" else other), "fatal")

    await keep_asking(machine, [file], times=5)

    assert 2 == len(machine.kubo.ends)
    assert (await tracker_of(machine).status(file.cid)).error.startswith(UNHEALABLE)


@pytest.mark.parametrize("check_deaths", [0, 1, 2])
@with_kubo(scrub_interval_s=0, pin_recover_interval_s=720, is_quick=True)
async def test_checks_and_attempts_to_pin_share_three_deaths(
    cluster: Cluster, check_deaths: int
) -> None:
    [machine] = cluster.machines
    [file], damage = await stored("a", machine), tracker_of(machine).damage
    cluster.damage.cause(machine, leaf_of(file), "fatal")
    machine.kubo.pins.clear()
    await damage.mark(file.cid, f"{DAMAGED}: a block is missing")
    if check_deaths:
        await damage.deaths.note({file.cid: check_deaths})

    machine.kubo.restart()
    await trio.sleep(90)

    assert 3 == check_deaths + len(machine.kubo.ends)
    machine.kubo.blocks.update(file.blocks)
    await machine.request(f"POST /pins/{file.text}/recover")
    await trio.sleep(2)
    assert 1 == (await pin_verify(machine, file))["healed"]


@with_kubo()
async def test_checks_during_an_outage_count_no_death(cluster: Cluster) -> None:
    [machine] = cluster.machines
    files = await stored("ab", machine)
    machine.kubo.is_up = False

    await keep_asking(machine, files)

    assert [0, 0] == [tracker_of(machine).damage.deaths.count(file.cid) for file in files]


@with_kubo(size=2, has_transfers=True)
async def test_only_the_block_that_kills_kubo_is_withheld(cluster: Cluster) -> None:
    machine, other = cluster.machines
    [file, good], machine.kubo.restart_s = await stored("ab", machine), 0
    cluster.damage.cause(machine, leaf_of(file), "fatal")
    await keep_asking(machine, [file], times=2)
    assert 2 == len(machine.kubo.ends)

    await pin(machine, file.cid, machine, other)
    await trio.sleep(100)
    await pin(machine, good.cid, machine, other)
    await trio.sleep(30)

    assert 4 == len(machine.kubo.ends)
    assert [leaf_of(file)] == [c for c in file.blocks | good.blocks if not other.kubo.has_intact(c)]
    machine.kubo.blocks.update(file.blocks)
    await pin_verify(machine, file)
    await trio.sleep(60)
    assert file.is_on(other)


# -- pauses


@pytest.mark.parametrize(("fault", "scrub_interval_s"), [("missing", 5), ("denied", DAY_S)])
def test_other_triggers_do_not_end_a_pause(fault: str, scrub_interval_s: int) -> None:
    @with_kubo(scrub_interval_s=scrub_interval_s)
    async def play(cluster: Cluster) -> None:
        [machine] = cluster.machines
        [file], kubo = await stored("a", machine), machine.kubo
        if fault == "missing":
            cluster.damage.cause(machine, leaf_of(file), fault)
        else:
            kubo.denied.add(leaf_of(file))
            await tracker_of(machine).damage.mark_unverified([file.cid])
        kubo.restart()
        await trio.sleep(80)
        seconds_with_reads = 0

        for second in range(40):
            before = kubo.reads[file.cid]
            if second % 5 == 0:
                kubo.restart()
            await trio.sleep(1)
            seconds_with_reads += kubo.reads[file.cid] > before

        assert seconds_with_reads <= (4 if fault == "missing" else 0)

    play()


@with_kubo()
async def test_incomplete_pin_is_searched_after_growing_pauses(cluster: Cluster) -> None:
    [machine], file = cluster.machines, File("a")
    machine.kubo.add_blocks({file.cid: file.blocks[file.cid]})

    with patch.object(
        failed_pins, "find_altered_node", wraps=failed_pins.find_altered_node
    ) as search:
        await pin(machine, file.cid, machine)
        await trio.sleep(150)

    assert 2 == search.call_count


# -- read errors


@pytest.mark.parametrize("is_other_whole", [True, False])
@with_kubo(size=3, scrub_interval_s=0, repins=True, repair_after_s=20, has_transfers=True)
async def test_unreadable_copy_is_replaced_only_if_another_one_verifies(
    cluster: Cluster, is_other_whole: bool
) -> None:
    machine, other, spare = cluster.machines
    [file] = await stored("a", machine, other)
    first, *_, last = file.leaves
    cluster.damage.cause(machine, first, "bad sector")
    if not is_other_whole:
        cluster.damage.cause(other, last, "bad sector")

    await keep_asking(machine, [file], times=1)
    await trio.sleep(50)

    holders = (other, spare) if is_other_whole else (machine, other)
    assert {m.peer.multihash for m in holders} == {*cluster.pinset.state.get(file.cid).allocations}
    assert ("safe" if is_other_whole else "missing") == await verdict(machine)


@with_kubo(size=2, scrub_interval_s=0)
async def test_unreadable_block_is_healed_if_kubo_takes_the_put(cluster: Cluster) -> None:
    machine = cluster.machines[0]
    [file] = await stored("a", *cluster.machines)
    cluster.damage.cause(machine, leaf_of(file), "bad sector")
    assert 1 == (await pin_verify(machine, file))["damaged"]

    machine.kubo.restart()

    assert 1 == (await pin_verify(machine, file))["healed"]


@pytest.mark.parametrize("fault", ["unreadable", "denied"])
@with_kubo()
async def test_other_read_error_is_a_doubt_and_no_damage(cluster: Cluster, fault: str) -> None:
    [machine] = cluster.machines
    [file], blocks = await stored("a", machine), getattr(machine.kubo, fault)
    blocks.add(leaf_of(file))
    machine.kubo.restart()
    await trio.sleep(80)
    assert (0, "unknown") == (tracker_of(machine).damage.damaged_count, await verdict(machine))

    blocks.clear()
    await pin_verify(machine, file)

    assert "safe" == await verdict(machine)


@pytest.mark.parametrize("scrub_interval_s", [0, 30 * DAY_S])
def test_read_error_in_pin_verify_is_a_doubt_until_a_check_succeeds(scrub_interval_s: int) -> None:
    @with_kubo(scrub_interval_s=scrub_interval_s)
    async def play(cluster: Cluster) -> None:
        [machine] = cluster.machines
        file, removed = await stored("ab", machine)
        await trio.sleep(30)
        for each in (file, removed):
            machine.kubo.unreadable.add(leaf_of(each))
            assert 1 == (await pin_verify(machine, each))["not_checked"]
        assert "unknown" == await verdict(machine)
        await trio.sleep(10)
        if scrub_interval_s:
            machine.crash()
        await trio.sleep(25)
        assert "unknown" == await verdict(machine)

        machine.kubo.unreadable.remove(leaf_of(file))
        await machine.request(f"DELETE /pins/{removed.text}")
        await trio.sleep(60)

        assert "safe" == await verdict(machine)

    play()


# -- blocks that a healing removes


@pytest.mark.parametrize("is_killed", [False, True])
@with_kubo(size=2, scrub_interval_s=0)
async def test_verdict_is_never_safe_after_a_healing_has_lost_a_block(
    cluster: Cluster, is_killed: bool
) -> None:
    machine = cluster.machines[0]
    [healed], [lost] = await stored("a", *cluster.machines), await stored("b", machine)
    for file in (healed, lost):
        cluster.damage.cause(machine, leaf_of(file), "altered")
    await tracker_of(machine).verify([healed.cid], max_age_s=0, wait_s=0)
    while leaf_of(lost) in machine.kubo.blocks:  # noqa: ASYNC110 - the clock is a mock
        await trio.sleep(0.1)
    machine.kubo.unreadable.add(lost.cid)  # This holds up the search for the affected pin.
    if is_killed:
        machine.crash()
        await trio.sleep(20)

    assert "safe" not in [await verdict(machine) for _ in range(4)]
    assert healed.is_on(machine)
    machine.kubo.unreadable.clear()
    await trio.sleep(50)

    assert f"no member has a block of {lost.text}" in (await overview(machine))["problems"]
    assert not tracker_of(machine).damage.recheck.is_needed
    assert tracker_of(machine).scrub.progress is None


@pytest.mark.parametrize("has_drop", [True, False])
@with_kubo(size=2, scrub_interval_s=0)
async def test_healing_that_loses_no_block_needs_no_recheck(
    cluster: Cluster, has_drop: bool
) -> None:
    machine = cluster.machines[0]
    [file], machine.kubo.has_drop = await stored("a", *cluster.machines), has_drop
    cluster.damage.cause(machine, leaf_of(file), "altered")

    await pin_verify(machine, file)

    assert has_drop == file.is_on(machine)
    assert not tracker_of(machine).damage.recheck.is_needed


# -- a healthy cluster


@pytest.mark.parametrize("event", ["removal", "outage", "start"])
@with_kubo(scrub_interval_s=5)
async def test_scrub_counts_no_failure_in_ordinary_events(cluster: Cluster, event: str) -> None:
    [machine], pin_mode = cluster.machines, IPFSDaemon.pin_mode
    [file] = await stored("a", machine)

    async def after_event(ipfs: IPFSDaemon, cid: bytes):
        if event == "removal":
            await machine.request(f"DELETE /pins/{file.text}")
            await trio.sleep(1)
        machine.kubo.is_up = event != "outage"
        return await pin_mode(ipfs, cid)

    if event == "start":  # As a member that joins, it starts without the content of its pins.
        machine.lose_record()
        machine.kubo.pins.clear()
    with patch.object(IPFSDaemon, "pin_mode", after_event):
        await trio.sleep(30)

    assert [0, 0] == [task.total_failures for task in tracker_of(machine).scrub.tasks]


@with_kubo()
async def test_failed_check_is_forgotten_soon_after_its_pin_is_removed(cluster: Cluster) -> None:
    [machine] = cluster.machines
    [file] = await stored("a", machine)
    machine.kubo.denied.add(leaf_of(file))
    machine.kubo.restart()
    await trio.sleep(300)
    assert "unknown" == await verdict(machine)

    await machine.request(f"DELETE /pins/{file.text}")
    await trio.sleep(15)

    assert "safe" == await verdict(machine)
