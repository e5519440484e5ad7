"""A removed pin returns to its full holder, and that undo costs no other removed pin its blocks."""

import json
from functools import partial

import pytest
import trio

from node.space.automatic_collection import QUIET_S
from tests.simulation.content.calm_phase import METRICS_S
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.journal import LEAF_BYTES
from tests.simulation.content.machine import Machine
from tests.simulation.content.room_watch import leave_room
from tests.simulation.content.stage import File, pin, scenario
from tests.support.long_cases import first_in_ci

managed = partial(scenario, is_managed=True, has_transfers=True, pin_recover_interval_s=720)


async def removed_file(holder: Machine, *, room_bytes: int = 0) -> File:
    file = File(str(holder), large_leaves=3)
    holder.kubo.add_blocks(file.blocks)
    await holder.request(f"POST /pins/{file.text}?replication=1&user-allocations={holder.peer}")
    await trio.sleep(1)
    assert (await holder.request(f"DELETE /pins/{file.text}")).is_success
    leave_room(holder, room_bytes, "limit")
    return file


@pytest.mark.parametrize("form", first_in_ci(1, ["command", "list"]))
@managed()
async def test_undo_returns_to_the_full_holder_although_another_member_has_some_room(
    cluster: Cluster, form: str
) -> None:
    asked, holder = cluster.machines
    await removed_file(asked, room_bytes=LEAF_BYTES)
    file = await removed_file(holder)
    await trio.sleep(METRICS_S)

    if form == "command":
        await asked.request(f"POST /pins/{file.text}?replication=1&user-allocations={holder.peer}")
    else:
        line = {"cid": file.text, "type": "pin", "allocations": [str(holder.peer)]}
        await asked.request("POST /pins?replication=1", json.dumps(line).encode())
    await trio.sleep(5)

    assert file.cid in holder.kubo.pins


@managed()
async def test_undo_makes_no_other_full_member_collect(cluster: Cluster) -> None:
    asked, other = cluster.machines
    first, second = await removed_file(asked), await removed_file(other)
    await trio.sleep(max(METRICS_S, QUIET_S))

    for file in (first, second):
        await asked.request(f"POST /pins/{file.text}?replication=1")
        await trio.sleep(10)

    assert (True, True) == (first.cid in asked.kubo.pins, second.cid in other.kubo.pins)


@managed()
async def test_pin_that_can_never_fit_does_not_end_the_undo(cluster: Cluster) -> None:
    (roomy, full), small, large = (
        cluster.machines,
        File("small", large_leaves=3),
        File("large", large_leaves=40),
    )
    full.kubo.add_blocks(small.blocks)
    await pin(full, small.cid, full)
    leave_room(full, 0, "limit")
    await trio.sleep(max(METRICS_S, QUIET_S))
    roomy.kubo.add_blocks(large.blocks)
    assert (await roomy.request(f"POST /pins/{large.text}?replication=-1")).is_success
    await trio.sleep(5)

    assert (await full.request(f"DELETE /pins/{small.text}")).is_success
    await trio.sleep(2 * QUIET_S)

    assert (True, False) == (small.is_on(full), small.cid in full.kubo.pins)


@pytest.mark.long
@managed()
async def test_new_pin_gets_holders_that_are_full_of_garbage(cluster: Cluster) -> None:
    files = {machine: await removed_file(machine) for machine in cluster.machines}
    await trio.sleep(max(METRICS_S, QUIET_S))

    reply = await cluster.machines[0].request(f"POST /pins/{File('new').text}?replication=2")

    assert reply.is_success, reply
    assert not any(file.cid in machine.kubo.blocks for machine, file in files.items())
