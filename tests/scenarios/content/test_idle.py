"""An idle cluster makes few calls to Kubo, and still notices what happens to it."""

from collections import Counter
from unittest.mock import patch

import pytest
import trio

from node.content.counts.counter import IDLE_PAUSE_S, LIST_PAUSE_S
from node.ipfs.recent import SIGN_OF_LIFE_S
from node.space.ipfs_space import CHECK_S
from pinstate.cid import cid_text
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.journal import BLOCKS
from tests.simulation.content.machine import Machine
from tests.simulation.content.stage import lone_block, scenario
from tests.support.kubo.model import KuboModel

GO_CALLS_IN_30_S = {3: 24, 9: 44}
"""The sum over all members of IPFS Cluster 1.1.6 with its default settings."""
_DEFAULTS = {"pin_recover_interval_s": 720, "state_sync_interval_s": 300}
"""The defaults of the settings that the simulation shortens."""


async def _pin_everywhere(cluster: Cluster, count: int) -> list[bytes]:
    cids = [lone_block(b"idle %d" % n) for n in range(count)]
    for cid in cids:
        for machine in cluster.machines:
            machine.kubo._store(cid, BLOCKS[cid][cid])
        reply = await cluster.machines[0].request(f"POST /pins/{cid_text(cid)}?replication=-1")
        assert reply.is_success, reply
    await trio.sleep(8)
    return cids


async def _calls_in_30_s(cluster: Cluster, *, pins: int, are_connected: bool) -> Counter[str]:
    cluster.connect_kubos(cluster.machines if are_connected else [])
    await _pin_everywhere(cluster, pins)
    with patch.object(KuboModel, "run", autospec=True, side_effect=KuboModel.run) as run:
        await trio.sleep(30)
    return Counter(call.args[1] for call in run.call_args_list)


@pytest.mark.parametrize(("pins", "are_connected"), [(0, False), (2, True)])
@scenario(size=3, **_DEFAULTS)
async def test_three_idle_members_make_at_most_twice_the_calls_of_go(
    cluster: Cluster, pins: int, are_connected: bool
) -> None:
    calls = await _calls_in_30_s(cluster, pins=pins, are_connected=are_connected)

    assert calls.total() <= 2 * GO_CALLS_IN_30_S[3], calls


@pytest.mark.long
@scenario(size=9, **_DEFAULTS)
async def test_nine_idle_members_make_at_most_twice_the_calls_of_go(cluster: Cluster) -> None:
    calls = await _calls_in_30_s(cluster, pins=1, are_connected=False)

    assert calls.total() <= 2 * GO_CALLS_IN_30_S[9], calls


async def _overview(machine: Machine) -> dict:
    return await machine.backend.overview.gather()


async def _seen_by(machine: Machine, other: Machine) -> dict:
    return next(m for m in (await _overview(machine))["members"] if m["id"] == str(other.peer))


@scenario(**_DEFAULTS)
async def test_pin_that_is_removed_on_kubo_comes_back_although_nobody_looks(
    cluster: Cluster,
) -> None:
    [cid] = await _pin_everywhere(cluster, 1)

    for machine in cluster.machines:
        del machine.kubo.pins[cid]
        await trio.sleep(LIST_PAUSE_S + IDLE_PAUSE_S + 2)
        assert cid in machine.kubo.pins


@scenario(**_DEFAULTS)
async def test_status_on_each_member_shows_a_pin_that_was_just_removed_on_kubo(
    cluster: Cluster,
) -> None:
    [cid] = await _pin_everywhere(cluster, 1)

    for machine in cluster.machines:
        assert (await _overview(machine))["copies"]["verdict"] == "safe"
        await trio.sleep(IDLE_PAUSE_S + 1)
        del cluster.machines[1].kubo.pins[cid]
        assert (await _overview(machine))["copies"]["complete"] == 0
        await trio.sleep(IDLE_PAUSE_S + 2)


@scenario(**_DEFAULTS)
async def test_status_shows_the_present_space_of_an_idle_member(cluster: Cluster) -> None:
    first, second = cluster.machines

    for _ in range(3):
        second.kubo.max_bytes += 1000
        await trio.sleep(CHECK_S + 0.1)
        free_bytes = second.kubo.max_bytes - second.kubo.size_bytes
        assert free_bytes == (await _seen_by(first, second))["free_bytes"]


@pytest.mark.parametrize(("hangs", "within_s"), [(False, 2.1), (True, SIGN_OF_LIFE_S + 3.1)])
@scenario(**_DEFAULTS)
async def test_status_soon_shows_a_kubo_that_stopped_or_hangs(
    cluster: Cluster, hangs: bool, within_s: float
) -> None:
    first, second = cluster.machines
    kubo = second.kubo

    for phase_s in (0, 3):
        assert (await _seen_by(first, second))["ipfs"] == "ok"
        await trio.sleep(6 + phase_s)
        kubo.is_up, kubo.is_frozen = False, hangs
        if not hangs:
            kubo.restart()
        await trio.sleep(within_s)
        assert (await _seen_by(first, second))["ipfs"] == "down"
        kubo.is_up, kubo.is_frozen = True, False
        await trio.sleep(17)
