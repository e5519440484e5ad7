"""Keeps content that this peer was asked to pin for other members, until they store it.

A user puts blocks on this peer's IPFS daemon without a pin, and then asks this peer to pin them. If the
pin is allocated to others, a garbage collection could delete the blocks before the holders fetch them.
Invariants:

1. Content is pinned here only after its pin is committed, and only if the daemon has all of it. So this
   peer fetches nothing, and a failed write leaves no pin.
2. ``OwnedPins`` records the pin, and ``UnpinEvidence`` removes it like a moved one, also after a restart.
3. A request waits for that pin only while the daemon makes progress, and never fails because of it.
   The work goes on after the request has ended.
4. A pin that this peer holds costs nothing here. The tracker makes it.
5. A stalled shared call ends well before ``PIN_PATIENCE_S``. Each waiting pin then gets its own call.
"""

import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

import trio

from node.blocks.dag_repair import may_have_links
from node.consensus import Consensus
from node.consensus.interface import pinset_of
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.daemon import IPFSDaemon
from node.pinset.holders import is_holder
from node.rpc.asking import call_each
from node.tracker.limits import BATCH_S, USUAL_BATCH_S
from node.tracker.ownership.owned_pins import OwnedPins
from node.work.batches import BatchSize
from node.work.queue import WorkQueue
from node.work.task import TaskFailed
from pinstate.pin import Pin, PinMode, PinType
from raft_over_libp2p.errors import RaftError

logger = logging.getLogger(__name__)

PATIENCE_S: Final = 2.0
"""A request stops waiting when the IPFS daemon has not told for this time whether it has the content."""
PIN_PATIENCE_S: Final = 6.0
"""The same for a daemon that has told that it has the content, and then makes no progress."""
MAX_WAITING_PINS: Final = 16_384
"""Pins that wait for the IPFS daemon, for example while it is down. Further ones are not kept."""
_QUESTION_S: Final = 60.0
"""After this time, a question that the IPFS daemon has not answered is asked again."""
_ASKED_TOGETHER: Final = 256
_PINNED_TOGETHER: Final = 16
"""The maximum number of pins in a shared call, which must end within ``BATCH_S``."""
_SMALL_BLOCKS: Final = 16
"""The pins of a shared call have at most this many blocks on average. Larger content is pinned alone."""
_CONCURRENT_PINS: Final = 16


class _Calls:
    """The running calls of one kind to the IPFS daemon."""

    def __init__(self, patience_s: float) -> None:
        self._patience_s = patience_s
        self._count = 0
        self._progress_at = 0.0

    @property
    def patience_ends_at(self) -> float:
        return (self._progress_at if self._count else trio.current_time()) + self._patience_s

    @contextmanager
    def running(self) -> Iterator[Callable[[int], None]]:
        """Yield a function that takes the number of blocks that the call has handled so far."""
        last = 0

        def progress(blocks: int) -> None:
            nonlocal last
            if blocks != last:
                last, self._progress_at = blocks, trio.current_time()

        if not self._count:
            self._progress_at = trio.current_time()
        self._count += 1
        try:
            yield progress
        finally:
            self._count -= 1
        self._progress_at = trio.current_time()


@dataclass(slots=True)
class _Job:
    """The attempts to keep one CID."""

    pin: Pin
    waits_for: _Calls
    this_attempt: trio.Event | None = None
    """Set for the requests that wait for the running attempt, when that ends."""
    next_attempt: trio.Event | None = None
    """The same for later requests. They need a new question, because blocks may have arrived."""
    is_running: bool = False

    def begin(self, calls: _Calls) -> None:
        """Wait for ``calls``, in the running attempt or else in a new one."""
        self.waits_for = calls
        if not self.is_running:
            self.is_running, self.this_attempt, self.next_attempt = True, self.next_attempt, None


