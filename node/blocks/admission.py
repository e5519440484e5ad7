"""Decides whether a managed Kubo may take the blocks of a pin or of another member's upload. Invariants:

1. Content whose blocks are all here needs no room, so it is never refused.
2. The size that a root block states is only an upper bound. If it does not fit, the absent blocks count.
3. A fetch begins only if it fits. Content that states no size begins while the member is not full.
4. While room is tight, each decision reads the size of the repository anew.
5. If the floor ends the fetch of a pin repeatedly, that pin waits for more room than it had, or for a growing
   pause. Otherwise content that is larger on disk than it states would be fetched and collected for ever.
6. Admitted content has a reservation in the ``SpaceAccount``. An upload that does not fit beside the others
   waits, and asks for no collection. Otherwise all would send a part, fail, and have their parts collected.
"""

import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Annotated, Final, NamedTuple, TypeAlias

import trio
from msgspec import Meta, Struct

from keys.peer_id import PeerID
from node import limits
from node.account.garbage import GarbageHint
from node.account.reservations import Purpose, Reservation
from node.account.space import NO_ROOM, TIGHT_BYTES, NoRoom, SpaceAccount
from node.blocks.dag_repair import may_have_links
from node.blocks.lacking import LackingBlocks
from node.blocks.sources import BlockSearch, BlockSources
from node.errors import Cause
from node.ipfs.block_list import BlockList, scratch_errors
from node.ipfs.commands import suppress_unless_outage
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.integrity import stated_bytes
from node.ipfs.pin_gate import COLLECTING, PUSH_WAIT_S
from node.rpc.codecs import message
from node.rpc.peer_report import MAX_BYTES
from node.rpc.remote_method import Method, RemoteMethod
from node.work.backoff import Backoff
from pinstate.pin import Pin, PinMode

_Blocks: TypeAlias = Sequence[tuple[bytes, bytes]]

PASSING: Final = Cause.COLLECTING | Cause.PROMISED
"""After a refusal with one of these causes, an upload waits and asks again."""
ANSWER_S: Final = 3.0
"""A holder that cannot decide about an upload in this time asks for its blocks, and decides about each."""
_CONCURRENT_UPLOADS: Final = 8
"""A holder fetches an upload after its commit only if this many of that size would fit."""
_ABORT_PAUSES: Final = Backoff(600.0, 86_400.0, growth=4)
_PAUSED: Final = (
    f"{NO_ROOM}, or had none: its disk filled up during two fetches. "
    "The next one follows a pause, more room, or `raft-node pin recover`"
)
_RESERVED: Final = f"{NO_ROOM} until other uploads have ended, or other pins have arrived"
_MORE_ROOM: Final = 1.25
_MAX_ABORTED_PINS: Final = 4096
_SMALL_BYTES: Final = 256 * 1024
"""A waiting pin that needs at most this much makes almost any garbage worth a collection. A full member
then skips the count of absent blocks for other pins, which would cost the other members a call each."""
_GO_PAUSE_S: Final = 0.25


class Offer(Struct, frozen=True, kw_only=True):
    """Content that a member is about to send. Before the import of an upload, its CID is not known."""

    cid: bytes = b""
    size_bytes: Annotated[int, Meta(ge=1, le=MAX_BYTES)] = 1
    """The most room that the content needs. Without a CID, the receiver cannot count the blocks that it
    lacks, so it accepts unless it is full. A full one collects only if it could ever hold this size."""
    may_collect: bool = True
    """Whether a member without room is to collect its garbage for this content."""


class Acceptance(Struct, frozen=True, kw_only=True):
    """The reply of a member that has room. One without room answers with an error."""

    wants_push: bool = False
    """Whether the blocks must come before the commit. A later fetch might find the room taken."""
    is_managed: bool = False
    """False for a member that accepts every offer, even when it is full."""


OFFER: Final = RemoteMethod(
    "IPFSConnector",
    "Offer",
    message("offer of content", Offer, cids=lambda offer: filter(None, [offer.cid])),
    message("acceptance of content", Acceptance),
)


class _Abort(NamedTuple):
    """A fetch that the floor has ended."""

    at: float
    pause_s: float
    needed_bytes: int
    """The room that ends the pause."""


async def refresh_if_tight(ipfs: IPFSDaemon, account: SpaceAccount, size_bytes: int = 0) -> None:
    """Read the size of the repository, unless the last one leaves ample room for ``size_bytes``."""
    if account.is_tight(size_bytes):
        await ipfs.repo_stat()


def ask_for_room(account: SpaceAccount, needed_bytes: int, room_bytes: float) -> NoRoom:
    """Return the refusal of content that got no reservation. Its causes tell the sender whether to wait.

    If the content would fit without the other reservations, the sender waits for them. Otherwise this asks
    for a collection.
    """
    if needed_bytes <= room_bytes:
        return NoRoom(_RESERVED, Cause.NO_ROOM | Cause.PROMISED)
    refusal = account.refusal(needed_bytes)
    if account.requests.ask(int(needed_bytes - room_bytes)):
        return NoRoom(f"{refusal}; {COLLECTING}", Cause.NO_ROOM | Cause.COLLECTING)
    return refusal


