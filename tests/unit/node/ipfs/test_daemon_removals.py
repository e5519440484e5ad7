"""``IPFSDaemon`` removes altered blocks from Kubo without losing good blocks or running pins."""

from functools import partial

import pytest
import trio

from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.daemon import IPFSDaemon
from tests.support.kubo.model import KuboModel, KuboPin
from tests.support.kubo.scripted import ScriptedKubo
from tests.support.node.collection_rig import FILE, FILE_BLOCKS, LEAVES, daemon_of

FIRST, SECOND, _ = LEAVES


@pytest.fixture
def kubo() -> KuboModel:
    kubo = KuboModel(1, lambda: 0.001)
    kubo.add_blocks(FILE_BLOCKS)
    return kubo


async def stuck_pin(kubo: KuboModel, nursery, *, is_batch: bool = False) -> IPFSDaemon:
    """Start a pin of ``FILE`` that waits for a missing block. Return the client that runs the pin."""
    ipfs = daemon_of(kubo)
    kubo.damage(SECOND, "missing")
    batch, single = (
        partial(ipfs.pin_present, [FILE], name=""),
        partial(ipfs.pin, FILE, max_depth=-1),
    )
    nursery.start_soon(batch if is_batch else single)
    await trio.sleep(1)
    return ipfs


@pytest.mark.parametrize("damage", ["", "bad sector", "altered"])
async def test_only_a_block_with_a_wrong_hash_is_removed_as_altered(
    autojump_clock, kubo, damage
) -> None:
    if damage:
        kubo.damage(FIRST, damage)

    await daemon_of(kubo).remove_if_altered(FIRST)

    assert (damage != "altered") == (FIRST in kubo.blocks)


@pytest.mark.parametrize("is_batch", [False, True])
async def test_removal_of_a_block_pauses_a_stuck_pin(
    autojump_clock, kubo, nursery, is_batch
) -> None:
    ipfs = await stuck_pin(kubo, nursery, is_batch=is_batch)
    kubo.damage(FIRST, "altered")
    assert [FILE] == ipfs.gate.unfinished

    await ipfs.remove_if_altered(FIRST, timeout_s=5)

    assert FIRST not in kubo.blocks


async def test_paused_pin_is_resumed(autojump_clock, kubo, nursery) -> None:
    ipfs = await stuck_pin(kubo, nursery)

    async with ipfs.gate.closed(waits_for_uploads=False):
        kubo.add_blocks(LEAVES)
    await trio.sleep(1)

    assert FILE in kubo.pins


async def test_resumed_pin_does_not_drop_a_pin_that_was_made_during_its_pause(
    autojump_clock, kubo, nursery
) -> None:
    ipfs = await stuck_pin(kubo, nursery)

    async with ipfs.gate.closed(waits_for_uploads=False):
        kubo.pins[FILE] = KuboPin("recursive")
    await trio.sleep(1)

    assert FILE in kubo.pins


async def test_no_pin_is_paused_in_front_of_an_operators_collection(
    autojump_clock, kubo, nursery
) -> None:
    ipfs = await stuck_pin(kubo, nursery)

    async def collect_directly() -> None:
        async for _ in daemon_of(kubo).collect_garbage():
            pass

    nursery.start_soon(collect_directly)
    await trio.sleep(1)
    with pytest.raises(IPFSError):
        await ipfs.remove_if_altered(FIRST, timeout_s=5)

    assert {FILE, FIRST} <= kubo.blocks.keys()


@pytest.mark.parametrize("drops", [False, True])
async def test_search_for_altered_blocks_removes_them_only_on_request(
    autojump_clock, kubo, drops
) -> None:
    kubo.damage(FIRST, "altered")

    assert [FIRST] == [cid async for cid in daemon_of(kubo).altered_blocks(drops=drops)]
    assert ({FIRST} if drops else set()) == FILE_BLOCKS.keys() - kubo.blocks.keys()


@pytest.mark.parametrize("drops", [False, True])
async def test_search_for_altered_blocks_stops_at_the_first_unreadable_block(
    autojump_clock, kubo, drops
) -> None:
    kubo.unreadable = {FIRST, SECOND}

    with pytest.raises(IPFSError, match="more than wrong hashes"):
        _ = [cid async for cid in daemon_of(kubo).altered_blocks(drops=drops)]

    assert SECOND in kubo.blocks


async def test_search_for_altered_blocks_fails_if_kubo_stops(autojump_clock, kubo) -> None:
    kubo.damage(FIRST, "fatal")

    with pytest.raises(IPFSUnavailable):
        _ = [cid async for cid in daemon_of(kubo).altered_blocks(drops=False)]


async def test_old_kubo_that_keeps_an_altered_block_does_not_seem_to_remove_it(
    autojump_clock, kubo
) -> None:
    kubo.damage(FIRST, "altered")
    kubo.has_drop = False

    with pytest.raises(IPFSError, match="upgrade it"):
        await anext(daemon_of(kubo).altered_blocks(drops=True))


async def test_direct_pin_does_not_end_a_paused_recursive_one(
    autojump_clock, kubo, nursery
) -> None:
    ipfs = await stuck_pin(kubo, nursery)

    async with ipfs.gate.closed(waits_for_uploads=False):
        kubo.pins[FILE] = KuboPin("direct")
        kubo.add_blocks(LEAVES)
    await trio.sleep(1)

    assert kubo.is_recursive(FILE)


async def test_search_for_altered_blocks_that_ends_early_is_no_clean_result(
    autojump_clock, kubo
) -> None:
    async def end_early(*_: object):
        yield {"Msg": "", "Progress": 1}

    kubo.run = end_early
    with pytest.raises(IPFSError, match="without a result"):
        await anext(daemon_of(kubo).altered_blocks(drops=False), None)


async def test_pin_gets_the_name_that_tells_it_from_an_operators_pin(autojump_clock, kubo) -> None:
    await daemon_of(kubo).pin(FILE, max_depth=-1, name="cluster")

    assert "cluster" == kubo.pins[FILE].name


async def test_block_that_kubo_refuses_to_look_up_does_not_count_as_absent(autojump_clock) -> None:
    """A member collects garbage if the blocks that unfinished pins need are absent from its Kubo."""
    kubo = ScriptedKubo(blocks={FIRST: LEAVES[FIRST]})
    kubo.script("refs", error="blocked", only=lambda request: FIRST in request.cids)

    assert {SECOND} == await daemon_of(kubo).absent_among([FIRST, SECOND])
