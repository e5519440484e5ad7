"""Sends the blocks of one upload or push to its holders.

The size of the content decides its way (``node.blocks.upload_content`` has the limits):

============  ============================  =======  ==================================================
Content       Size                          Offered  How a holder gets the blocks
============  ============================  =======  ==================================================
tiny          up to 16 blocks and 512 KiB   no       This peer pushes all of them, in a call that other
                                                     uploads share. The holder may pin them early.
small         below 1024 blocks and 2 MiB   no       The holder tells which it lacks, and this peer
                                                     pushes those from memory.
large, with   its first 64 blocks have      yes      The holder's Kubo fetches them from this peer's
large blocks  2 MiB or more                          Kubo, after the commit.
large, with   any other                     yes      As for small content, but this peer reads them
small blocks                                         from Kubo, once for all holders.
============  ============================  =======  ==================================================

A push travels over the cluster's connections (``IPFSConnector.BlockStream``), so the Kubos need not reach
each other. Bitswap is faster only for large blocks. Those are pushed, too, if the two Kubos are not
connected, if no pin follows, or if the holder has so little room that other content might take it first.

An *offer* tells a holder the size of the content before any block is sent. Content is offered only if a pin
follows. A managed Kubo refuses an offer that does not fit. The refusal of a holder with a damaged copy does
not count, because a full member still heals.

A holder does not hash the blocks that it has already. If it loses one before its pin, ``confirmation`` has
all blocks sent again. A holder with a store of its own may take no blocks, and fetches them after the commit.
"""

import math
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from contextlib import aclosing, nullcontext, suppress
from dataclasses import dataclass
from functools import partial, reduce
from itertools import groupby
from operator import attrgetter, or_
from typing import Final

import trio

from keys.peer_id import PeerID
from node import limits
from node.blocks.admission import OFFER, Offer
from node.blocks.block_stream import BLOCK_S, Parcel, send_parcels
from node.blocks.fan_out import Batches, FanOut
from node.blocks.private_content import PrivateContent
from node.blocks.upload_content import AlteredBlock, Block, UploadContent
from node.content.members.member_trackers import MemberTrackers
from node.content.members.receivers import absent_at
from node.content.placement.copy_rules import distinct, needed_everywhere
from node.errors import NO_CAUSE, Cause, CausedError, IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.store import TAKES_NO_BLOCKS
from node.peers.directory import Directory
from node.rpc.client import RpcClient
from node.rpc.errors import CALL_FAILED, RemoteError, RpcError, causes_of, reason_of
from node.rpc.methods import BLOCK_STREAM, PIN_TRACKER_STATUSES
from node.rpc.peer_report import MAX_BYTES
from node.tracker.interface import TrackerStatus
from node.work.backoff import Backoff
from node.work.call_groups import CallGroups
from node.work.task import first_error
from raft_over_libp2p.raft.single_error import single_error

SPARE_HOLDER_S: Final = 5.0
"""The timeout of a holder's first batch when enough other holders have the content."""
FAILED_SPARE_HOLDER_S: Final = 0.25
"""How long to wait for a spare holder's first response if it or its IPFS daemon was last seen down."""
BATCHES_AT_ONCE: Final = 2
"""The unacknowledged batches of one holder. One travels while the holder stores the other."""
_LASTING: Final = Cause.NO_ROOM | Cause.NO_SPACE | Cause.WITHHELD
_HASH: Final = attrgetter("hash")
_STREAM_PAUSES: Final = Backoff(0.1, limits.MAX_STATUS_PAUSE_S)
"""After a stream to a working holder broke. A peer resets streams while it serves too many."""
_PROBE_PAUSES_S: Final = (0.0, 0.05, 0.15)
"""Before each attempt to reach a member. One broken connection does not show that it is down."""


class TooFewCopies(CausedError):
    """Too few holders have the content. The message gives the reason of each one that failed."""

    def __init__(self, message: str, failed: Collection[bytes], causes: Cause = NO_CAUSE) -> None:
        self.failed = frozenset(failed)
        """The multihashes of these holders."""
        super().__init__(message, causes)


class GaveUp(CausedError):
    """A holder does not get the content; the message says why."""


class _NoDaemon(GaveUp):
    """A holder is down, or has no working IPFS daemon."""


class _TakesNoBlocks(GaveUp):
    """A holder can get the content only by a pin."""


