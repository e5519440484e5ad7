"""The tracker tells the account of space what it unpins, and which fetches get blocks."""

import math

import pytest
import trio

from node.account.garbage import GarbageHint
from node.account.reservations import IDLE_S, Purpose
from node.tracker.interface import TrackerStatus
from tests.support.node.accounts import account_of
from tests.support.node.healing_rig import BLOCKS, PIN, ROOT, Kubo, daemon_of, holder

SIZE_BYTES = sum(map(len, BLOCKS.values()))


def managed():
    kubo = Kubo(0, BLOCKS)
    kubo.limit_bytes = 10**12
    ipfs = daemon_of(kubo)
    ipfs.is_managed = True
    return ipfs, account_of(ipfs)


async def test_removed_pin_becomes_garbage_and_uploads_wait_until_then(
    tmp_path, autojump_clock
) -> None:
    ipfs, account = managed()
    account.requests.served_until = math.inf
    async with holder(tmp_path, ipfs) as peer:
        await peer.until(TrackerStatus.PINNED)
        await trio.sleep(60)
        account.garbage.note_collected(account.size_bytes)
        await trio.sleep(60)
        assert not account.requests.ask(1)
        answers = []
        account.pin_removed.listen(lambda _: answers.append(account.requests.ask(10**9)))

        peer.consensus.unpin(PIN)
        await trio.sleep(10)

        assert ([True], False) == (answers, account.requests.ask(10**9))
        assert GarbageHint.UNPIN == account.garbage.hints
        assert SIZE_BYTES == account.requests.offered_bytes


@pytest.mark.parametrize("gets_blocks", [True, False])
async def test_fetch_keeps_its_room_while_blocks_arrive(
    tmp_path, autojump_clock, gets_blocks
) -> None:
    ipfs, account = managed()

    async def pin(_cid, *, progress, **_) -> None:
        for blocks in range(1, 1000):
            progress(blocks if gets_blocks else 1)
            await trio.sleep(1)

    ipfs.pin = pin
    account.note_disk(SIZE_BYTES + 1000, 0)
    async with holder(tmp_path, ipfs):
        await trio.sleep(2 * IDLE_S)
        assert [ROOT] == [each.cid for each in account.reservations.of(Purpose.FETCH)]

        upload = account.reservations.reserve_upload(b"other", SIZE_BYTES + 1000)

        assert gets_blocks == (upload is None)
