"""Brings one upload to its holders, and waits until they report it as stored.

Blocks travel over the cluster's connections (``IPFSConnector.BlockStream``), so the IPFS daemons need
not reach each other. Only content with many large blocks is left to a connected daemon, which fetches it
faster. Bitswap is slower for small blocks, and sometimes stops before the last ones. A holder that does not
report the pin gets the blocks again, because its garbage collection may have removed them.
A holder with a store of its own may take no blocks, and fetches the content after the commit.

A holder that had the pin before the upload counts only after a verification, which heals it from this peer.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from contextlib import aclosing, nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from itertools import groupby
from operator import attrgetter
from typing import TYPE_CHECKING, Final

import trio

from keys.peer_id import PeerID
from node import limits
from node.blocks.fan_out import Batches, FanOut
from node.blocks.sending import BLOCK_S, Parcel, send_parcels
from node.blocks.upload_content import AlteredBlock, Block, UploadContent
from node.content.members.member_trackers import MemberTrackers
from node.content.members.status_service import Settled
from node.content.placement.copy_rules import distinct, is_copy, is_verified, needed_everywhere
from node.errors import IPFSError
from node.ipfs.store import TAKES_NO_BLOCKS
from node.rpc.client import RpcClient
from node.rpc.errors import CALL_FAILED, RemoteError, RpcError, reason_of
from node.rpc.methods import BLOCK_STREAM, PIN_TRACKER_STATUSES
from node.tracker.interface import QUEUED, PinInfo, TrackerStatus
from node.tracker.verification import DAMAGED, Finding, Verification
from node.work.call_groups import CallGroups
from pinstate.pin import Pin
from raft_over_libp2p.raft.single_error import single_error

if TYPE_CHECKING:
    from node.content.cluster_pins import ClusterPins
    from node.ipfs.daemon import IPFSDaemon
    from node.peers.directory import Directory

SPARE_HOLDER_S: Final = 5.0
"""The timeout of a holder's first batch when enough other holders have the content."""
FAILED_SPARE_HOLDER_S: Final = 0.25
"""How long to wait for a spare holder's first response if it or its IPFS daemon was last seen down."""
REPORT_WAITS_S: Final = (2.0, 4.0, 8.0, 16.0, 32.0)
"""For a holder to report the pin. Between two waits it gets the blocks again. Each wait is longer by
the time that the content took to arrive, because the holder reads all blocks to pin them."""
STUCK_PIN_S: Final = 240.0
"""For a holder to give up a pin that waits for blocks, which is twice Go's usual ``pin_timeout``.
Such a pin does not notice blocks that arrive under another CID version, and Go cannot restart it."""
MAX_FETCH_S: Final = 120.0
"""How long a holder's growing repository counts as a sign that the holder fetches the content."""
MAX_VERIFY_S: Final = 4 * 3600.0
"""From the start of a delivery, for a holder to verify and heal a copy that it had before."""
_HASH: Final = attrgetter("hash")
_FIRST_RETRY_S: Final = 0.1
"""After a stream to a working holder broke. A peer resets streams while it serves too many."""
_PROBE_PAUSES_S: Final = (0.0, 0.05, 0.15)
"""Before each attempt to reach a member. One broken connection does not show that it is down."""
_HEAD_START_S: Final = 0.05
"""The spare holders of small content are polled only after this time."""
_SHARED_POLLS_S: Final = 2.0
"""An upload polls its holders alone after this time, because a shared poll waits for its slowest pin."""
_MIN_POLL_S: Final = 0.005
_POLL_GROWTH: Final = 1.2
"""The pause between two requests for a status grows by this factor."""


class TooFewCopies(Exception):
    """Too few holders have the content. The message gives the reason of each one that failed."""

    def __init__(self, message: str, failed: Collection[bytes]) -> None:
        self.failed = frozenset(failed)
        """The multihashes of these holders."""
        super().__init__(message)


class _GaveUp(Exception):
    """A holder does not get the content; the message says why."""


class _NoDaemon(_GaveUp):
    """A holder is down, or has no working IPFS daemon."""


class _TakesNoBlocks(_GaveUp):
    """A holder can get the content only by a pin."""


@dataclass(slots=True)
class _Holder:
    peer: PeerID
    patience_s: float
    """How long to wait for its progress if it is not needed."""
    has_blocks: bool = False
    may_fetch: bool = False
    shares_polls_until: float = 0.0
    transfer_s: float = 0.0
    active_at: float | None = None
    """The time of the last progress, while blocks are sent to it."""
    reported: PinInfo | None = None
    verification: Verification | None = None
    """The latest answer, if it was asked to verify."""

    @property
    def seems_down(self) -> bool:
        return self.patience_s < SPARE_HOLDER_S

    @property
    def is_verified(self) -> bool:
        return self.verification is not None and is_verified(self.verification)

    @property
    def is_verifying(self) -> bool:
        return self.verification is not None and self.verification.finding is Finding.PENDING

    def reports(self, status: TrackerStatus) -> bool:
        return self.reported is not None and bool(self.reported.status & status)


