"""A Go member keeps no copy of an upload, so the receiver keeps the blocks until the upload is pinned."""

from contextlib import aclosing, asynccontextmanager, nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from node.account.garbage import GarbageHint
from node.account.space import NoRoom
from node.blocks.block_stream import store_blocks
from node.errors import IPFSError
from node.ipfs.pin_gate import PUSH_WAIT_S
from node.ipfs.repo_info import encode_block
from pinstate.cid import raw_sha256_cid
from tests.support.node.accounts import account_of, offer_garbage, reserved_bytes
from tests.support.node.healing_rig import BLOCKS, PIN, Kubo, daemon_of, holder
from tests.support.node.tracker_rig import OTHER

UPLOAD = {raw_sha256_cid(data): data for data in (b"%04d" % n for n in range(300))}
"""Its 1200 bytes are stored in two batches."""
GARBAGE = {raw_sha256_cid(bytes(10_000)): bytes(10_000)}


def managed(room_bytes: int, garbage_bytes: int):
    """Return a managed Kubo that has ``room_bytes`` below its limit, and its daemon."""
    ipfs = daemon_of(kubo := Kubo(0, GARBAGE))
    kubo.limit_bytes = kubo.size_bytes + room_bytes
    offer_garbage(ipfs, garbage_bytes)
    return kubo, ipfs


async def stream(blocks=BLOCKS):
    for block in blocks.items():
        yield encode_block(*block)


async def upload(ipfs, go_sender) -> None:
    async with aclosing(stream(UPLOAD)) as blocks:
        await store_blocks(ipfs, account_of(ipfs), blocks, go_sender=go_sender)


@pytest.mark.parametrize("go_sender", [OTHER, None], ids=["Go", "Python"])
async def test_blocks_from_a_go_member_are_awaited_until_their_pin_arrives(
    tmp_path, autojump_clock, go_sender
) -> None:
    ipfs = daemon_of(kubo := Kubo(0, {}))
    async with holder(tmp_path, ipfs, pins=()) as peer:
        await store_blocks(ipfs, account_of(ipfs), stream(), go_sender=go_sender)
        peer.consensus.unpin(PIN)
        await trio.sleep(1)
        assert BLOCKS == kubo.blocks
        assert bool(go_sender) == bool(ipfs.gate.awaited_pins.uploads())

        peer.consensus.pin(PIN)
        await trio.sleep(1)

        assert [] == ipfs.gate.awaited_pins.uploads()


@pytest.mark.parametrize(
    ("go_sender", "garbage_bytes", "is_stored"),
    [(OTHER, 10_000, True), (OTHER, 0, False), (None, 10_000, False)],
)
async def test_garbage_does_not_end_an_upload_that_go_cannot_repeat(
    autojump_clock, go_sender, garbage_bytes, is_stored
) -> None:
    kubo, ipfs = managed(100, garbage_bytes)

    with nullcontext() if is_stored else pytest.raises(NoRoom):
        await upload(ipfs, go_sender)

    assert is_stored == (UPLOAD.keys() <= kubo.blocks.keys())


@pytest.mark.parametrize("collects", [True, False])
async def test_upload_of_go_waits_at_a_full_member_for_the_collection(
    autojump_clock, collects
) -> None:
    kubo, ipfs = managed(0, 10_000)

    async def collect() -> None:
        await trio.sleep(5)
        kubo.limit_bytes += 10_000 * collects

    async with trio.open_nursery() as nursery:
        nursery.start_soon(collect)
        with nullcontext() if collects else pytest.raises(NoRoom):
            await upload(ipfs, OTHER)

    assert len(UPLOAD) * collects == len(UPLOAD.keys() & kubo.blocks.keys())
    assert (5 if collects else PUSH_WAIT_S) == pytest.approx(trio.current_time(), abs=1)


async def test_go_member_gets_its_answer_only_when_the_blocks_are_durable(autojump_clock) -> None:
    @asynccontextmanager
    async def covering():
        yield
        synced.update(kubo.blocks)

    ipfs, synced = daemon_of(kubo := Kubo(0, {})), {}
    ipfs.durability = SimpleNamespace(covering=covering, pace=AsyncMock())

    await upload(ipfs, OTHER)

    assert UPLOAD == synced


async def test_each_batch_has_a_reservation_only_while_it_is_stored(autojump_clock) -> None:
    _, ipfs = managed(10_000, 0)
    reservations, reserved = account_of(ipfs).reservations, []

    async def put_blocks(_blocks) -> None:
        reserved.append(reserved_bytes(reservations))
        if len(reserved) == 2:
            raise IPFSError("refused")

    ipfs.put_blocks = put_blocks
    with pytest.raises(IPFSError):
        await upload(ipfs, None)

    assert ([1024, 176], 0) == (reserved, reserved_bytes(reservations))
    assert GarbageHint.PUSH | GarbageHint.FAILED_UPLOAD == account_of(ipfs).garbage.hints


async def test_upload_of_go_waits_for_a_fetch_that_has_its_room(autojump_clock, nursery) -> None:
    kubo, ipfs = managed(10**6, 0)
    await ipfs.repo_stat()
    (account := account_of(ipfs)).note_disk(2000, 0)

    async def fetch() -> None:
        with account.holding(account.reservations.reserve_fetch(b"cid", 1000)):
            await trio.sleep(5)

    nursery.start_soon(fetch)
    await trio.sleep(1)
    await upload(ipfs, OTHER)

    assert UPLOAD.keys() <= kubo.blocks.keys()
    assert 5 < trio.current_time() < 6
