"""A managed Kubo takes only the content that fits, and always the content that it has."""

import math
from contextlib import nullcontext
from unittest.mock import AsyncMock

import pytest
import trio

from node.account.reservations import IDLE_S
from node.account.space import NoRoom
from node.blocks.admission import FetchAdmission, Offer, OfferAdmission, admit_blocks
from node.errors import Cause
from node.rpc.causes import causes_in
from node.rpc.peer_report import MAX_BYTES
from pinstate.pin import Pin, PinMode
from tests.support.node.accounts import account_of, reserved_bytes
from tests.support.node.healing_rig import Kubo, Members, daemon_of
from tests.support.node.sized_dags import file_of, leaf_of

A, B, C = (leaf_of(letter * 2000) for letter in (b"a", b"b", b"c"))
FILE = file_of(A, B, C)
OTHER_FILE = file_of(*(leaf_of(letter * 2000) for letter in (b"d", b"e", b"f")))
FLOOR = 100_000


class Member:
    """A member with the blocks ``present`` of ``FILE``. Another member has all of them."""

    def __init__(self, above_floor, *present) -> None:
        members = Members()
        members.add(daemon_of(Kubo(1, FILE.blocks | OTHER_FILE.blocks)))
        self.kubo = kubo = Kubo(0, {dag.cid: dag.blocks[dag.cid] for dag in present})
        kubo.limit_bytes = 10**13
        self.ipfs = daemon_of(kubo)
        self.ipfs.is_managed = True
        self.account = account_of(self.ipfs)
        self.admission = FetchAdmission(self.ipfs, self.account, members.sources, None)
        self.offers = OfferAdmission(self.ipfs, self.account, members.sources, None)
        self.attempts = 0
        self.set_room(above_floor)

    def set_room(self, above_floor) -> None:
        self.account.note_disk(FLOOR + above_floor, FLOOR)

    async def fetches(self, dag=FILE, *, fills_disk=False) -> bool:
        async def attempt() -> bool:
            self.attempts += 1
            if fills_disk:
                self.set_room(0)
            await trio.sleep(1)
            return True

        try:
            return await self.admission.fetch(Pin.of(dag.cid), attempt)
        except NoRoom:
            return False

    async def offer(self, dag=FILE):
        return await self.offers._answer(None, Offer(cid=dag.cid, size_bytes=dag.size_bytes))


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
    assert begins != bool(member.account.waiting.needed_bytes)


@pytest.mark.parametrize("waiting_bytes", [0, 10**6])
async def test_full_member_knows_the_need_of_a_pin_without_its_root(
    autojump_clock, waiting_bytes
) -> None:
    member = Member(0)
    if waiting_bytes:
        member.account.waiting.add(b"large", waiting_bytes)

    assert not await member.fetches()

    assert FILE.size_bytes == member.account.waiting.needed_bytes


async def test_full_member_counts_no_further_pin_while_a_small_one_waits(autojump_clock) -> None:
    member = Member(0)
    member.account.waiting.add(b"small", 100)
    member.admission._lacking_bytes = count = AsyncMock()

    assert (False, 0) == (await member.fetches(), count.call_count)
    assert 100 == member.account.waiting.needed_bytes


async def test_two_fetches_do_not_count_on_the_same_room(autojump_clock) -> None:
    member = Member(9000, FILE, OTHER_FILE)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(member.fetches, FILE)
        nursery.start_soon(member.fetches, OTHER_FILE)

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
    assert member.account.garbage.hints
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

    await admit_blocks(ipfs, account_of(ipfs), [*A.blocks.items()], has_begun=False)
    with pytest.raises(NoRoom):
        await admit_blocks(
            ipfs, account_of(ipfs), [*A.blocks.items(), *B.blocks.items()], has_begun=True
        )