async def admit_blocks(
    ipfs: IPFSDaemon,
    account: SpaceAccount,
    blocks: _Blocks,
    *,
    has_begun: bool,
    garbage_bytes: float = 0,
) -> Reservation:
    """Reserve space for the (CID, data) pairs that another member has sent, or raise ``NoRoom``.

    The caller releases the reservation when it has stored the blocks.
    """
    reservations, size_bytes = account.reservations, sum(len(data) for _, data in blocks)
    await refresh_if_tight(ipfs, account)
    if reservations.is_push_running:
        reservations.note_push(size_bytes)
        has_begun = True
    push_bytes = partial(account.push_bytes, has_begun=has_begun, garbage_bytes=garbage_bytes)
    if size_bytes >= reservations.spare_bytes(push_bytes()):
        if not (absent := await ipfs.absent_among([cid for cid, _ in blocks])):
            return Reservation(Purpose.PUSH, 0)
        size_bytes = sum(len(data) for cid, data in blocks if cid in absent)
    found = reservations.reserve_push(size_bytes, has_begun=has_begun, garbage_bytes=garbage_bytes)
    if found is None:
        raise ask_for_room(account, size_bytes, push_bytes())
    account.check_write()  # Only an empty reservation is granted at the floor, so an error loses none.
    return found


async def admit_go_upload(
    ipfs: IPFSDaemon, account: SpaceAccount, first_blocks: _Blocks
) -> Reservation:
    """Do as :func:`admit_blocks`, but wait for a collection, or for other content to arrive.

    Go sends an upload only once, and a private Kubo cannot fetch from Go. So a refusal costs a copy.
    """
    give_up_at = trio.current_time() + PUSH_WAIT_S
    while True:
        try:
            return await admit_blocks(ipfs, account, first_blocks, has_begun=False)
        except NoRoom as error:
            if not error.causes & PASSING or trio.current_time() >= give_up_at:
                raise
        await trio.sleep(_GO_PAUSE_S)


@dataclass(eq=False, repr=False)
class _Admission:
    """Compares whole DAGs with the room of this member."""

    _ipfs: IPFSDaemon
    _account: SpaceAccount
    _sources: BlockSources
    _scratch: Path

    async def _lacking_bytes(self, pin: Pin) -> int:
        """Count the absent bytes, but stop far beyond the free space. An unknown size counts as one byte."""
        enough_bytes = int(2 * max(self._account.push_bytes(has_begun=True), 0)) + TIGHT_BYTES
        search, is_recursive = BlockSearch(self._sources, self._ipfs, pin), bool(pin.max_depth)
        async with aclosing(BlockList(self._scratch)) as blocks:
            lacking = LackingBlocks(self._ipfs, search, blocks)
            with scratch_errors():
                found = await lacking.count(pin.cid, 0, enough_bytes, is_recursive=is_recursive)
        return 1 if found == math.inf else int(found)


class OfferAdmission(_Admission):
    """Answers the members that are about to send an upload."""

    def methods(self) -> dict[str, Method]:
        """Return the RPC method that other members call."""
        return OFFER.handler(self._answer)

    async def _answer(self, _sender: PeerID, offer: Offer) -> Acceptance:
        account, reservations = self._account, self._account.reservations
        needed_bytes = offer.size_bytes if offer.cid else 1
        with trio.move_on_after(ANSWER_S) as counting:
            await refresh_if_tight(self._ipfs, account, needed_bytes)
            if needed_bytes > self._upload_bytes(offer.cid):
                await self._release_pinned_uploads()
            if offer.cid and needed_bytes > self._upload_bytes(offer.cid):
                needed_bytes = await self._lacking_bytes(Pin.of(offer.cid))
        room_bytes = account.push_bytes(has_begun=False)
        if counting.cancelled_caught:
            # The need is unknown. A reservation of all the room would keep out all other content.
            needed_bytes = int(min(needed_bytes, max(room_bytes, 0), TIGHT_BYTES))
        wants_push = (
            account.is_tight(_CONCURRENT_UPLOADS * offer.size_bytes) or account.is_disk_full
        )
        if offer.cid:
            fits = reservations.reserve_upload(offer.cid, needed_bytes) is not None
        else:
            fits = needed_bytes <= max(room_bytes, 0)
        if not fits:
            if not (offer.may_collect and (offer.cid or account.could_hold(offer.size_bytes))):
                raise account.refusal(needed_bytes)
            # A collection would delete the blocks of a concurrent upload. A small one ends before that.
            others = [each for each in reservations.of(Purpose.UPLOAD) if each.cid != offer.cid]
            has_large = any(
                account.is_tight(_CONCURRENT_UPLOADS * each.size_bytes) for each in others
            )
            if has_large and needed_bytes <= room_bytes + account.size_bytes:
                raise NoRoom(_RESERVED, Cause.NO_ROOM | Cause.PROMISED)
            raise ask_for_room(account, needed_bytes, room_bytes)
        if offer.cid and account.has_room:
            reservations.note_push()
        return Acceptance(wants_push=wants_push, is_managed=account.is_enforced)

    def _upload_bytes(self, cid: bytes) -> float:
        """Return how much the upload of ``cid`` may take beside the other reservations."""
        return self._account.reservations.spare_bytes(
            self._account.push_bytes(has_begun=False), cid
        )

    async def _release_pinned_uploads(self) -> None:
        """Release the uploads that were pinned here already. The tracker has no operation that ends them."""
        if cids := [each.cid for each in self._account.reservations.of(Purpose.UPLOAD) if each.cid]:
            for cid in await self._ipfs.pinned_among(cids):
                self._account.reservations.release_upload(cid)


