"""An upload is refused before its import if full members leave it too few copies."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from keys.identity import Identity
from node.account.reservations import IDLE_S
from node.account.space import NO_ROOM, NoRoom
from node.content.placement.allocation import NotEnoughPeers
from node.content.transfer.upload_room import UploadRoom
from node.ipfs.pin_gate import COLLECTING
from node.rpc.errors import RemoteError
from node.rpc.wire import ErrorType
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from tests.support.node.accounts import account_of, offer_garbage, reserved_bytes
from tests.support.node.healing_rig import Kubo, daemon_of

PEERS = {name: Identity(name.encode() * 32).peer_id for name in "abc"}
EVERYWHERE = Pin.of(raw_sha256_cid(b"")).replace(
    replication_factor_min=-1, replication_factor_max=-1
)
GO = "rpc: can't find method Offer"


class Cluster:
    """The member a takes the upload. ``full`` has the error with which each full member answers an offer."""

    def __init__(self, above_floor=1000, **full) -> None:
        self.full, self.ipfs = full, daemon_of(Kubo(0))
        self.ipfs.is_managed = True
        account_of(self.ipfs).note_disk(above_floor, 0)
        self.names = {peer: name for name, peer in PEERS.items()}
        self.room = UploadRoom(
            PEERS["a"], self.ipfs, account_of(self.ipfs), self, self.candidates, self.names.get
        )

    def candidates(self):
        return SimpleNamespace(members=[*PEERS], full={PEERS[name].multihash for name in self.full})

    async def call(self, peer, *_, **__):
        raise RemoteError(self.full[self.names[peer]], ErrorType.SERVER)

    async def refusal(self, **options) -> str:
        try:
            await self.room.check(EVERYWHERE, **options)
        except NotEnoughPeers as error:
            return str(error)
        return ""


async def test_refusal_comes_at_once_and_names_the_full_members(autojump_clock) -> None:
    assert f"b: {NO_ROOM}" in await Cluster(b=NO_ROOM, c=NO_ROOM).refusal()
    assert f"a: {NO_ROOM}" in await Cluster(above_floor=0).refusal(is_local=True)
    assert trio.current_time() < 0.1


async def test_upload_that_can_get_its_copies_goes_on(autojump_clock) -> None:
    assert "" == await Cluster(b=NO_ROOM).refusal()
    assert "" == await Cluster(b=NO_ROOM, c=GO).refusal()
    assert "" == await Cluster(b=NO_ROOM, c=NO_ROOM).refusal(is_local=True)


async def test_wait_for_a_collection_has_a_limit(autojump_clock) -> None:
    cluster = Cluster(b=NO_ROOM, c=f"{NO_ROOM}; {COLLECTING}")
    cluster.ipfs.gate.upload_wait_s = 7

    assert COLLECTING in await cluster.refusal()
    assert 7 <= trio.current_time() < 8


async def test_import_waits_only_while_a_collection_can_make_its_room(autojump_clock) -> None:
    cluster = Cluster()
    account_of(cluster.ipfs).requests.ask = lambda missing: (
        missing == 500 and trio.current_time() < 3
    )

    account_of(cluster.ipfs).reservations.release(await cluster.room.make_room(1000))
    await cluster.room.make_room(9000)
    assert trio.current_time() < 0.01
    await cluster.room.make_room(1500)
    assert 3 < trio.current_time() < 3.01


async def test_import_waits_for_at_most_two_collections(autojump_clock) -> None:
    cluster = Cluster()
    offer_garbage(cluster.ipfs, 10**9)

    async def collect() -> None:
        while True:
            await trio.sleep(60)
            account_of(cluster.ipfs).garbage.note_collected(0)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(collect)
        await cluster.room.make_room(1500)
        nursery.cancel_scope.cancel()

    assert 120 < trio.current_time() < 125


async def test_upload_that_the_floor_ends_names_this_member(autojump_clock) -> None:
    cluster = Cluster(above_floor=0)

    with pytest.raises(NoRoom, match=f"^a: {NO_ROOM}"):
        async with cluster.room.uploading():
            account_of(cluster.ipfs).check_write()


@pytest.mark.parametrize("named", ["", "a"])
async def test_pin_that_may_be_an_undo_asks_for_no_collection(autojump_clock, named) -> None:
    cluster, requests = Cluster(above_floor=0, a=NO_ROOM), []
    account_of(cluster.ipfs).requests.asked.listen(requests.append)

    found = await cluster.room.members_with_blocks(
        EVERYWHERE.cid, {PEERS[n].multihash for n in named}
    )

    assert (set(), not named) == (found, bool(requests))


@pytest.mark.parametrize(("size_bytes", "asks"), [(0, True), (5000, True), (5001, False)])
async def test_full_member_does_not_collect_for_an_upload_above_its_whole_limit(
    autojump_clock, size_bytes, asks
) -> None:
    cluster, requests = Cluster(above_floor=10**6), []
    account_of(cluster.ipfs).requests.asked.listen(requests.append)
    cluster.ipfs.repo_stat = AsyncMock()
    account_of(cluster.ipfs).note_size(5000, 5000)

    assert NO_ROOM in await cluster.refusal(size_bytes=size_bytes)
    assert asks == bool(requests)


async def test_import_waits_for_content_that_has_reserved_its_room(autojump_clock, nursery) -> None:
    cluster = Cluster()
    reservations = account_of(cluster.ipfs).reservations

    async def import_first() -> None:
        async with cluster.room.uploading(await cluster.room.make_room(600)):
            await trio.sleep(3)

    nursery.start_soon(import_first)
    await trio.sleep(1)
    await cluster.room.make_room(600)

    assert (3, 600) == (pytest.approx(trio.current_time(), abs=0.3), reserved_bytes(reservations))


@pytest.mark.parametrize(("gets_blocks", "waits_s"), [(True, 30), (False, IDLE_S)])
async def test_import_that_no_longer_fits_lets_a_running_fetch_end(
    autojump_clock, nursery, gets_blocks, waits_s
) -> None:
    account = account_of((cluster := Cluster()).ipfs)

    async def fetch(cid, after_s) -> None:
        await trio.sleep(after_s)
        with account.holding(account.reservations.reserve_fetch(cid, 1)):
            for _ in range(30):
                await trio.sleep(1)
                if gets_blocks:
                    account.reservations.note_progress(cid)

    nursery.start_soon(fetch, b"earlier", 0)
    nursery.start_soon(fetch, b"later", 20)
    await trio.sleep(0.1)

    assert 0 == (await cluster.room.make_room(2000)).size_bytes
    assert waits_s <= trio.current_time() < waits_s + 1
