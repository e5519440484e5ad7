"""A new peer is ready for content when it has the copies of a lost one, or when waiting cannot help."""

import math
from unittest.mock import patch

import pytest
import trio

from tests.simulation.content.administrator import Administrator
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.machine import Machine
from tests.simulation.content.stage import File, pin, scenario

_STALL_S = 20
"""Replaces ``STALL_S``, because each simulated second takes processor time."""
_WORLD = {"size": 3, "repair_after_s": 600, "restores": True}


async def _replace_holder(cluster: Cluster) -> list[File]:
    """Pin files on the first two machines. Then remove the second, and empty the third."""
    holder, lost, new = cluster.machines
    operator, files = Administrator(cluster), [File(str(number)) for number in range(3)]
    cluster.connect_kubos(cluster.machines)
    for file in files:
        holder.kubo.add_blocks(file.blocks)
        await pin(holder, file.cid, holder, lost)
    await operator.remove(new)
    await operator.remove(lost)
    lost.crash(math.inf)
    cluster.copies.destroy(lost)
    cluster.machines.remove(lost)
    new.lose_raft_folder()
    return files


async def _join_until_ready(cluster: Cluster, new: Machine) -> None:
    with trio.fail_after(3 * _STALL_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(Administrator(cluster).add, new)
            while not (await new.request("GET /health/ready?content=true")).is_success:  # noqa: ASYNC110
                await trio.sleep(1)


@pytest.fixture(autouse=True)
def _short_stalls():
    with patch("node.content.replication.peer_restore.STALL_S", _STALL_S):
        yield


@scenario(**_WORLD, compacts_log=True)
async def test_new_peer_is_ready_only_with_the_copies_of_a_silent_holder(cluster: Cluster) -> None:
    files = await _replace_holder(cluster)
    holder, new = cluster.machines
    holder.kubo.is_up = False

    async with trio.open_nursery() as nursery:
        nursery.start_soon(_join_until_ready, cluster, new)
        await trio.sleep(_STALL_S - 5)
        assert nursery.child_tasks
        holder.kubo.is_up = True

    assert all(file.cid in new.kubo.pins and file.is_on(new) for file in files)


@pytest.mark.parametrize("obstacle", ["full Kubo", "dead Kubo of the holder"])
@scenario(**_WORLD)
async def test_new_peer_gets_ready_if_waiting_cannot_help(cluster: Cluster, obstacle: str) -> None:
    files = await _replace_holder(cluster)
    holder, new = cluster.machines
    if obstacle == "full Kubo":
        new.kubo.max_bytes = 0
    else:
        holder.kubo.is_up = False

    await _join_until_ready(cluster, new)

    assert not any(file.cid in new.kubo.pins for file in files)
