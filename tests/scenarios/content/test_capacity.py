"""``usage`` and a rebalance beside Go members, dead pins, drained members and full disks."""

import pytest
import trio

from node.content.replication.rebalance import UNDONE
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.machine import Machine
from tests.simulation.content.rebalances import rebalance
from tests.simulation.content.stage import File, pin, scenario
from tests.support.kubo.blockstore import DISK_BYTES
from tests.support.long_cases import first_in_ci

_METRICS_S = 35
"""How long a change of one member's ``StorageMax`` takes to reach all other members."""


async def store_files(count: int, *holders: Machine) -> list[File]:
    cluster, files = holders[0].cluster, [File(str(number)) for number in range(count)]
    cluster.connect_kubos(cluster.machines)
    for file in files:
        for holder in holders:
            holder.kubo.add_blocks(file.blocks)
        await pin(holders[0], file.cid, *holders)
    await trio.sleep(10)
    return files


async def limit_all_to_size_of(full: Machine) -> None:
    for machine in full.cluster.machines:
        machine.kubo.limit_bytes = full.kubo.size_bytes
    await trio.sleep(_METRICS_S)


@scenario(size=3, has_go_holder=True)
async def test_usage_counts_the_copies_of_a_go_holder_as_unsized(cluster: Cluster) -> None:
    first, second, go = cluster.machines
    await store_files(3, first, go)
    first.kubo.add_blocks((everywhere := File("everywhere")).blocks)
    assert (await first.request(f"POST /pins/{everywhere.text}?replication=-1")).is_success
    await trio.sleep(30)

    [usage] = (await second.request("GET /raft/usage")).objects

    unsized = {member["id"]: member["unsized_pins"] for member in usage["members"]}
    assert {str(first.peer): 0, str(second.peer): 0, str(go.peer): 4} == unsized
    assert 4 == usage["total"]["unsized_pins"]


@pytest.mark.parametrize("dead_copies", first_in_ci(1, [1, 2]))
@scenario(size=3, has_go_holder=True, repair_after_s=0)
async def test_second_run_moves_nothing_beside_a_dead_pin_of_go(cluster: Cluster, dead_copies: int):
    first, _, go = cluster.machines
    await store_files(40, first, go)
    await pin(first, File("dead").cid, *[go, first][:dead_copies])

    assert (await rebalance(first))["changed"]
    await trio.sleep(20)
    second = await rebalance(first)
    assert 0 == second["changed"]
    assert (dead_copies == 1) == (f"{go} may be fuller than shown" in second["warning"])


@scenario(size=2)
async def test_move_that_is_undone_is_not_reported_as_done(cluster: Cluster) -> None:
    old, new = cluster.machines
    files = await store_files(2, old)
    new.kubo.limit_bytes, new.kubo.max_bytes = old.kubo.max_bytes, 1

    async def repair_soon() -> None:
        await trio.sleep(15)
        await old.request("POST /raft/repair")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(repair_soon)
        result = await rebalance(old)

    assert (False, [UNDONE]) == (result["is_done"], list(result["reasons"]))
    assert all(file.cid in old.kubo.pins for file in files)


@scenario(size=3)
async def test_drained_member_that_is_full_of_garbage_takes_no_part(cluster: Cluster) -> None:
    first, _, drained = cluster.machines
    await store_files(10, drained)
    await limit_all_to_size_of(drained)
    for _ in range(3):
        await first.request(f"POST /raft/drain/{drained.peer}")
        await trio.sleep(10)

    result = await rebalance(first)

    assert (2, 0) == (len(result["shares"]), result["missing_bytes"])


@scenario(size=3)
async def test_repair_ends_a_move_from_a_full_member_to_a_full_disk(cluster: Cluster) -> None:
    first, second, new = cluster.machines
    files = await store_files(8, first, second)
    new.kubo.max_bytes = first.kubo.size_bytes // 5
    await limit_all_to_size_of(first)

    assert (await rebalance(first))["changed"]
    await first.request("POST /raft/repair")
    await trio.sleep(30)

    for file in files:
        holders = {each.peer.multihash for each in cluster.machines if file.cid in each.kubo.pins}
        assert (2, holders) == (len(holders), set(first.backend.pins.find(file.cid).allocations))


@pytest.mark.parametrize(
    ("has_store", "lacking_bytes", "moved_count"), [(True, 1, 1), (True, 0, 2), (False, 1, 2)]
)
def test_drain_counts_the_links_of_direct_pins_only_for_a_store(
    has_store: bool, lacking_bytes: int, moved_count: int
) -> None:
    @scenario(has_store=has_store, is_quick=True)
    async def play(cluster: Cluster) -> None:
        (new, old), files = cluster.machines, [File("a"), File("b")]
        cluster.connect_kubos(cluster.machines)
        old.kubo.limit_bytes = DISK_BYTES
        new.kubo.add_blocks(File("garbage").blocks)
        for file in files:
            old.kubo.add_blocks(file.blocks)
            await pin(old, file.cid, old, options="mode=direct")
        new.kubo.limit_bytes = new.kubo.size_bytes + old.kubo.size_bytes - lacking_bytes
        await trio.sleep(_METRICS_S)

        await old.request(f"POST /raft/drain/{old.peer}")
        await trio.sleep(10)

        assert moved_count == len(new.kubo.pins)
        assert new.kubo.size_bytes <= new.kubo.limit_bytes

    play()
