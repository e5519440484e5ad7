"""A member removes a block only if the block still has a wrong hash."""

from unittest.mock import patch

import pytest
import trio

from node.blocks.upload_content import AlteredBlock, UploadContent
from node.ipfs.car import Block
from node.ipfs.daemon import IPFSDaemon
from node.tracker.integrity import failed_pins
from tests.scenarios.content.steps import altered_blocks_of, search_of_nobody
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.stage import File, pin, scenario
from tests.support.kubo.client import KuboClient


async def failed_upload(cluster: Cluster, file: File) -> tuple[UploadContent, IPFSDaemon]:
    """Return an upload that failed because the first member's Kubo has a block with a wrong hash."""
    kubo = cluster.machines[0].kubo
    kubo.add_blocks(file.blocks)
    kubo.damage(next(iter(file.leaves)), "altered")
    ipfs = IPFSDaemon(KuboClient(kubo), cluster.config.ipfs)
    upload = UploadContent(file.cid, ipfs, ipfs)
    with pytest.raises(AlteredBlock):
        await upload.read(verifies=True)
    return upload, ipfs


@scenario()
async def test_a_failed_upload_spares_a_block_that_was_healed_since(cluster: Cluster) -> None:
    file, machine = File("a"), cluster.machines[0]
    upload, _ = await failed_upload(cluster, file)
    machine.kubo.blocks.update(file.blocks)

    assert await upload.remove_altered()

    assert file.is_on(machine)


@scenario()
async def test_a_failed_pin_spares_a_block_that_was_healed_since(cluster: Cluster) -> None:
    file, machine, find = File("a"), cluster.machines[0], failed_pins.find_altered_node
    machine.kubo.add_blocks(file.blocks)
    cluster.damage.cause(machine, file.cid, "garbled")

    async def find_and_heal(*arguments):
        fault = await find(*arguments)
        machine.kubo.blocks.update(file.blocks)
        return fault

    with patch.object(failed_pins, "find_altered_node", find_and_heal):
        await pin(machine, file.cid, machine)
        await trio.sleep(30)

    assert file.is_on(machine)
    assert file.cid in machine.kubo.pins


@scenario()
async def test_healing_waits_for_a_slow_removal(cluster: Cluster) -> None:
    file, machine = File("a"), cluster.machines[0]
    upload, ipfs = await failed_upload(cluster, file)
    altered, remove = altered_blocks_of(machine, ipfs), ipfs.remove_block
    altered.hold(Block(upload.altered, file.blocks[upload.altered]))

    async def remove_slowly(cid: bytes) -> None:
        await trio.sleep(5)
        await remove(cid)

    with patch.object(ipfs, "remove_block", remove_slowly):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(upload.remove_altered)
            await trio.sleep(1)
            assert not await altered.replace(search_of_nobody(machine, ipfs), lambda: None)

    assert file.is_on(machine)


@scenario()
async def test_a_removal_gives_up_behind_a_long_healing(cluster: Cluster) -> None:
    upload, ipfs = await failed_upload(cluster, File("a"))

    async def remove() -> None:
        assert not await upload.remove_altered()

    with trio.fail_after(60):
        async with ipfs.removal_lock, trio.open_nursery() as nursery:
            nursery.start_soon(remove)