class TemporaryPins:
    """Pins content on this peer's IPFS daemon for the holders."""

    def __init__(self, consensus: Consensus, owned_pins: OwnedPins, ipfs: IPFSDaemon) -> None:
        self._consensus = consensus
        self._owned_pins = owned_pins
        self._ipfs = ipfs
        self._jobs: dict[bytes, _Job] = {}
        self._questions, self._pins = _Calls(PATIENCE_S), _Calls(PIN_PATIENCE_S)
        self._size = BatchSize(_PINNED_TOGETHER, USUAL_BATCH_S)
        self._has_dropped = False
        queue = partial(WorkQueue[bytes], max_keys=MAX_WAITING_PINS)
        self._new = queue("temporary-pin-checks", self._ask, batch_keys=_ASKED_TOGETHER)
        self._present = queue("temporary-pin-batches", self._pin_small, batch_keys=self._size.pins)
        """The jobs whose root block the daemon has. They gather while a shared call runs."""
        self._singles = queue("temporary-pins", self._pin, at_once=_CONCURRENT_PINS)
        self.tasks = (self._new, self._present, self._singles)

    async def keep(self, pin: Pin, deadline: float) -> None:
        """Pin the content of the committed ``pin``, if the IPFS daemon has it. Return by ``deadline``."""
        if not self._is_for_others(pin) or pin.cid in self._owned_pins.holds.running:
            return
        if (job := self._jobs.get(pin.cid) or self._add(pin)) is None:
            return
        job.pin = pin
        if job.next_attempt is None:
            job.next_attempt = trio.Event()
        tried = job.next_attempt
        if not job.is_running:
            self._ask_soon(pin.cid)
        while not tried.is_set():
            until = min(deadline, job.waits_for.patience_ends_at)
            if until <= trio.current_time():
                return
            with trio.move_on_at(until):
                await tried.wait()

    def _is_for_others(self, pin: Pin) -> bool:
        if is_holder(self._consensus.peer_id, pin):
            return False
        return pin.type != PinType.META and self._ipfs.is_configured and not self._ipfs.is_store

    def _add(self, pin: Pin) -> _Job | None:
        self._has_dropped &= bool(self._jobs)
        if len(self._jobs) < MAX_WAITING_PINS:
            return self._jobs.setdefault(pin.cid, _Job(pin, self._questions))
        if not self._has_dropped:
            self._has_dropped = True
            logger.warning(
                "the IPFS daemon is down or slow, so this peer does not keep the content of new "
                "pins for their holders; run no `ipfs repo gc` until the pins are stored"
            )
        return None

    def _ask_soon(self, cid: bytes) -> None:
        """Replace the retry of ``cid`` by a new attempt, because a request waits."""
        self._singles.discard(cid)
        self._new.discard(cid)
        self._new.add(cid)

    async def _ask(self, cids: list[bytes]) -> None:
        """Ask which root blocks the IPFS daemon has, and queue these for their pins."""
        jobs = [self._jobs[cid] for cid in cids]
        for job in jobs:
            job.begin(self._questions)
        try:
            with self._questions.running(), trio.fail_after(_QUESTION_S):
                absent = await self._ipfs.absent_among(cids)
        except (IPFSError, trio.TooSlowError) as error:
            for job in jobs:
                self._end(job, is_done=False)
            raise TaskFailed(str(error) or "the IPFS daemon does not answer") from error
        for job in jobs:
            if job.pin.cid in absent:
                self._end(job, is_done=True)
            else:
                job.waits_for = self._pins
                self._present.add(job.pin.cid)

    async def _pin_small(self, cids: list[bytes]) -> None:
        """Pin small content in a shared call, and queue each other job for a call of its own."""
        jobs = [self._jobs[cid] for cid in cids]
        if not self._owned_pins.histories.has_entered.is_set():
            with self._pins.running():
                await self._owned_pins.histories.has_entered.wait()
        pins = filter(None, map(self._pin_of, jobs))
        stored: set[bytes] = set()
        if len(batch := list(filter(self._owned_pins.may_batch, pins))) > 1:
            with (
                self._size.adapting(len(batch)),
                suppress(IPFSError, RaftError),
                trio.move_on_after(BATCH_S) as shared,
            ):
                small = await self._small_and_whole(batch)
                with self._pins.running():
                    await self._owned_pins.pin_small_for_holders(small, stored.add)
            self._present.batch_keys = self._size.pins
            if shared.cancelled_caught:  # The next shared calls may stall, too.
                jobs = [job for cid, job in self._jobs.items() if cid in self._present]
        for job in jobs:
            self._present.discard(job.pin.cid)
            if job.pin.cid in stored:
                self._end(job, is_done=True)
            else:
                self._singles.add(job.pin.cid)

    def _pin_of(self, job: _Job) -> Pin | None:
        """Return the pin that ``job`` has to keep, if it still has one."""
        pin: Pin | None = job.pin  # This peer may not have applied it yet.
        if job.this_attempt is None:  # Before a retry, the pin may have changed.
            with suppress(RaftError):
                pin = pinset_of(self._consensus).get(job.pin.cid)
        return pin if pin and self._is_for_others(pin) else None

    async def _small_and_whole(self, pins: list[Pin]) -> list[Pin]:
        """Return those of ``pins`` that are small and whole. Usually one call tells."""
        whole = {pin.cid for pin in pins if is_one_block(pin)}

        async def check(roots: Sequence[bytes]) -> None:
            with suppress(IPFSError), self._pins.running():
                if await self._ipfs.are_small_and_whole(roots, _SMALL_BLOCKS * len(roots)):
                    whole.update(roots)

        if len(roots := [pin.cid for pin in pins if pin.cid not in whole]) > 1:
            await check(roots)
        await call_each(check, [[root] for root in roots if root not in whole])
        return [pin for pin in pins if pin.cid in whole]

    async def _pin(self, cids: list[bytes]) -> None:
        job = self._jobs[cids[0]]
        job.begin(self._pins)
        try:
            if pin := self._pin_of(job):
                with self._pins.running() as progress:
                    await self._pin_if_whole(pin, progress)
        except IPFSUnavailable, RaftError:
            self._end(job, is_done=False)
            raise
        except IPFSError as error:
            logger.info("%s is not kept for its holders: %s", job.pin.cid_text, error)
        self._end(job, is_done=True)

    async def _pin_if_whole(self, pin: Pin, progress: Callable[[int], None]) -> None:
        if not is_one_block(pin) and await self._ipfs.pin_mode(pin.cid) is not PinMode.RECURSIVE:
            await self._ipfs.check_complete(pin.cid, progress)  # A pin would fetch missing blocks.
        await self._owned_pins.pin_for_holders(pin, progress)

    def _end(self, job: _Job, *, is_done: bool) -> None:
        job.waits_for, job.is_running = self._questions, False
        if job.this_attempt is not None:
            job.this_attempt.set()
        if job.next_attempt is not None:
            self._ask_soon(job.pin.cid)
        elif is_done:
            del self._jobs[job.pin.cid]


def is_one_block(pin: Pin) -> bool:
    """Tell whether ``pin`` certainly covers no block but its root."""
    return not (pin.max_depth and may_have_links(pin.cid))