@dataclass(eq=False, repr=False)
class FetchAdmission(_Admission):
    """Lets the tracker fetch a pin when its content fits."""

    def __post_init__(self) -> None:
        self._aborts: dict[bytes, _Abort] = {}

    async def fetch(self, pin: Pin, attempt: Callable[[], Awaitable[bool]]) -> bool:
        """Return the result of ``attempt``, which makes ``pin``, or False if the root block does not arrive.

        Raises:
            NoRoom: the pin must wait. ``WaitingPins.retry_at`` tells when to call this again.

        """
        account = self._account
        if not account.is_enforced:
            return await attempt()
        while needed_bytes := await self._needed_bytes(pin):
            if not (reservation := account.reservations.reserve_fetch(pin.cid, needed_bytes)):
                account.waiting.add(pin.cid, needed_bytes)
                is_paused = self._paused_bytes(pin.cid)
                raise NoRoom(_PAUSED, Cause.NO_ROOM) if is_paused else account.refusal(needed_bytes)
            account.waiting.discard(pin.cid)
            room_bytes = account.free_bytes
            try:
                with account.holding(reservation), reservation.fetching:
                    with account.writing():
                        has_root = await attempt()
                    # With an old size, the release would free the bytes that have just arrived.
                    await refresh_if_tight(self._ipfs, account)
                    return has_root
            except NoRoom:
                self._note_abort(pin.cid, room_bytes)
        return needed_bytes is not None and await attempt()

    def forget(self, cid: bytes) -> None:
        """Forget the attempts of a pin that is stored or removed, or that a user wants tried again."""
        self._aborts.pop(cid, None)
        self._account.waiting.discard(cid)
        self._account.reservations.release_upload(cid)

    def _note_abort(self, cid: bytes, room_bytes: float) -> None:
        # The blocks that have arrived are garbage now. With this hint, their collection needs no pause.
        self._account.garbage.hints |= GarbageHint.FAILED_UPLOAD
        # Another program, or other content, may have taken the room. So the first abort causes no pause.
        earlier = self._aborts.pop(cid, None)
        pause_s = _ABORT_PAUSES.after(earlier.pause_s) if earlier else 0
        self._aborts[cid] = _Abort(trio.current_time(), pause_s, int(_MORE_ROOM * room_bytes) + 1)
        if len(self._aborts) > _MAX_ABORTED_PINS:
            del self._aborts[next(iter(self._aborts))]

    def _paused_bytes(self, cid: bytes) -> int:
        """Return the room that ends the pause of a pin whose fetches were aborted, or 0 without a pause."""
        last = self._aborts.get(cid)
        return last.needed_bytes if last and trio.current_time() < last.at + last.pause_s else 0

    async def _needed_bytes(self, pin: Pin) -> int | None:
        """Return the room that ``pin`` needs, or None if its root block does not arrive."""
        ipfs, account = self._ipfs, self._account
        least_bytes = self._paused_bytes(pin.cid) or 1
        await refresh_if_tight(ipfs, account)
        size_bytes = await self._stated_bytes(pin) if account.has_room else 0
        room_bytes = account.unreserved_bytes(pin.cid)
        if size_bytes is not None and max(size_bytes, least_bytes) <= room_bytes:
            return max(size_bytes, least_bytes)
        if await ipfs.pin_mode(pin.cid) in {PinMode.RECURSIVE, pin.mode}:
            return 0
        if size_bytes is None:
            return None
        if 0 < account.waiting.needed_bytes <= _SMALL_BYTES and await ipfs.absent_among([pin.cid]):
            return max(least_bytes, account.waiting.needed_bytes)
        size_bytes = await self._lacking_bytes(pin)
        return size_bytes and max(size_bytes, least_bytes)

    async def _stated_bytes(self, pin: Pin) -> int | None:
        """Fetch the root of ``pin``, and return the size that it states. None if it does not arrive soon."""
        ipfs = self._ipfs
        if pin.max_depth and may_have_links(pin.cid):
            with suppress_unless_outage():  # The pin that follows reports the error.
                self._account.check_write()
                with trio.move_on_after(limits.FIRST_BLOCK_S):
                    async with ipfs.connecting(pin.origins or ()):
                        return stated_bytes(await ipfs.find_block(pin.cid))
                if await ipfs.absent_among([pin.cid]):
                    return None
                return stated_bytes(await ipfs.get_block(pin.cid))
        return 0
