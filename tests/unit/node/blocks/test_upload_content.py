"""A failed upload removes only those blocks from Kubo whose data does not match their hash."""

import pytest

from node.blocks.upload_content import AlteredBlock, UploadContent
from tests.support.kubo.model import KuboPin
from tests.support.node.healing_rig import BLOCKS, LEAVES, ROOT, Kubo, daemon_of


@pytest.mark.parametrize("is_pinned", [False, True])
async def test_failed_upload_removes_only_altered_blocks_without_a_pin(
    autojump_clock, is_pinned
) -> None:
    kubo, altered = Kubo(0), {LEAVES[1], LEAVES[3]}
    kubo.set_pin(ROOT, KuboPin("recursive") if is_pinned else None)
    for leaf in altered:
        kubo.damage(leaf, "altered")
    content = UploadContent(ROOT, ipfs := daemon_of(kubo), ipfs)
    with pytest.raises(AlteredBlock):
        await content.read(verifies=True)

    assert is_pinned != await content.remove_altered()
    assert (set() if is_pinned else altered) == BLOCKS.keys() - kubo.blocks.keys()


async def test_failed_upload_keeps_a_block_that_was_healed_meanwhile(autojump_clock) -> None:
    kubo = Kubo(0)
    kubo.damage(LEAVES[1], "altered")
    content = UploadContent(ROOT, ipfs := daemon_of(kubo), ipfs)
    with pytest.raises(AlteredBlock):
        await content.read(verifies=True)
    kubo.blocks |= BLOCKS

    await content.remove_altered()

    assert BLOCKS == kubo.blocks
