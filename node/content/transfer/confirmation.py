"""Waits until the holders of an upload report its pin as stored.

A holder that does not report the pin gets the blocks again, because its garbage collection may have removed
them, or Bitswap may have stopped before the last ones.

A holder that had the pin before the upload counts only after a verification, which heals it from this peer.
"""

import math
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

import trio

from keys.peer_id import PeerID
from node import limits
from node.blocks.admission import PASSING
from node.content.cluster_pins import ClusterPins
from node.content.members.member_trackers import MemberTrackers
from node.content.members.status_service import Settled
from node.content.placement.copy_rules import is_copy, is_verified
from node.content.transfer.delivery import Delivery, GaveUp, Recipient, TooFewCopies
from node.errors import Cause
from node.rpc.errors import CALL_FAILED, reason_of
from node.rpc.methods import PIN_TRACKER_STATUSES
from node.tracker.interface import QUEUED, PinInfo, TrackerStatus
from node.tracker.verification import Finding, Verification
from node.work.backoff import Backoff
from node.work.call_groups import CallGroups
from pinstate.pin import Pin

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
_HEAD_START_S: Final = 0.05
"""An upload first polls only as many holders as it needs. After this delay, it also polls the other
holders that have its blocks. A small upload is usually confirmed by then, which saves those calls."""
_SHARED_POLLS_S: Final = 2.0
"""An upload polls its holders alone after this time, because a shared poll waits for its slowest pin."""
_POLL_PAUSES: Final = Backoff(0.005, limits.MAX_STATUS_PAUSE_S, growth=1.2)
_COLLECTION_PAUSES: Final = Backoff(1.0, 8.0)


async def send_after_collection(send: Callable[[], Awaitable[None]], wait_s: float) -> None:
    """Call ``send``. Repeat it for up to ``wait_s`` while a holder collects, or has promised its room."""
    give_up_at = math.inf
    for pause_s in _COLLECTION_PAUSES:
        try:
            await send()
        except (GaveUp, TooFewCopies) as error:
            give_up_at = min(give_up_at, trio.current_time() + wait_s)
            if not error.causes & PASSING or trio.current_time() >= give_up_at:
                raise
        else:
            return
        await trio.sleep(pause_s)


@dataclass(slots=True)
class _Holder:
    peer: PeerID
    recipient: Recipient
    shares_polls_until: float = 0.0
    reported: PinInfo | None = None
    verification: Verification | None = None
    """The latest answer, if it was asked to verify."""

    @property
    def is_verified(self) -> bool:
        return self.verification is not None and is_verified(self.verification)

    @property
    def is_verifying(self) -> bool:
        return self.verification is not None and self.verification.finding is Finding.PENDING

    def reports(self, status: TrackerStatus) -> bool:
        return self.reported is not None and bool(self.reported.status & status)