@dataclass(slots=True)
class Recipient:
    """A holder, and the progress of the transfer to it."""

    peer: PeerID
    patience_s: float
    """How long to wait for its progress if it is not needed."""
    has_blocks: bool = False
    may_fetch: bool = False
    has_overflowed: bool = False
    """Whether its room has ended during a transfer. Content can take more room than it states."""
    transfer_s: float = 0.0
    active_at: float | None = None
    """The time of the last progress, while blocks are sent to it."""
    offered_at: float | None = None
    """When the content was offered, until the answer has come."""
    ipfs_id: str = ""
    """The ID of its IPFS daemon, if its latest report has named one."""

    @property
    def seems_down(self) -> bool:
        """Whether it or its IPFS daemon was last seen down."""
        return self.patience_s < SPARE_HOLDER_S


@dataclass(eq=False, repr=False)
class Delivery:
    """The way of the content below one CID from this peer's IPFS daemon to its holders.

    ``needed`` is a replication factor: a number of holders, or -1 for everywhere.
    Tiny content shares its calls with that of other deliveries.
    """

    _own: PeerID
    _trackers: MemberTrackers
    _ipfs: IPFSDaemon
    _client: RpcClient
    _directory: Directory
    _groups: CallGroups
    _private: PrivateContent
    content: UploadContent

    def __post_init__(self) -> None:
        self._holders: dict[PeerID, Recipient] = {}

    async def send(self, peers: Sequence[PeerID], needed: int, *, is_pinned: bool) -> None:
        """Put the blocks on ``peers``. If a pin follows, it is enough that a peer can fetch them.

        Raises:
            TooFewCopies: fewer than ``needed`` peers got them.
            AlteredBlock: this peer has wrong data for one of them.

        """
        connected: set[str] = set()
        if is_pinned and self.content.has_large_blocks:
            with suppress(IPFSError):  # The daemon may run with --offline.
                connected = set(map(str, await self._ipfs.swarm_peers()))

        fetching = {peer for peer in peers if self._directory.latest(peer).ipfs.id in connected}
        takers = [self.recipient(p) for p in peers if p != self._own and p not in fetching]
        sharing = [h.peer for h in takers if not (h.has_blocks or h.seems_down)]
        read = FanOut(self.content.batches, () if self.content.small else sharing)

        async def offer(holder: Recipient) -> None:
            if holder.peer != self._own:
                holder.may_fetch = holder.peer in fetching
                await self._supply(holder, read, is_pinned=is_pinned)

        try:
            with single_error():
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(read.run)
                    await self.gather(peers, needed, offer, is_before_commit=is_pinned)
                    nursery.cancel_scope.cancel()
        except TooFewCopies:
            if not self.content.altered:
                raise
        if self.content.altered:  # No holder is to blame, and this peer must not replace one.
            raise AlteredBlock(self.content.altered)

    async def send_again(self, holder: Recipient) -> None:
        """Send all blocks to ``holder``, if it takes blocks. Raises ``GaveUp`` and ``IPFSError``."""
        if not holder.has_blocks:  # A part of content that does not fit would only fill the holder.
            await self._wants_push(holder)
        with suppress(_TakesNoBlocks):
            await self._send_blocks(holder, self.content.batches())

    # -- all holders

    async def gather(
        self,
        peers: Sequence[PeerID],
        needed: int,
        work: Callable[[Recipient], Awaitable[None]],
        *,
        is_before_commit: bool = False,
    ) -> list[PeerID]:
        """Run ``work`` for each peer, until enough have succeeded and no other one takes blocks.

        Return those that succeeded, or raise ``TooFewCopies``. ``work`` may raise ``GaveUp``.

        Before its commit, a pin for everywhere needs only one holder, because the working members are
        counted afterwards. But a member that is full, or may not get private content, counts at once,
        because that will not change until then.
        """
        holders = [self.recipient(peer) for peer in peers]
        done: list[PeerID] = []
        failed: dict[PeerID, Exception] = {}
        ended = trio.Semaphore(0)

        async def run(holder: Recipient) -> None:
            try:
                await work(holder)
                if self._daemons([*done, holder.peer]) > self._daemons(done):
                    done.append(holder.peer)
                else:
                    failed[holder.peer] = GaveUp("it shares the IPFS daemon of another holder")
            except* (GaveUp, *CALL_FAILED) as errors:
                failed[holder.peer] = first_error(errors)
            ended.release()

        def copies() -> int:
            is_lasting = any(causes_of(error) & _LASTING for error in failed.values())
            if needed < 0 and is_before_commit and not is_lasting:
                return 1
            working = self._daemons(p for p in peers if not isinstance(failed.get(p), _NoDaemon))
            return needed_everywhere(working) if needed < 0 else max(1, needed)

        async with trio.open_nursery() as nursery:
            for holder in holders:
                nursery.start_soon(run, holder)
            while len(done) + len(failed) < len(peers):
                # An answer matters if a refusal would leave too few copies, or if blocks follow it.
                is_short = needed < 0 and len(done) < limits.EVERYWHERE_COPIES
                asked = [h for h in holders if is_before_commit and (is_short or not h.may_fetch)]
                spare_s = _spare_wait_s(holders, asked)
                if len(done) >= copies() and spare_s <= 0:
                    break
                with trio.move_on_after(spare_s if len(done) >= copies() else math.inf):
                    await ended.acquire()
            nursery.cancel_scope.cancel()
        if len(done) < copies():
            reasons = [f"{self._directory.name_of(p)}: {failed[p]}" for p in sorted(failed)]
            raise TooFewCopies(
                "; ".join([f"{len(done)} of {copies()} needed holders got the content", *reasons]),
                [peer.multihash for peer in failed],
                reduce(or_, map(causes_of, failed.values()), NO_CAUSE),
            )
        return done

    def _daemons(self, peers: Iterable[PeerID]) -> int:
        """Count the IPFS daemons of the holders ``peers``."""
        return len(distinct(peers, self._ipfs_id_of))

    def _ipfs_id_of(self, peer: PeerID) -> str:
        return self._holders[peer].ipfs_id or self._directory.latest(peer).ipfs.id

    # -- one holder

    def recipient(self, peer: PeerID) -> Recipient:
        """Return what this delivery knows about ``peer``."""
        known = self._directory.latest(peer)
        patience_s = FAILED_SPARE_HOLDER_S if known.error or known.ipfs.error else SPARE_HOLDER_S
        return self._holders.setdefault(peer, Recipient(peer, patience_s))

    def shares_calls(self, peer: PeerID) -> bool:
        """Tell whether calls to ``peer`` may be shared. A member without batches gets single ones."""
        lacks_batches = self._client.missing.has(peer, PIN_TRACKER_STATUSES)
        return self.content.is_tiny and not lacks_batches

    async def probe(self, holder: Recipient) -> int:
        """Return the bytes in the repository of ``holder``, or raise ``GaveUp``."""
        reason = f"it did not respond within {limits.STATUS_S:g} s"
        with trio.move_on_after(limits.STATUS_S):
            for pause_s in _PROBE_PAUSES_S:
                await trio.sleep(pause_s)
                try:
                    stat = await self._trackers.repo_stat(holder.peer)
                except CALL_FAILED as error:
                    reason = reason_of(error)
                    if isinstance(error, RemoteError):
                        break
                else:
                    holder.patience_s = max(holder.patience_s, SPARE_HOLDER_S)
                    return stat.size_bytes
        raise _NoDaemon(reason)

    async def _supply(self, holder: Recipient, read: FanOut, *, is_pinned: bool) -> None:
        """Make sure that ``holder`` has the blocks or can get them, or raise ``GaveUp``."""
        try:
            if is_pinned and not holder.has_blocks and await self._wants_push(holder):
                holder.may_fetch = False
            if holder.may_fetch:
                await self.probe(holder)
            elif not holder.has_blocks:
                with suppress(_TakesNoBlocks) if is_pinned else nullcontext():
                    batches = read.batches(holder.peer)
                    await self._send_blocks(holder, batches, asks_first=not self.content.is_tiny)
        except GaveUp as error:
            holder.may_fetch = False
            if not (is_pinned and Cause.NO_ROOM in error.causes and await self._heals(holder)):
                raise
            holder.has_blocks = True

    async def _wants_push(self, holder: Recipient) -> bool:
        """Offer large content, and tell whether ``holder`` must not fetch it. Raises ``GaveUp``."""
        if self.content.small:
            return False
        size_bytes = min(self.content.stated_bytes or MAX_BYTES, MAX_BYTES)
        offer = Offer(cid=self.content.cid, size_bytes=size_bytes)
        holder.offered_at = trio.current_time()
        try:
            reply = await OFFER.call(self._client, holder.peer, offer, timeout_s=SPARE_HOLDER_S)
        except RpcError as error:
            if Cause.NO_ROOM in error.causes:
                raise GaveUp(reason_of(error), error.causes) from error
            return False  # Go takes no offers. The next call shows any other failure.
        finally:
            holder.offered_at = None
        return reply.wants_push

    async def _heals(self, holder: Recipient) -> bool:
        """Tell whether ``holder`` has a copy. Its verification then gets lost blocks from this peer."""
        holder.offered_at = trio.current_time()
        try:
            info = await self._trackers.status(holder.peer, self.content.cid)
        except CALL_FAILED:
            return False
        finally:
            holder.offered_at = None
        return info.status is TrackerStatus.PINNED or info.has_cause(Cause.DAMAGED)

    async def _send_blocks(
        self, holder: Recipient, batches: Batches, *, asks_first: bool = False
    ) -> None:
        began = holder.active_at = trio.current_time()
        places, failures = trio.Semaphore(BATCHES_AT_ONCE), list[Exception]()

        async def send(batch: list[Block]) -> None:
            try:
                if asks_first:
                    batch = await self._lacking(holder, batch)
                # A Go holder uses the hash function of a stream's first block for all of its blocks.
                for _, alike in groupby(sorted(batch, key=_HASH), key=_HASH):
                    await self._send_batch(holder, list(alike))
                    holder.patience_s, holder.active_at = BLOCK_S, trio.current_time()
            except (GaveUp, *CALL_FAILED) as error:
                failures.append(error)
                nursery.cancel_scope.cancel()
            places.release()

        try:
            if holder.seems_down:
                await self.probe(holder)
            with single_error():
                async with aclosing(batches), trio.open_nursery() as nursery:
                    async for batch in batches:
                        holder.active_at = trio.current_time()
                        await places.acquire()
                        nursery.start_soon(send, batch)
        finally:
            holder.active_at = None
        if failures:
            if Cause.NO_ROOM in causes_of(failures[0]) and not self.content.small:
                if holder.has_overflowed:
                    # A further collection would free only these blocks again.
                    raise GaveUp(str(failures[0]), Cause.NO_ROOM)
                holder.has_overflowed = True
            raise failures[0]
        holder.has_blocks = True
        holder.transfer_s = max(holder.transfer_s, trio.current_time() - began)

    async def _lacking(self, holder: Recipient, batch: list[Block]) -> list[Block]:
        """Return the blocks of ``batch`` that ``holder`` may lack. Go does not tell, and gets them all."""
        with suppress(*CALL_FAILED):
            absent = await absent_at(self._client, holder.peer, [block.cid for block in batch])
            holder.patience_s, holder.active_at = BLOCK_S, trio.current_time()
            return [block for block in batch if block.cid in absent]
        return batch

    async def _send_batch(self, holder: Recipient, batch: list[Block]) -> None:
        def note_progress() -> None:
            # A shared stream goes on after this upload has left it.
            if holder.active_at is not None:
                holder.active_at = trio.current_time()

        parcel = Parcel([block.encoded for block in batch], note_progress)
        # The holder may be a Go peer, so only blocks with the same hash function share a stream.
        kind, size_bytes = (BLOCK_STREAM, holder.peer, batch[0].hash), sum(map(len, parcel.blocks))
        send = partial(self._send_parcels, holder.peer)
        give_up_at = trio.current_time() + BLOCK_S
        for pause_s in _STREAM_PAUSES:
            try:
                is_shared = self.shares_calls(holder.peer)
                if not (is_shared and await self._groups.join(kind, send, parcel, size_bytes)):
                    await send([parcel])
            except IPFSError as error:
                raise GaveUp(str(error), error.causes) from error
            except RpcError as error:
                await self.probe(holder)
                if Cause.TAKES_NO_BLOCKS in error.causes:
                    raise _TakesNoBlocks(TAKES_NO_BLOCKS, error.causes) from error
                if isinstance(error, RemoteError) or trio.current_time() >= give_up_at:
                    raise GaveUp(reason_of(error), error.causes) from error
            else:
                return
            await trio.sleep(pause_s)

    async def _send_parcels(self, peer: PeerID, parcels: Sequence[Parcel]) -> list[bool]:
        await self._private.check(peer)
        return await send_parcels(self._client, peer, parcels)


def _spare_wait_s(holders: Sequence[Recipient], asked: Iterable[Recipient]) -> float:
    """Return how long to wait for the ``holders`` that take blocks, and for the answers of ``asked``."""
    ends = [h.active_at + h.patience_s for h in holders if h.active_at is not None]
    ends += [h.offered_at + h.patience_s for h in asked if h.offered_at is not None]
    return max(ends, default=-math.inf) - trio.current_time()
