"""Brings one upload to its holders, and waits until they report it as stored.

Blocks travel over the cluster's connections (``IPFSConnector.BlockStream``), so the IPFS daemons need
not reach each other. Only large content is left to a connected daemon, which fetches it faster. A holder
that does not report the pin gets the blocks again, because its garbage collection may have removed them.
A holder with a store of its own may take no blocks, and fetches the content after the commit.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Iterable, Sequence
from contextlib import aclosing, nullcontext, suppress
from dataclasses import dataclass
from itertools import groupby
from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

import trio

from keys.peer_id import PeerID
from node import limits
from node.content.copies import distinct, is_copy, needed_everywhere
from node.content.pin_survey import CALL_FAILED, reason_of
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.blocks import hash_of
from node.ipfs.repo_info import decode_repo_stat, encode_block
from node.ipfs.store import TAKES_NO_BLOCKS
from node.rpc.client import CallNotSent, CallOutcomeUnknown, RemoteError, RpcClient
from node.rpc.methods import (
    BLOCK_STREAM,
    REPO_STAT,
)
from node.rpc.wire import EMPTY_STRUCT
from node.tracker.interface import QUEUED, PinInfo, TrackerStatus
from pinstate.pin import Pin

if TYPE_CHECKING:
    from node.content.cluster_pins import ClusterPins
    from node.ipfs.daemon import IPFSDaemon
    from node.peers.directory import Directory

BATCH_BYTES: Final = 2 * 1024 * 1024
BATCH_BLOCKS: Final = 64
"""A batch of blocks ends when it reaches one of these sizes. A holder acknowledges each batch, and only
one for each holder is in memory. Content that does not fill a batch is small."""
BLOCK_S: Final = 60.0
"""For a holder to accept one block, and to respond after the last one of a batch."""
SPARE_HOLDER_S: Final = 5.0
"""The same for a holder that has not taken a batch yet, when enough others have the content."""
FAILED_SPARE_HOLDER_S: Final = 0.25
"""The same if that holder has not responded, and was last known to have no working IPFS daemon."""
REPORT_WAITS_S: Final = (2.0, 4.0, 8.0, 16.0, 32.0)
"""For a holder to report the pin. Between two waits it gets the blocks again. Each wait is longer by
the time that the content took to arrive, because the holder reads all blocks to pin them."""
STUCK_PIN_S: Final = 240.0
"""For a holder to give up a pin that waits for blocks, which is twice Go's usual ``pin_timeout``.
Such a pin does not notice blocks that arrive under another CID version, and Go cannot restart it."""
MAX_FETCH_S: Final = 120.0
"""How long a holder's growing repository counts as a sign that the holder fetches the content."""
_HASH: Final = attrgetter("hash")
_FIRST_RETRY_S: Final = 0.1
"""After a stream to a working holder broke. A peer resets streams while it serves too many."""
_PROBE_PAUSES_S: Final = (0.0, 0.05, 0.15)
"""Before each attempt to reach a member. One broken connection does not show that it is down."""
_HEAD_START_S: Final = 0.05
"""For the holders that are enough to report small content, before the others are asked, too."""
_MIN_POLL_S: Final = 0.005
_POLL_GROWTH: Final = 1.2
"""The pause between two requests for a status grows by this factor."""


class BlockSource(Protocol):
    """Supplies the blocks to deliver for a root CID. ``IPFSDaemon`` supplies the root's DAG."""

    def blocks(self, root: bytes, /) -> AsyncGenerator[tuple[bytes, bytes]]:
        """Yield the CID and data of each block, or raise ``IPFSError``."""

    async def check_complete(self, root: bytes, /) -> int:
        """Return the number of blocks, or raise ``IPFSError`` if one is missing."""


class TooFewCopies(Exception):
    """Too few holders have the content. The message gives the reason of each one that failed."""

    def __init__(self, message: str, failed: Collection[bytes]) -> None:
        self.failed = frozenset(failed)
        """The multihashes of these holders."""
        super().__init__(message)


class MissingBlocks(IPFSError):
    """This peer's IPFS daemon cannot read the whole content."""

    def __init__(self, reason: IPFSError) -> None:
        self.reason = reason
        super().__init__(
            f"blocks of the upload are missing, perhaps after a garbage collection; repeat it: {reason}"
        )