@dataclass(eq=False, repr=False)
class Confirmation:
    """The evidence that the holders have the content of one ``Delivery``."""

    _delivery: Delivery
    _own: PeerID
    _pins: ClusterPins
    _trackers: MemberTrackers
    _groups: CallGroups
    _collection_s: float
    """How long to wait for a holder that collects its garbage."""

    def __post_init__(self) -> None:
        self._cid = self._delivery.content.cid
        self._began = trio.current_time()
        self._holders: dict[PeerID, _Holder] = {}

    async def confirm(self, pin: Pin, peers: Sequence[PeerID], needed: int) -> list[PeerID]:
        """Wait until ``needed`` of ``peers`` report ``pin`` as stored, and return those that did.

        ``pin`` is in this peer's pinset.

        Raises:
            TooFewCopies: they did not, or the pin was removed or got other holders.

        """
        holders = [self._delivery.recipient(peer) for peer in peers]
        holders.sort(key=lambda h: (h.peer != self._own, not h.has_blocks, h.transfer_s))
        spare = holders[needed if needed > 0 else limits.EVERYWHERE_COPIES :]

        async def wait(recipient: Recipient) -> None:
            if recipient.has_blocks and recipient in spare:
                await trio.sleep(_HEAD_START_S)
            await self._wait_until_stored(pin, recipient)

        return await self._delivery.gather(peers, needed, wait)

    async def verify(self, peers: Iterable[PeerID]) -> bool:
        """Have ``peers`` verify and heal their copies, and tell whether all found them whole."""
        holders = [self._holder(peer) for peer in peers]
        asked = {holder.peer: [self._cid] for holder in holders if not holder.is_verified}
        with trio.move_on_at(self._began + MAX_VERIFY_S):
            async for found in self._trackers.verifications(asked, self._began):
                for (peer, _), verification in found.items():
                    self._holders[peer].verification = verification
        return all(h.verification and h.verification.finding.is_whole for h in holders)

    def _holder(self, peer: PeerID) -> _Holder:
        return self._holders.setdefault(peer, _Holder(peer, self._delivery.recipient(peer)))

    # -- the report of one holder

    async def _wait_until_stored(self, pin: Pin, recipient: Recipient) -> None:
        holder = self._holder(recipient.peer)
        holder.shares_polls_until = trio.current_time() + _SHARED_POLLS_S
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._supply, holder)
            for pause_s in _POLL_PAUSES:
                if await self._is_stored(pin, holder):
                    break
                await trio.sleep(pause_s)
            nursery.cancel_scope.cancel()

    async def _is_stored(self, pin: Pin, holder: _Holder) -> bool:
        report = await self._report_of(holder)
        holder.reported = report.info if report else None
        holder.recipient.ipfs_id = report.info.ipfs_id if report else ""
        current = self._pins.find(pin.cid)
        if current is None or (current.allocations, current.mode) != (pin.allocations, pin.mode):
            raise GaveUp("the pin was changed meanwhile")
        if report is None:
            return False
        is_listed = is_copy(report.info, pin, current)
        is_read = holder.peer == self._own and self._delivery.content.is_verified
        if is_listed and (holder.is_verified or is_read or not report.must_verify):
            return True
        is_first = holder.verification is None
        if is_listed or holder.is_verifying or report.info.has_cause(Cause.DAMAGED):
            await self._verify(holder)
        # After a verification, the status must be read again, unless the holder cannot verify at all.
        found = holder.verification if is_first else None
        return is_listed and found is not None and found.finding is Finding.UNSUPPORTED

    async def _report_of(self, holder: _Holder) -> Settled | None:
        ask = partial(self._trackers.new_pins, holder.peer)
        try:
            found = None
            is_early = trio.current_time() < holder.shares_polls_until
            if is_early and self._delivery.shares_calls(holder.peer):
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

    # -- help for one holder

    async def _supply(self, holder: _Holder) -> None:
        """Help ``holder`` to store the pin until cancelled, or raise ``GaveUp``."""
        if holder.peer != self._own and not holder.recipient.has_blocks:
            if holder.recipient.may_fetch:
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
            raise GaveUp("it does not report the status of the pin")
        if holder.verification and not (info.error or holder.is_verified):
            reason = holder.verification.reason or "it took too long"
            raise GaveUp(f"it did not verify the copy that it had: {reason}")
        raise GaveUp(info.error or f"its status is still {str(info.status.name).lower()}")

    async def _wait_and_retry(self, holder: _Holder) -> None:
        for attempt, wait_s in enumerate(REPORT_WAITS_S):
            if attempt:
                await self._retry(holder, is_last=attempt == len(REPORT_WAITS_S) - 1)
            await trio.sleep(wait_s + holder.recipient.transfer_s)
            with trio.move_on_at(self._began + MAX_VERIFY_S):
                while holder.is_verifying:  # noqa: ASYNC110 - the holder is polled
                    await trio.sleep(REPORT_WAITS_S[0])

    async def _retry(self, holder: _Holder, *, is_last: bool = False) -> None:
        if holder.peer != self._own:
            await self._delivery.probe(holder.recipient)
            # A queued pin may wait for a collection. The holder then takes blocks only after its end.
            if is_last or not (holder.recipient.has_blocks and holder.reports(QUEUED)):
                send = partial(self._delivery.send_again, holder.recipient)
                await send_after_collection(send, self._collection_s)
        with suppress(*CALL_FAILED):
            await self._trackers.recover(holder.peer, self._cid)

    async def _wait_for_fetch(self, holder: _Holder) -> None:
        """Wait while the repository of ``holder`` grows. A status does not tell a pin's progress."""
        before_bytes = -1
        with trio.move_on_after(MAX_FETCH_S):
            while (size_bytes := await self._delivery.probe(holder.recipient)) > before_bytes:
                before_bytes = size_bytes
                await trio.sleep(REPORT_WAITS_S[0])