class Delivery:
    """The way of the content below one CID from this peer's IPFS daemon to its holders.

    ``needed`` is a replication factor: a number of holders, or -1 for everywhere.
    """

    def __init__(
        self,
        content: UploadContent,
        own: PeerID,
        pins: ClusterPins,
        trackers: MemberTrackers,
        ipfs: IPFSDaemon,
        client: RpcClient,
        directory: Directory,
        groups: CallGroups | None = None,
    ) -> None:
        """With ``groups``, tiny content shares its calls with that of other deliveries."""
        self.content = content
        self._groups = groups or CallGroups(CALL_FAILED)
        self._cid = content.cid
        self._began = trio.current_time()
        self._own = own
        self._pins = pins
        self._trackers = trackers
        self._ipfs = ipfs
        self._client = client
        self._directory = directory
        self._holders: dict[PeerID, _Holder] = {}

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
        takers = [self._holder(p) for p in peers if p != self._own and p not in fetching]
        sharing = [h.peer for h in takers if not (h.has_blocks or h.seems_down)]
        read = FanOut(self.content.batches, () if self.content.small else sharing)

        async def offer(holder: _Holder) -> None:
            if holder.peer == self._own:
                return
            if holder.peer in fetching:
                holder.may_fetch = True
                await self._probe(holder)
            elif not holder.has_blocks:
                with suppress(_TakesNoBlocks) if is_pinned else nullcontext():
                    await self._send_blocks(holder, read.batches(holder.peer))

        try:
            with single_error():
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(read.run)
                    await self._gather(peers, needed, offer)
                    nursery.cancel_scope.cancel()
        except TooFewCopies:
            if not self.content.altered:
                raise
        if self.content.altered:  # No holder is to blame, and this peer must not replace one.
            raise AlteredBlock(self.content.altered)

    async def confirm(self, pin: Pin, peers: Sequence[PeerID], needed: int) -> list[PeerID]:
        """Wait until ``needed`` of ``peers`` report ``pin`` as stored, and return those that did.

        ``pin`` is in this peer's pinset.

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

        return await self._gather(peers, needed, wait)

    async def verify(self, peers: Iterable[PeerID]) -> bool:
        """Have ``peers`` verify and heal their copies, and tell whether all found them whole."""
        holders = [self._holder(peer) for peer in peers]
        asked = {holder.peer: [self._cid] for holder in holders if not holder.is_verified}
        with trio.move_on_at(self._began + MAX_VERIFY_S):
            async for found in self._trackers.verifications(asked, self._began):
                for (peer, _), verification in found.items():
                    self._holders[peer].verification = verification
        return all(h.verification and h.verification.finding.is_whole for h in holders)

    # -- all holders

    async def _gather(
        self, peers: Sequence[PeerID], needed: int, work: Callable[[_Holder], Awaitable[None]]
    ) -> list[PeerID]:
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
        return done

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

    def _shares(self, holder: _Holder) -> bool:
        """Tell whether calls to ``holder`` may be shared. A member without batches gets single ones."""
        lacks_batches = self._client.missing.has(holder.peer, PIN_TRACKER_STATUSES)
        return self.content.is_tiny and not lacks_batches

    # -- the report of one holder

    async def _wait_until_stored(self, pin: Pin, holder: _Holder) -> None:
        pause_s, holder.shares_polls_until = _MIN_POLL_S, trio.current_time() + _SHARED_POLLS_S
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._supply, holder)
            while not await self._is_stored(pin, holder):
                await trio.sleep(pause_s)
                pause_s = min(_POLL_GROWTH * pause_s, limits.MAX_STATUS_PAUSE_S)
            nursery.cancel_scope.cancel()

    async def _is_stored(self, pin: Pin, holder: _Holder) -> bool:
        report = await self._report_of(holder)
        holder.reported = report.info if report else None
        current = self._pins.find(pin.cid)
        if current is None or (current.allocations, current.mode) != (pin.allocations, pin.mode):
            raise _GaveUp("the pin was changed meanwhile")
        if report is None:
            return False
        is_listed = is_copy(report.info, pin, current)
        is_read = holder.peer == self._own and self.content.is_verified
        if is_listed and (holder.is_verified or is_read or not report.must_verify):
            return True
        is_first = holder.verification is None
        if is_listed or holder.is_verifying or report.info.error.startswith(DAMAGED):
            await self._verify(holder)
        # A new report must follow a verification. That is needless if the holder refuses it at once.
        found = holder.verification if is_first else None
        return is_listed and found is not None and found.finding is Finding.UNSUPPORTED

    async def _report_of(self, holder: _Holder) -> Settled | None:
        ask = partial(self._trackers.new_pins, holder.peer)
        try:
            found = None
            if self._shares(holder) and trio.current_time() < holder.shares_polls_until:
                found = await self._groups.join((PIN_TRACKER_STATUSES, holder.peer), ask, self._cid)
            return found or (await ask([self._cid]))[0]
        except CALL_FAILED:
            return None

    async def _verify(self, holder: _Holder) -> None:
        try:
            found = await self._trackers.verify(holder.peer, {self._cid: self._began})
            holder.verification = found[self._cid]
        except CALL_FAILED as error:
            holder.verification = Verification(Finding.NOT_CHECKED, reason_of(error))

    async def _supply(self, holder: _Holder) -> None:
        """Help ``holder`` to store the pin until cancelled, or raise ``_GaveUp``."""
        if holder.peer != self._own and not holder.has_blocks:
            if holder.may_fetch:
                await self._wait_for_fetch(holder)
            if not holder.is_verifying:
                await self._retry(holder)
        await self._wait_and_retry(holder)
        if holder.reports(TrackerStatus.PINNING):
            with trio.move_on_after(STUCK_PIN_S):
                while holder.reports(TrackerStatus.PINNING):  # noqa: ASYNC110 - the status is polled
                    await trio.sleep(limits.MAX_STATUS_PAUSE_S)
            await self._wait_and_retry(holder)
        if (info := holder.reported) is None:
            raise _GaveUp("it does not report the status of the pin")
        if holder.verification and not (info.error or holder.is_verified):
            reason = holder.verification.reason or "it took too long"
            raise _GaveUp(f"it did not verify the copy that it had: {reason}")
        raise _GaveUp(info.error or f"its status is still {str(info.status.name).lower()}")

    async def _wait_and_retry(self, holder: _Holder) -> None:
        for attempt, wait_s in enumerate(REPORT_WAITS_S):
            if attempt:
                await self._retry(holder)
            await trio.sleep(wait_s + holder.transfer_s)
            with trio.move_on_at(self._began + MAX_VERIFY_S):
                while holder.is_verifying:  # noqa: ASYNC110 - the holder is polled
                    await trio.sleep(REPORT_WAITS_S[0])

    async def _retry(self, holder: _Holder) -> None:
        if holder.peer != self._own:
            await self._probe(holder)
            if not (holder.has_blocks and holder.reports(QUEUED)):
                with suppress(_TakesNoBlocks):
                    await self._send_blocks(holder, self.content.batches())
        with suppress(*CALL_FAILED):
            await self._trackers.recover(holder.peer, self._cid)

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
                    stat = await self._trackers.repo_stat(holder.peer)
                except CALL_FAILED as error:
                    reason = reason_of(error)
                    if isinstance(error, RemoteError):
                        break
                else:
                    holder.patience_s = max(holder.patience_s, SPARE_HOLDER_S)
                    return stat.size_bytes
        raise _NoDaemon(reason)

    # -- the blocks for one holder

    async def _send_blocks(self, holder: _Holder, batches: Batches) -> None:
        began = holder.active_at = trio.current_time()
        try:
            if holder.seems_down:
                await self._probe(holder)
            async with aclosing(batches):
                async for batch in batches:
                    holder.active_at = trio.current_time()
                    # A Go holder uses the hash function of a stream's first block for all of its blocks.
                    for _, alike in groupby(sorted(batch, key=_HASH), key=_HASH):
                        await self._send_batch(holder, list(alike))
                        holder.patience_s = BLOCK_S
        finally:
            holder.active_at = None
        holder.has_blocks = True
        holder.transfer_s = max(holder.transfer_s, trio.current_time() - began)

    async def _send_batch(self, holder: _Holder, batch: list[Block]) -> None:
        def note_progress() -> None:
            # A shared stream goes on after this upload has left it.
            if holder.active_at is not None:
                holder.active_at = trio.current_time()

        parcel = Parcel([block.encoded for block in batch], note_progress)
        # The holder may be a Go peer, so only blocks with the same hash function share a stream.
        kind, size_bytes = (BLOCK_STREAM, holder.peer, batch[0].hash), sum(map(len, parcel.blocks))
        send = partial(send_parcels, self._client, holder.peer)
        give_up_at = trio.current_time() + BLOCK_S
        pause_s = _FIRST_RETRY_S
        while True:
            try:
                if not (
                    self._shares(holder) and await self._groups.join(kind, send, parcel, size_bytes)
                ):
                    await send([parcel])
            except RpcError as error:
                await self._probe(holder)
                if TAKES_NO_BLOCKS in str(error):
                    raise _TakesNoBlocks(TAKES_NO_BLOCKS) from error
                if isinstance(error, RemoteError) or trio.current_time() >= give_up_at:
                    raise _GaveUp(reason_of(error)) from error
            else:
                return
            await trio.sleep(pause_s)
            pause_s = min(2 * pause_s, limits.MAX_STATUS_PAUSE_S)


def _first_of(error: Exception) -> Exception:
    return _first_of(error.exceptions[0]) if isinstance(error, ExceptionGroup) else error


def _spare_wait_s(holders: Sequence[_Holder]) -> float:
    """Return how long to wait for the next progress of the holders that are taking blocks."""
    now = trio.current_time()
    waits_s = (h.active_at + h.patience_s - now for h in holders if h.active_at is not None)
    return max(waits_s, default=0.0)
