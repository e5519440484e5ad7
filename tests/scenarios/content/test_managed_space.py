"""Content never takes the room that Raft needs on a member with a managed Kubo.

The stage also fails a scenario in which content takes a disk below half of the floor.
"""

from functools import partial
from itertools import product

import pytest
import trio

from node.ipfs.car import Block
from tests.simulation.content.asgi import Reply
from tests.simulation.content.calm_phase import METRICS_S
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.journal import LEAF_BYTES
from tests.simulation.content.machine import Machine
from tests.simulation.content.room_watch import give_room, leave_room, room_of
from tests.simulation.content.space_checks import usage_of
from tests.simulation.content.stage import File, options_for, scenario
from tests.support.kubo.blocks import multipart
from tests.support.long_cases import first_in_ci
from tests.support.node.cars import car

managed = partial(scenario, is_managed=True, has_transfers=True, pin_recover_interval_s=720)
_BOUNDS = first_in_ci(1, ["limit", "disk"])
_OVERSIZED = 40
"""A file with this many large leaves is larger than the floor."""


async def upload(taker: Machine, file: File, options: str = "replication=-1") -> Reply:
    body = multipart(car(file.cid, *map(Block._make, file.blocks.items())))
    return await taker.request(f"POST /add?format=car&{options}", body)


async def pin_everywhere(asked: Machine, file: File, *, provider: Machine) -> None:
    provider.kubo.add_blocks(file.blocks)
    reply = await asked.request(f"POST /pins/{file.text}?replication=-1")
    assert reply.is_success, reply


async def crowd(machine: Machine, leaves: int, bound: str) -> File:
    """Store a file on all members, and leave ``machine`` room for so many large leaves."""
    machine.cluster.connect_kubos(machine.cluster.machines)
    file = File("first", large_leaves=3)
    assert (await upload(machine, file)).is_success
    await trio.sleep(1)
    leave_room(machine, leaves * LEAF_BYTES, bound)
    await trio.sleep(METRICS_S if bound == "limit" else 3)
    return file


async def status_on(machine: Machine, file: File) -> str:
    [status] = (await machine.request(f"GET /pins/{file.text}")).objects
    return status["peer_map"][str(machine.peer)]["status"]


def leaves_on(machine: Machine, file: File) -> int:
    return len(file.leaves.keys() & machine.kubo.blocks.keys())


@pytest.mark.long
@managed()
async def test_free_space_is_the_smaller_of_limit_and_disk(cluster: Cluster) -> None:
    asked, member = cluster.machines
    assert (await upload(asked, File("first"))).is_success  # No real repository has the size 0.
    leave_room(member, 20_000, "limit")
    told = []
    for disk_bytes in (30_000, 10_000, -10_000):
        leave_room(member, disk_bytes, "disk")
        await trio.sleep(7)
        told.append((await usage_of(asked))["members"][str(member)]["free_bytes"])

    assert [20_000, 10_000, 0] == told


@pytest.mark.parametrize("bound", _BOUNDS)
@managed()
async def test_full_member_begins_no_copy_whoever_accepted_the_pin(cluster: Cluster, bound: str):
    roomy, full = cluster.machines
    await crowd(full, 0, bound)
    files = {roomy: File("large", large_leaves=3), full: File("tiny")}

    for asked, file in files.items():
        await pin_everywhere(asked, file, provider=roomy)
    await trio.sleep(15)

    for file in files.values():
        assert (0, "pin_error") == (leaves_on(full, file), await status_on(full, file))
        assert "pinned" == await status_on(roomy, file)


@pytest.mark.parametrize("way", first_in_ci(1, ["fetch", "upload", "push", "pull"]))
@managed()
async def test_running_transfer_ends_at_the_floor(cluster: Cluster, way: str) -> None:
    (roomy, full), file = cluster.machines, File("oversized", large_leaves=_OVERSIZED)
    cluster.connect_kubos(cluster.machines if way == "fetch" else [])
    full.kubo.write_bytes_per_s = 4 * LEAF_BYTES

    async def take_disk() -> None:
        with trio.fail_after(60):
            while not leaves_on(full, file):  # noqa: ASYNC110 - the mock clock makes this cheap
                await trio.sleep(0.1)
        leave_room(full, 6 * LEAF_BYTES, "disk")
        await trio.sleep(12)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(take_disk)
        if way in {"fetch", "pull"}:
            await pin_everywhere(roomy, file, provider=roomy)
        else:
            assert not (await upload(full if way == "upload" else roomy, file)).is_success
            assert file.cid not in cluster.pinset.state

    assert room_of(full) >= -4 * LEAF_BYTES
    assert file.cid not in full.kubo.pins


@pytest.mark.long
@managed()
async def test_member_at_the_floor_votes_reads_removes_and_collects(cluster: Cluster) -> None:
    other, full = cluster.machines
    file = await crowd(full, -4, "disk")

    other.crash()  # The next leader needs both votes.
    await trio.sleep(25)
    read = await full.request(f"GET /ipfs/{file.text}")
    removal = await full.request(f"DELETE /pins/{file.text}")
    await trio.sleep(3)
    collection = await full.request("POST /ipfs/gc?local=true")

    assert b"".join(file.leaves.values()) == read.body
    assert (True, True, 0) == (removal.is_success, collection.is_success, leaves_on(full, file))