@pytest.mark.parametrize("is_coming", [False, True])
async def test_refusal_tells_the_sender_whether_to_wait_for_a_collection(
    autojump_clock, is_coming
) -> None:
    member = Member(1000)
    member.account.requests.ask = lambda missing: is_coming and missing == FILE.size_bytes - 1000

    with pytest.raises(NoRoom) as refusal:
        await member.offer()

    assert is_coming == (Cause.COLLECTING in causes_in(str(refusal.value)))


@pytest.mark.parametrize("end", ["pin", "silence", "age"])
async def test_upload_waits_without_a_collection_until_its_rival_has_ended(
    autojump_clock, end
) -> None:
    member, requests = Member(7000), []
    member.account.requests.asked.listen(requests.append)
    member.ipfs.pinned_among = AsyncMock(return_value={})
    await member.offers._answer(None, Offer(cid=A.cid, size_bytes=2000))

    with pytest.raises(NoRoom) as refusal:
        await member.offer()
    assert (Cause.NO_ROOM | Cause.PROMISED, []) == (causes_in(str(refusal.value)), requests)

    await trio.sleep({"pin": 0, "silence": 11, "age": 31}[end])
    if end == "pin":
        member.ipfs.pinned_among.return_value = {A.cid: PinMode.RECURSIVE}
    if end == "age":
        member.account.reservations.note_push()
    assert (await member.offer()).wants_push
    assert (await member.offer()).wants_push  # An upload is not its own rival.


@pytest.mark.parametrize("may_collect", [True, False])
async def test_offer_asks_for_a_collection_only_if_it_may(autojump_clock, may_collect) -> None:
    member, requests = Member(0), []
    member.account.requests.asked.listen(requests.append)

    with pytest.raises(NoRoom):
        await member.offers._answer(None, Offer(cid=FILE.cid, may_collect=may_collect))

    assert may_collect == bool(requests)


@pytest.mark.parametrize(("size_bytes", "asks"), [(5000, True), (5001, False)])
async def test_upload_that_exceeds_the_whole_limit_asks_for_no_collection(
    autojump_clock, size_bytes, asks
) -> None:
    member, requests = Member(10**6), []
    member.account.requests.asked.listen(requests.append)
    member.ipfs.repo_stat = AsyncMock()
    member.account.note_size(5000, 5000)

    with pytest.raises(NoRoom):
        await member.offers._answer(None, Offer(size_bytes=size_bytes))

    assert [1] * asks == requests


async def test_upload_waits_for_a_running_fetch_that_has_its_room(autojump_clock, nursery) -> None:
    member, requests = Member(7000, FILE), []
    member.account.requests.asked.listen(requests.append)
    nursery.start_soon(member.fetches)
    await trio.sleep(0.5)

    with pytest.raises(NoRoom) as offer:
        await member.offer(OTHER_FILE)
    with pytest.raises(NoRoom) as push:
        await admit_blocks(
            member.ipfs, member.account, [*OTHER_FILE.blocks.items()], has_begun=False
        )

    for refusal in (offer, push):
        assert (Cause.NO_ROOM | Cause.PROMISED, []) == (causes_in(str(refusal.value)), requests)
    await trio.sleep(1)
    assert await member.offer(OTHER_FILE)


async def test_fetch_waits_until_an_upload_that_has_its_room_is_stored(autojump_clock) -> None:
    member = Member(7000, FILE)
    await member.offer(OTHER_FILE)

    assert not await member.fetches()
    assert math.inf == member.account.waiting.retry_at == member.account.waiting.shortage_bytes
    member.admission.forget(OTHER_FILE.cid)

    assert member.account.waiting.retry_at < math.inf
    assert await member.fetches()


async def test_fetch_that_gets_no_blocks_gives_its_room_to_an_upload(
    autojump_clock, nursery
) -> None:
    member = Member(7000, FILE)

    async def offer_later() -> None:
        await trio.sleep(IDLE_S + 1)
        await member.offer(OTHER_FILE)

    nursery.start_soon(offer_later)
    with trio.fail_after(60), pytest.raises(NoRoom, match="the content needs"):
        await member.admission.fetch(Pin.of(FILE.cid), trio.sleep_forever)


