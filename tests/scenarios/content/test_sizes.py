"""The usage of a member counts only the content that its Kubo has pinned."""

import trio

from tests.simulation.content.administrator import Administrator
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.space_checks import check_sizes
from tests.simulation.content.stage import File, pin, scenario
from tests.support.kubo.blockstore import DISK_BYTES


@scenario()
async def test_blocks_of_a_pin_that_moved_before_it_was_made_do_not_count(cluster: Cluster) -> None:
    (new, old), file, operator = cluster.machines, File("moved"), Administrator(cluster)
    new.kubo.limit_bytes = old.kubo.limit_bytes = DISK_BYTES
    old.kubo.add_blocks({file.cid: file.blocks[file.cid]})
    await pin(new, file.cid, old)
    await trio.sleep(5)
    await operator.remove(old)
    old.lose_raft_folder()
    await trio.sleep(20)
    await pin(new, file.cid, new)

    old.kubo.add_blocks(file.blocks)  # A failed upload leaves such blocks.
    await operator.add(old)
    await trio.sleep(60)

    assert ({}, True) == (old.kubo.pins, old.backend.owned_pins.is_recorded(file.cid))
    await check_sizes(new)