@pytest.mark.parametrize("bound", first_in_ci(1, ["disk", "limit"]))
@pytest.mark.parametrize("kind", first_in_ci(1, ["missing", "altered"]))
@managed(scrub_interval_s=10)
async def test_full_member_heals_its_copy(cluster: Cluster, bound: str, kind: str) -> None:
    _, full = cluster.machines
    file = await crowd(full, -2, bound)

    cluster.damage.cause(full, next(iter(file.leaves)), kind)
    await trio.sleep(30)

    assert (True, "pinned") == (file.is_on(full), await status_on(full, file))


@pytest.mark.parametrize("bound", first_in_ci(1, ["disk", "limit"]))
@managed()
async def test_full_member_pins_blocks_that_it_has(cluster: Cluster, bound: str) -> None:
    (other, full), file = cluster.machines, File("present", large_leaves=5)
    await crowd(full, -2, bound)

    await pin_everywhere(other, file, provider=full)
    await trio.sleep(5)

    assert "pinned" == await status_on(full, file)


_REFUSALS = [
    ("disk", 5, _OVERSIZED, 0),
    ("limit", 0, 0, 0),
    ("limit", 5, _OVERSIZED, 0),
    ("disk", 5, _OVERSIZED, 1),
    *product(["limit", "disk"], [0], [3], [0, 1]),
]


@pytest.mark.parametrize(("bound", "room", "leaves", "taker"), first_in_ci(1, _REFUSALS))
@managed()
async def test_upload_without_room_for_its_second_copy_is_refused(
    cluster: Cluster, bound: str, room: int, leaves: int, taker: int
) -> None:
    full, file = cluster.machines[1], File("new", large_leaves=leaves)
    await crowd(full, room, bound)

    reply = await upload(cluster.machines[taker], file)
    await trio.sleep(10)

    assert not reply.is_success
    assert str(full) in str(reply)
    assert [None] == cluster.pinset.versions(file.cid, 0)
    assert not any(file.cid in machine.kubo.pins for machine in cluster.machines)


@pytest.mark.parametrize("bound", _BOUNDS)
@managed(size=3)
async def test_upload_gets_two_copies_beside_a_full_member(cluster: Cluster, bound: str) -> None:
    (*roomy, full), file = cluster.machines, File("new", large_leaves=5)
    await crowd(full, 0, bound)

    reply = await upload(roomy[0], file)

    assert reply.is_success, reply
    assert roomy == [machine for machine in cluster.machines if file.cid in machine.kubo.pins]
    assert 0 == leaves_on(full, file)


@pytest.mark.parametrize("bound", first_in_ci(1, ["disk", "limit"]))
@managed()
async def test_member_that_gets_room_fetches_only_what_fits(cluster: Cluster, bound: str) -> None:
    roomy, full = cluster.machines
    await crowd(full, 0, bound)
    files = [File(str(n), large_leaves=leaves) for n, leaves in enumerate([_OVERSIZED, 5, 5, 5])]
    for file in files:
        await pin_everywhere(roomy, file, provider=roomy)
    await trio.sleep(10)

    leave_room(full, 12 * LEAF_BYTES, bound)
    await trio.sleep(20)
    assert [0, 0, 6, 6] == sorted(leaves_on(full, file) for file in files)

    give_room(full)
    await trio.sleep(20)
    assert {"pinned"} == {await status_on(full, file) for file in files}


@managed()
async def test_upload_that_fills_both_holders_succeeds_and_its_removal_can_be_undone(
    cluster: Cluster,
) -> None:
    (asked, _), file = cluster.machines, File("filling", large_leaves=10)
    for machine in cluster.machines:
        leave_room(machine, 10 * LEAF_BYTES, "limit")
    await trio.sleep(METRICS_S)

    reply = await upload(asked, file, "replication=2")
    assert reply.is_success, reply
    assert (await asked.request(f"DELETE /pins/{file.text}")).is_success
    await trio.sleep(METRICS_S)
    assert all(room_of(machine) < 0 and not machine.kubo.pins for machine in cluster.machines)

    reply = await asked.request(f"POST /pins/{file.text}?replication=2")
    await trio.sleep(5)

    assert reply.is_success, reply
    for machine in cluster.machines:
        assert (True, "pinned") == (file.is_on(machine), await status_on(machine, file))


@pytest.mark.long
@managed()
async def test_member_that_passes_uploads_on_stays_near_its_limit(cluster: Cluster) -> None:
    holder, taker = cluster.machines
    await crowd(taker, 6, "limit")
    rooms = []

    for number in range(12):
        file = File(str(number), large_leaves=3)
        reply = await upload(taker, file, options_for(holder))
        assert reply.is_success, reply
        rooms.append(room_of(taker))
        await trio.sleep(2)

    assert min(rooms) >= -taker.kubo.limit_bytes / 10 - sum(map(len, file.blocks.values())), rooms


@pytest.mark.long
@managed()
async def test_import_waits_for_the_room_of_garbage_above_the_floor(cluster: Cluster) -> None:
    _, taker = cluster.machines
    taker.kubo.add_blocks(File("garbage", large_leaves=8).blocks)
    await crowd(taker, 2, "disk")

    reply = await upload(taker, File("new", large_leaves=8))

    assert reply.is_success, reply