class _GaveUp(Exception):
    """A holder does not get the content; the message says why."""


class _NoDaemon(_GaveUp):
    """A holder is down, or has no working IPFS daemon."""


class _TakesNoBlocks(_GaveUp):
    """A holder can get the content only by a pin."""


class _Block(NamedTuple):
    hash: tuple[int, int]
    encoded: bytes


@dataclass(slots=True)
class _Holder:
    peer: PeerID
    patience_s: float
    """How long to wait for its progress if it is not needed."""
    has_blocks: bool = False
    may_fetch: bool = False
    can_wait: bool = True
    """False if it lacks ``PinTracker.Settled``, as a Go member does."""
    transfer_s: float = 0.0
    active_at: float | None = None
    """The time of the last progress, while blocks are sent to it."""
    reported: PinInfo | None = None

    def reports(self, status: TrackerStatus) -> bool:
        return self.reported is not None and bool(self.reported.status & status)


class Delivery:
    """The way of the content below one CID from this peer's IPFS daemon to its holders.

    ``needed`` is a replication factor: a number of holders, or -1 for everywhere.
    """

    def __init__(
        self,
        cid: bytes,
        own: PeerID,
        pins: ClusterPins,
        ipfs: IPFSDaemon,
        client: RpcClient,
        directory: Directory,
        source: BlockSource,
    ) -> None:
        self._source = source
        self._cid = cid
        self._own = own
        self._pins = pins
        self._ipfs = ipfs
        self._client = client
        self._directory = directory
        self._holders: dict[PeerID, _Holder] = {}
        self._small: list[_Block] | None = None
        """All blocks, if the content is small enough to keep in memory. Otherwise None."""

    @property
    def is_small(self) -> bool:
        """Whether :meth:`read` has put all blocks into memory."""
        return self._small is not None

    async def read(self) -> int:
        """Return the number of blocks, or raise ``MissingBlocks`` if this peer lacks one. Call this first.

        Even with ``offline``, a pin of Kubo searches for missing blocks until it is cancelled.
        """
        try:
            async with aclosing(self._batches()) as batches:
                first = await anext(batches)
            if _is_full(first):
                return await self._source.check_complete(self._cid)
        except IPFSUnavailable:
            raise
        except IPFSError as error:
            raise MissingBlocks(error) from error
        self._small = first
        return len(first)

    async def send(self, peers: Sequence[PeerID], needed: int, *, is_pinned: bool) -> None:
        """Put the blocks on ``peers``. If a pin follows, it is enough that a peer can fetch them.

        Raises:
            TooFewCopies: fewer than ``needed`` peers got them.

        """
        connected: set[str] = set()
        if is_pinned and not self.is_small:
            with suppress(IPFSError):  # The daemon may run with --offline.
                connected = set(map(str, await self._ipfs.swarm_peers()))

        async def offer(holder: _Holder) -> None:
            if holder.peer == self._own:
                return
            if self._directory.latest(holder.peer).ipfs.id in connected:
                holder.may_fetch = True
                await self._probe(holder)
            elif not holder.has_blocks:
                with suppress(_TakesNoBlocks) if is_pinned else nullcontext():
                    await self._send_blocks(holder)

        await self._gather(peers, needed, offer)

    async def confirm(self, pin: Pin, peers: Sequence[PeerID], needed: int) -> None:
        """Wait until ``needed`` of ``peers`` report ``pin``, which is in this peer's pinset, as stored.

        Raises:
            TooFewCopies: they did not, or the pin was removed or got other holders.

        """
        holders = [self._holder(peer) for peer in peers]
        holders.sort(key=lambda h: (h.peer != self._own, not h.has_blocks, h.transfer_s))
        spare = holders[needed if needed > 0 else limits.EVERYWHERE_COPIES :]

        async def wait(holder: _Holder) -> None:
            if holder.has_blocks and holder in spare:
                await trio.sleep(_HEAD_START_S)
            await self._wait_until_stored(pin, holder)

        await self._gather(peers, needed, wait)

    # -- all holders

    async def _gather(
        self, peers: Sequence[PeerID], needed: int, work: Callable[[_Holder], Awaitable[None]]
    ) -> None:
        """Run ``work`` for each peer, until enough have succeeded and no other one takes blocks."""
        holders = [self._holder(peer) for peer in peers]
        done: list[PeerID] = []
        failed: dict[PeerID, Exception] = {}
        ended = trio.Semaphore(0)

        async def run(holder: _Holder) -> None:
            try:
                await work(holder)
                if self._daemons([*done, holder.peer]) > self._daemons(done):
                    done.append(holder.peer)
                else:
                    failed[holder.peer] = _GaveUp("it shares the IPFS daemon of another holder")
            except* (_GaveUp, *CALL_FAILED) as errors:
                failed[holder.peer] = _first_of(errors)
            ended.release()

        def copies() -> int:
            working = self._daemons(p for p in peers if not isinstance(failed.get(p), _NoDaemon))
            return needed_everywhere(working) if needed < 0 else max(1, needed)

        async with trio.open_nursery() as nursery:
            for holder in holders:
                nursery.start_soon(run, holder)
            while len(done) < copies() and len(done) + len(failed) < len(peers):
                await ended.acquire()
            while (wait_s := _spare_wait_s(holders)) > 0:
                with trio.move_on_after(wait_s):
                    await ended.acquire()
            nursery.cancel_scope.cancel()
        if len(done) < copies():
            reasons = [f"{self._directory.name_of(p)}: {failed[p]}" for p in sorted(failed)]
            raise TooFewCopies(
                "; ".join([f"{len(done)} of {copies()} needed holders got the content", *reasons]),
                [peer.multihash for peer in failed],
            )

    def _daemons(self, peers: Iterable[PeerID]) -> int:
        """Count the IPFS daemons of the holders ``peers``."""
        return len(distinct(peers, self._ipfs_id_of))

    def _ipfs_id_of(self, peer: PeerID) -> str:
        info = self._holders[peer].reported
        return (info and info.ipfs_id) or self._directory.latest(peer).ipfs.id

    def _holder(self, peer: PeerID) -> _Holder:
        known = self._directory.latest(peer)
        patience_s = FAILED_SPARE_HOLDER_S if known.error or known.ipfs.error else SPARE_HOLDER_S
        return self._holders.setdefault(peer, _Holder(peer, patience_s))

    # -- the report of one holder

    async def _wait_until_stored(self, pin: Pin, holder: _Holder) -> None:
        pause_s = _MIN_POLL_S
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._supply, holder)
            while not await self._is_stored(pin, holder):
                await trio.sleep(pause_s)
                pause_s = min(_POLL_GROWTH * pause_s, limits.MAX_STATUS_PAUSE_S)
            nursery.cancel_scope.cancel()

    async def _is_stored(self, pin: Pin, holder: _Holder) -> bool:
        info = holder.reported = await self._report_of(holder)
        current = self._pins.find(pin.cid)
        if current is None or (current.allocations, current.mode) != (pin.allocations, pin.mode):
            raise _GaveUp("the pin was changed meanwhile")
        return info is not None and is_copy(info, pin, current)

    async def _report_of(self, holder: _Holder) -> PinInfo | None:
        ask = self._pins.trackers.settled if holder.can_wait else self._pins.trackers.status
        try:
            return await ask(holder.peer, self._cid)
        except CALL_FAILED as error:
            holder.can_wait &= not isinstance(error, RemoteError)
            return None

    async def _supply(self, holder: _Holder) -> None:
        """Help ``holder`` to store the pin until cancelled, or raise ``_GaveUp``."""
        if holder.peer != self._own and not holder.has_blocks:
            if holder.may_fetch:
                await self._wait_for_fetch(holder)
            await self._retry(holder)
        await self._wait_and_retry(holder)
        if holder.reports(TrackerStatus.PINNING):
            with trio.move_on_after(STUCK_PIN_S):
                while holder.reports(TrackerStatus.PINNING):  # noqa: ASYNC110 - the status is polled
                    await trio.sleep(limits.MAX_STATUS_PAUSE_S)
            await self._wait_and_retry(holder)
        if (info := holder.reported) is None:
            raise _GaveUp("it does not report the status of the pin")
        raise _GaveUp(info.error or f"its status is still {str(info.status.name).lower()}")

    async def _wait_and_retry(self, holder: _Holder) -> None:
        for attempt, wait_s in enumerate(REPORT_WAITS_S):
            if attempt:
                await self._retry(holder)
            await trio.sleep(wait_s + holder.transfer_s)

    async def _retry(self, holder: _Holder) -> None:
        if holder.peer != self._own:
            await self._probe(holder)
            if not (holder.has_blocks and holder.reports(QUEUED)):
                with suppress(_TakesNoBlocks):
                    await self._send_blocks(holder)
        with suppress(*CALL_FAILED):
            await self._pins.trackers.recover(holder.peer, self._cid)

    async def _wait_for_fetch(self, holder: _Holder) -> None:
        """Wait while the repository of ``holder`` grows. A status does not tell a pin's progress."""
        before_bytes = -1
        with trio.move_on_after(MAX_FETCH_S):
            while (size_bytes := await self._probe(holder)) > before_bytes:
                before_bytes = size_bytes
                await trio.sleep(REPORT_WAITS_S[0])

    async def _probe(self, holder: _Holder) -> int:
        """Return the bytes in the repository of ``holder``, or raise ``_NoDaemon``."""
        reason = f"it did not respond within {limits.STATUS_S:g} s"
        with trio.move_on_after(limits.STATUS_S):
            for pause_s in _PROBE_PAUSES_S:
                await trio.sleep(pause_s)
                try:
                    reply = await self._client.call(
                        holder.peer, REPO_STAT, EMPTY_STRUCT, timeout_s=limits.STATUS_S
                    )
                    holder.patience_s = max(holder.patience_s, SPARE_HOLDER_S)
                    return decode_repo_stat(reply).size_bytes
                except CALL_FAILED as error:
                    reason = reason_of(error)
                    if isinstance(error, RemoteError):
                        break
        raise _NoDaemon(reason)

    # -- the blocks for one holder

    async def _send_blocks(self, holder: _Holder) -> None:
        began = holder.active_at = trio.current_time()
        try:
            if holder.patience_s < SPARE_HOLDER_S:
                await self._probe(holder)
            async with aclosing(self._batches()) as batches:
                async for batch in batches:
                    # A Go holder uses the hash function of a stream's first block for all of its blocks.
                    for _, alike in groupby(sorted(batch, key=_HASH), key=_HASH):
                        await self._send_batch(holder, [block.encoded for block in alike])
                        holder.patience_s = BLOCK_S
        finally:
            holder.active_at = None
        holder.has_blocks = True
        holder.transfer_s = max(holder.transfer_s, trio.current_time() - began)

    async def _send_batch(self, holder: _Holder, batch: list[bytes]) -> None:
        async def arguments() -> AsyncGenerator[bytes]:
            for block in batch:
                yield block
                holder.active_at = trio.current_time()

        give_up_at = trio.current_time() + BLOCK_S
        pause_s = _FIRST_RETRY_S
        while True:
            try:
                async with self._client.stream(
                    holder.peer, BLOCK_STREAM, arguments(), timeout_s=BLOCK_S
                ) as replies:
                    await anext(replies, None)
                    return
            except (CallNotSent, CallOutcomeUnknown, RemoteError) as error:
                await self._probe(holder)
                if TAKES_NO_BLOCKS in str(error):
                    raise _TakesNoBlocks(TAKES_NO_BLOCKS) from error
                if isinstance(error, RemoteError) or trio.current_time() >= give_up_at:
                    raise _GaveUp(reason_of(error)) from error
            await trio.sleep(pause_s)
            pause_s = min(2 * pause_s, limits.MAX_STATUS_PAUSE_S)

    async def _batches(self) -> AsyncGenerator[list[_Block]]:
        batch = self._small or []
        if not batch:
            async with aclosing(self._source.blocks(self._cid)) as blocks:
                async for cid, data in blocks:
                    batch.append(_Block(hash_of(cid), encode_block(cid, data)))
                    if _is_full(batch):
                        yield batch
                        batch = []
        if batch:
            yield batch


def _is_full(batch: Sequence[_Block]) -> bool:
    return len(batch) >= BATCH_BLOCKS or sum(len(b.encoded) for b in batch) >= BATCH_BYTES


def _first_of(error: Exception) -> Exception:
    return _first_of(error.exceptions[0]) if isinstance(error, ExceptionGroup) else error


def _spare_wait_s(holders: Sequence[_Holder]) -> float:
    """Return how long to wait for the next progress of the holders that are taking blocks."""
    now = trio.current_time()
    waits_s = (h.active_at + h.patience_s - now for h in holders if h.active_at is not None)
    return max(waits_s, default=0.0)
