"""A bad sector can keep a new holder from pinning at all."""

import pytest
import trio

from tests.simulation.content.cluster import Cluster
from tests.simulation.content.journal import BLOCKS
from tests.simulation.content.machine import Machine
from tests.simulation.content.stage import File, lone_block, pin, scenario


async def holders_after_bad_sector(cid: bytes, good: Machine, bad: Machine) -> list[Machine]:
    cluster = good.cluster
    for machine in cluster.machines:
        machine.kubo.add_blocks(BLOCKS[cid])
    cluster.damage.cause(bad, next(iter(BLOCKS[cid])), "bad sector")
    await pin(good, cid, good, bad)
    await trio.sleep(60)
    return [machine for machine in cluster.machines if cid in machine.kubo.pins]


@pytest.mark.parametrize("is_one_block", [False, True])
@scenario(size=3, repair_after_s=10)
async def test_pin_that_fails_at_a_bad_sector_gets_another_holder(
    cluster: Cluster, is_one_block: bool
) -> None:
    cid = lone_block(b"frail") if is_one_block else File("frail").cid
    good, bad, spare = cluster.machines

    assert [good, spare] == await holders_after_bad_sector(cid, good, bad)


@scenario(size=3, has_go_holder=True)
async def test_go_holder_whose_pin_fails_at_a_bad_sector_is_replaced(cluster: Cluster) -> None:
    good, spare, go = cluster.machines

    assert [good, spare] == await holders_after_bad_sector(File("frail").cid, good, go)
