"""A managed Kubo takes only the content that fits, and always the content that it has."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest
import trio

from node.blocks.admission import Admission, Offer, admit_blocks
from node.errors import Cause
from node.ipfs.headroom import Headroom, NoRoom
from node.rpc.causes import causes_in
from pinstate.pin import Pin, PinMode
from tests.support.node.healing_rig import Kubo, Members, daemon_of
from tests.support.node.sized_dags import file_of, leaf_of

A, B, C = (leaf_of(letter * 2000) for letter in (b"a", b"b", b"c"))
FILE = file_of(A, B, C)
FLOOR = 100_000


class Member:
    """A member with the blocks ``present`` of ``FILE``. Another member has all of them."""

    def __init__(self, above_floor, *present) -> None:
        members = Members()
        members.add(daemon_of(Kubo(1, FILE.blocks)))
        kubo = Kubo(0, {dag.cid: FILE.blocks[dag.cid] for dag in present})
        kubo.limit_bytes = 10**13
        self.ipfs = daemon_of(kubo)
        self.headroom = self.ipfs.headroom = Headroom(is_enforced=True)
        self.admission = Admission(self.ipfs, members.sources, None)
        self.attempts = 0
        self.set_room(above_floor)

    def set_room(self, above_floor) -> None:
        self.headroom.note_disk(FLOOR + above_floor, FLOOR)

    async def fetches(self, *, fills_disk=False) -> bool:
        async def attempt() -> bool:
            self.attempts += 1
            if fills_disk:
                self.set_room(0)
            await trio.sleep(1)
            return True

        try:
            return await self.admission.fetch(Pin.of(FILE.cid), attempt)
        except NoRoom:
            return False

    async def offer(self):
        return await self.admission._answer(None, Offer(cid=FILE.cid, size_bytes=FILE.size_bytes))


@pytest.mark.parametrize(
    ("room", "present", "begins"),
    [
        (7000, [FILE], True),
        (5000, [FILE], False),
        (3000, [FILE, A, B], True),
        (1000, [FILE, A, B], False),
        (0, [], False),
        (-5000, [FILE, A, B, C], True),
    ],
)
async def test_fetch_begins_only_if_the_absent_blocks_fit(
    autojump_clock, room, present, begins
) -> None:
    member = Member(room, *present)

    assert begins == await member.fetches() == member.attempts
    assert begins != bool(member.headroom.waiting_bytes)


@pytest.mark.parametrize("waiting_bytes", [0, 10**6])
async def test_full_member_knows_the_need_of_a_pin_without_its_root(
    autojump_clock, waiting_bytes
) -> None:
    member = Member(0)
    if waiting_bytes:
        member.headroom.make_wait(b"large", waiting_bytes)

    assert not await member.fetches()

    assert FILE.size_bytes == member.headroom.waiting_bytes


async def test_full_member_counts_no_further_pin_while_a_small_one_waits(autojump_clock) -> None:
    member = Member(0)
    member.headroom.make_wait(b"small", 100)
    member.admission._lacking_bytes = count = AsyncMock()

    assert (False, 0) == (await member.fetches(), count.call_count)
    assert 100 == member.headroom.waiting_bytes


async def test_two_fetches_do_not_count_on_the_same_room(autojump_clock) -> None:
    member = Member(9000, FILE)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(member.fetches)
        nursery.start_soon(member.fetches)

    assert 1 == member.attempts


@pytest.mark.parametrize(("room", "pause_s"), [(9000, 0), (7000, 600)])
async def test_fetch_that_the_floor_ends_twice_needs_more_room_or_a_pause(
    autojump_clock, room, pause_s
) -> None:
    member = Member(7000, FILE)
    for _ in range(5):
        member.set_room(7000)
        assert not await member.fetches(fills_disk=True)
    assert 2 == member.attempts
    assert member.ipfs.gate.leavings
    with pytest.raises(NoRoom, match="pin recover") as refusal:
        await member.admission.fetch(Pin.of(FILE.cid), None)
    assert Cause.NO_ROOM == causes_in(str(refusal.value))

    member.set_room(room)
    await trio.sleep(pause_s)

    assert await member.fetches()


async def test_offer_counts_only_absent_blocks_and_asks_for_a_push_if_room_is_tight(
    autojump_clock,
) -> None:
    assert not (await Member(10**12).offer()).wants_push
    assert (await Member(3000, A, B).offer()).wants_push
    with pytest.raises(NoRoom):
        await Member(3000, A).offer()


async def test_full_member_accepts_only_blocks_that_it_has(autojump_clock) -> None:
    ipfs = Member(0, A).ipfs

    await admit_blocks(ipfs, [*A.blocks.items()], has_begun=False)
    with pytest.raises(NoRoom):
        await admit_blocks(ipfs, [*A.blocks.items(), *B.blocks.items()], has_begun=True)


@pytest.mark.parametrize("is_coming", [False, True])
async def test_refusal_tells_the_sender_whether_to_wait_for_a_collection(
    autojump_clock, is_coming
) -> None:
    member = Member(1000)
    member.ipfs.room_requests.ask = lambda missing: is_coming and missing == FILE.size_bytes - 1000

    with pytest.raises(NoRoom) as refusal:
        await member.offer()

    assert is_coming == (Cause.COLLECTING in causes_in(str(refusal.value)))


@pytest.mark.parametrize("end", ["pin", "silence", "age"])
async def test_upload_waits_without_a_collection_until_its_rival_has_ended(
    autojump_clock, end
) -> None:
    member, requests = Member(7000), []
    member.ipfs.room_requests.asked.listen(requests.append)
    member.ipfs.pinned_among = AsyncMock(return_value={})
    await member.admission._answer(None, Offer(cid=A.cid, size_bytes=2000))

    with pytest.raises(NoRoom) as refusal:
        await member.offer()
    assert (Cause.NO_ROOM | Cause.PROMISED, []) == (causes_in(str(refusal.value)), requests)

    await trio.sleep({"pin": 0, "silence": 11, "age": 31}[end])
    if end == "pin":
        member.ipfs.pinned_among.return_value = {A.cid: PinMode.RECURSIVE}
    if end == "age":
        member.headroom.note_push()
    assert (await member.offer()).wants_push
    assert (await member.offer()).wants_push  # An upload is not its own rival.


@pytest.mark.parametrize("may_collect", [True, False])
async def test_offer_asks_for_a_collection_only_if_it_may(autojump_clock, may_collect) -> None:
    member, requests = Member(0), []
    member.ipfs.room_requests.asked.listen(requests.append)

    with pytest.raises(NoRoom):
        await member.admission._answer(None, Offer(cid=FILE.cid, may_collect=may_collect))

    assert may_collect == bool(requests)


@pytest.mark.parametrize(("size_bytes", "asks"), [(5000, True), (5001, False)])
async def test_upload_that_exceeds_the_whole_limit_asks_for_no_collection(
    autojump_clock, size_bytes, asks
) -> None:
    member, requests = Member(10**6), []
    member.ipfs.room_requests.asked.listen(requests.append)
    member.ipfs.repo_stat = AsyncMock()
    member.headroom.note_size(5000, 5000)

    with pytest.raises(NoRoom):
        await member.admission._answer(None, Offer(size_bytes=size_bytes))

    assert [1] * asks == requests
