"""A bad sector can keep a new holder from pinning at all."""

from __future__ import annotations

import pytest
import trio

from tests.content_simulation.cluster import Cluster
from tests.content_simulation.journal import BLOCKS
from tests.content_simulation.stage import File, lone_block, pin, scenario


@pytest.mark.parametrize("is_one_block", [False, True])
@scenario(size=3, repair_after_s=10)
async def test_pin_that_fails_at_a_bad_sector_gets_another_holder(
    cluster: Cluster, is_one_block: bool
) -> None:
    cid = lone_block(b"frail") if is_one_block else File("frail").cid
    good, bad, spare = cluster.machines
    for machine in cluster.machines:
        machine.kubo.add_blocks(BLOCKS[cid])
    cluster.damage.cause(bad, next(iter(BLOCKS[cid])), "bad sector")

    await pin(good, cid, good, bad)
    await trio.sleep(60)

    assert [good, spare] == [machine for machine in cluster.machines if cid in machine.kubo.pins]


@scenario(size=3, has_go_holder=True)
async def test_go_holder_whose_pin_fails_at_a_bad_sector_is_replaced(cluster: Cluster) -> None:
    cid = File("frail").cid
    good, spare, go = cluster.machines
    for machine in cluster.machines:
        machine.kubo.add_blocks(BLOCKS[cid])
    cluster.damage.cause(go, next(iter(BLOCKS[cid])), "bad sector")

    await pin(good, cid, good, go)
    await trio.sleep(60)

    assert [good, spare] == [machine for machine in cluster.machines if cid in machine.kubo.pins]