async def test_push_needs_room_only_for_absent_blocks_and_has_the_disk_watched(
    autojump_clock,
) -> None:
    member = Member(3000, A)

    reservation = await admit_blocks(
        member.ipfs, member.account, [*A.blocks.items(), *B.blocks.items()], has_begun=False
    )

    assert B.size_bytes == reservation.size_bytes
    assert member.account.watch_pause_s < 0.05


@pytest.mark.parametrize(("pause_s", "goes_on"), [(IDLE_S - 1, True), (IDLE_S, False)])
async def test_pushes_of_an_accepted_offer_go_on_at_the_limit(
    autojump_clock, pause_s, goes_on
) -> None:
    member, blocks = Member(10**6), [*A.blocks.items()]
    member.ipfs.repo_stat = AsyncMock()
    await member.offer()
    member.account.note_size(100_000, 100_000)

    await trio.sleep(IDLE_S - 1)
    await admit_blocks(member.ipfs, member.account, blocks, has_begun=False)
    await trio.sleep(pause_s)

    with nullcontext() if goes_on else pytest.raises(NoRoom):
        await admit_blocks(member.ipfs, member.account, blocks, has_begun=False)


async def test_offer_is_compared_with_a_new_size_while_room_is_tight(autojump_clock) -> None:
    member = Member(10**6)
    await member.ipfs.repo_stat()
    member.kubo.limit_bytes = member.kubo.size_bytes

    with pytest.raises(NoRoom):
        await member.offer()


async def test_offer_without_a_cid_is_accepted_unless_the_member_is_full(autojump_clock) -> None:
    member = Member(7000)

    assert await member.offers._answer(None, Offer(size_bytes=10**6))
    assert 0 == reserved_bytes(member.account.reservations)


@pytest.mark.parametrize("rival", [A, FILE], ids=["another upload", "the same upload"])
async def test_no_collection_deletes_the_blocks_of_a_rival_upload(autojump_clock, rival) -> None:
    member, requests = Member(7000), []
    member.account.requests.asked.listen(requests.append)
    member.ipfs.repo_stat, member.ipfs.pinned_among = AsyncMock(), AsyncMock(return_value={})
    member.account.note_size(10_000, 10**9)
    await member.offer(rival)
    member.set_room(3000)

    with pytest.raises(NoRoom):
        await member.offer()

    assert (rival is FILE) == bool(requests)


async def test_size_is_read_before_a_fetch_releases_its_room(autojump_clock) -> None:
    member = Member(10**6, FILE)

    async def attempt() -> bool:
        member.kubo.add_blocks(FILE.blocks)
        return True

    await member.admission.fetch(Pin.of(FILE.cid), attempt)

    assert member.kubo.size_bytes == member.account.size_bytes


async def test_small_upload_does_not_keep_a_large_one_from_asking_for_a_collection(
    autojump_clock,
) -> None:
    member, requests = Member(5 * 10**9), []
    member.account.requests.asked.listen(requests.append)
    member.ipfs.repo_stat, member.ipfs.pinned_among = AsyncMock(), AsyncMock(return_value={})
    member.offers._lacking_bytes = AsyncMock(return_value=20 * 10**9)
    member.account.note_size(95 * 10**9, 10**12)
    await member.offer()

    with pytest.raises(NoRoom):
        await member.offers._answer(None, Offer(cid=A.cid, size_bytes=20 * 10**9))

    assert [15 * 10**9] == requests


async def test_offer_whose_count_takes_too_long_leaves_room_for_pins(autojump_clock) -> None:
    member = Member(10**11, FILE)
    member.offers._lacking_bytes = lambda _: trio.Event().wait()

    assert await member.offers._answer(None, Offer(cid=A.cid, size_bytes=MAX_BYTES))

    assert await member.fetches()
