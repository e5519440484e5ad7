"""Keeps the pins whose root block has not arrived, and looks for those blocks at a bounded cost.

Most of these pins are *dead*: nobody provides them. Invariants:

1. They wait on disk. They hold no worker of other pins, and no lock in the IPFS daemon.
2. The members are asked for a new one promptly. After that, they and this peer's daemon are asked at a fixed
   pace: for a page of the newest roots, and for the next page of a *round* through all. So the idle cost
   does not grow with the number of pins.
3. ``SLOW_PINS`` *waiters* have the daemon search its network, each for one root. They take the newest pin
   first, and the pins that were tried in turn.
4. A waiter stays for ``pin_timeout``, or for ``_BRIEF_WAIT_S`` while untried pins wait. Each new pin
   displaces one waiter. A displaced pin counts as untried, so it does not wait behind the old ones.
"""

import logging
import math
from bisect import insort
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

import trio

from node import limits
from node.account.space import SpaceAccount
from node.errors import Cause, IPFSError, IPFSUnavailable
from node.ipfs.daemon import IPFSDaemon
from node.tracker import limits as tracker_limits
from node.tracker.pinning.block_pulls import BlockPulls
from node.tracker.pinning.operation import Operation
from node.tracker.pinning.operation_queue import OperationQueue, Operations
from node.work.backoff import Backoff
from node.work.batches import batched
from node.work.queue import WorkQueue
from node.work.worker import Worker
from pinstate.cid import cid_text
from pinstate.pin import Pin

logger = logging.getLogger(__name__)

_LANE: Final = "rootless"
_MAX_SEARCHED_PINS: Final = 65_536
"""The limit of queued searches. A new pin that does not fit is searched for in the next round."""
_PAGE_PAUSE_S: Final = 2.0
"""Each member adds this to the pause between two pages of a round, because each answers all the others."""
_HURRIED_PAUSE_S: Final = 0.2
_GATHER_S: Final = 0.5
_ROUND_S: Final = 60.0
"""The least time between the starts of two rounds. New pins get extra searches for this time."""
_BRIEF_WAIT_S: Final = 20.0
_FAILURE_PAUSES: Final = Backoff(2.0, 720.0, growth=4)
"""The pauses after a failed search. They grow fast, because a full disk wastes each download."""


class _Queue(OperationQueue):
    """Parks all its pins, and remembers the newest of those that no waiter has tried."""

    def __init__(self, operations: Operations) -> None:
        super().__init__(operations, _LANE)
        self.untried: list[tuple[float, bytes]] = []
        """(time of the pin's first attempt, CID) for each root that awaits a search, oldest first."""

    def note_untried(self, operation: Operation) -> None:
        """Have the daemon search for the root of ``operation`` before the roots of older pins."""
        insort(self.untried, (operation.progress_time or 0, operation.cid))
        del self.untried[: -tracker_limits.QUEUE_MEMORY_PINS]

    def _next(self) -> Operation | None:
        while self.untried:
            new = self._operations.get(self.untried.pop()[1])
            if new and new.lacks_root and new.awaits_worker:
                self._operations.remove(new)
                self._operations.add(new)
                return new
        return super()._next()


@dataclass(eq=False, repr=False)
class MissingRoots:
    """The pins without a root block, and the tasks that search for their roots."""

    _ipfs: IPFSDaemon
    _account: SpaceAccount
    _operations: Operations
    _pulls: BlockPulls
    _on_arrival: Callable[[bytes], None]
    """Called with a CID whose root block the daemon has now."""
    _report_outage: Callable[[Exception], None]

    def __post_init__(self) -> None:
        self.queue = _Queue(self._operations)
        self._waiters: dict[bytes, tuple[float, trio.CancelScope]] = {}
        """When the wait for each root began, and its scope. The oldest wait comes first."""
        self._newest: deque[tuple[float, bytes]] = deque(maxlen=tracker_limits.PAGE_PINS)
        """The latest new pins, each with the time of its arrival."""
        self._unserved = 0
        """The number of new pins that have yet to displace a waiter."""
        self._turn = -1
        """The place in the queue that the round has reached, or -1 between two rounds."""
        self._next_round_at = -math.inf
        self._is_hurried = False
        self._gathers_until = -math.inf
        """A search waits until then, so that a stream of dead pins shares few calls."""
        self._searches = WorkQueue(
            "root-searches",
            self._search,
            max_keys=_MAX_SEARCHED_PINS,
            retry=_FAILURE_PAUSES,
            retries_all=False,
            batch_keys=tracker_limits.PAGE_PINS,
            at_once=32,  # Each search for a dead pin waits for the silent members.
        )
        self._rounds = Worker("root-rounds", self._queue_pages)
        self.tasks = (self._searches, self._rounds)

    def add(self, operations: Sequence[Operation], *, are_new: bool = True) -> None:
        """Park ``operations``, which are in memory. The members are asked for new ones soon."""
        now = trio.current_time()
        for page in batched(operations, tracker_limits.PARKED_AT_ONCE):
            self._operations.park(page, _LANE)
        for operation in operations:
            self.queue.wake()
            if are_new:
                self._unserved = min(self._unserved + 1, limits.SLOW_PINS)
                self.queue.note_untried(operation)
                self._newest.append((now, operation.cid))
                self._searches.end_pause(operation.cid)
                self._searches.add(operation.cid, after_s=self._gathers_until - now)
        self._displace()

    def hurry(self) -> None:
        """Begin a round with short pauses, because a user has asked for it."""
        self._turn, self._next_round_at, self._is_hurried = -1, -math.inf, True
        self._searches.skip_pauses()
        self._rounds.wake()
        self._account.probe_wanted.send()

    def retry_refused(self, cause: Cause) -> None:
        """Repeat the failed searches now, if they have failed with ``cause``."""
        if self._searches.consecutive_failures and cause in self._searches.last_causes:
            self._searches.skip_pauses()

    # -- the daemon's network

    async def wait_for(self, operation: Operation, pin: Pin) -> bool:
        """Have the daemon fetch the root of ``pin``. Tell whether it has arrived. Raises ``IPFSError``."""
        if not self._account.has_room:
            # The size of the pin is unknown here, and a guess could start a useless garbage collection.
            # A need of 0 bytes makes the tracker retry the pin, and that retry counts its absent blocks.
            self._account.waiting.add(pin.cid, 0)
            raise self._account.refusal()
        self._account.check_write()
        began_at = trio.current_time()
        brief_s = min(_BRIEF_WAIT_S, self._ipfs.pin_timeout_s)
        patience_s = brief_s if self.queue.untried else self._ipfs.pin_timeout_s
        try:
            with trio.move_on_at(began_at + patience_s) as waiting:
                self._waiters[pin.cid] = began_at, waiting
                self._unserved = max(0, self._unserved - 1) if self.queue else 0
                self._displace()
                async with self._ipfs.connecting(pin.origins or ()):
                    await self._ipfs.fetch_block(pin.cid)
        except IPFSError as error:
            if trio.current_time() < began_at + brief_s or Cause.NO_SPACE in error.causes:
                raise
            # A proxy in front of the daemon ends a request that stays silent.
            logger.debug("the search for %s has ended early: %s", cid_text(pin.cid), error)
            return False
        finally:
            del self._waiters[pin.cid]
        if waiting.cancelled_caught:
            if trio.current_time() < began_at + brief_s:
                self.queue.note_untried(operation)
            return False
        if trio.current_time() - began_at >= limits.FIRST_BLOCK_S:
            await trio.sleep(limits.OPERATOR_PIN_S)
        return True

    def _displace(self) -> None:
        """Shorten the oldest waits, so that the newest pins get a waiter."""
        count = self._unserved - (limits.SLOW_PINS - len(self._waiters))
        for began_at, waiting in list(self._waiters.values())[: max(0, count)]:
            waiting.deadline = min(waiting.deadline, began_at + limits.STALLED_PIN_S)

    # -- the members

    async def _queue_pages(self) -> float:
        """Queue the searches that are due, and return the pause until the next ones."""
        now, cids = trio.current_time(), list[bytes]()
        if (self.queue or self._waiters) and not self.queue.is_paused:
            newest = [cid for added_at, cid in self._newest if now - added_at < _ROUND_S]
            cids = [cid for cid, each in self._operations.among(newest).items() if each.lacks_root]
            if self._turn >= 0 or now >= self._next_round_at:
                cids += self._next_page()
        else:
            self._is_hurried = False
        for cid in cids:
            self._searches.add(cid)
        return _HURRIED_PAUSE_S if self._is_hurried else _PAGE_PAUSE_S * self._pulls.member_count

    def _next_page(self) -> list[bytes]:
        cids: list[bytes] = []
        if self._turn < 0:
            cids, self._next_round_at = [*self._waiters], trio.current_time() + _ROUND_S
        page, self._turn = self._operations.page_of(_LANE, self._turn, tracker_limits.PAGE_PINS)
        if len(page) < tracker_limits.PAGE_PINS:
            self._turn, self._is_hurried = -1, False
        return cids + page

    async def _search(self, cids: list[bytes]) -> None:
        absent = set(cids)
        try:
            absent = await self._ipfs.absent_among(cids)
            roots = [cid for cid in cids if cid in absent]
            if not await self._pulls.pull_roots(roots, self._on_arrival):
                self._gathers_until = trio.current_time() + _GATHER_S
        except IPFSUnavailable as error:
            # The read of one of these blocks may have ended the daemon, so they are not retried soon.
            self._report_outage(error)
            for cid in cids:
                self._searches.pause(cid)
            return
        except IPFSError:  # The daemon has refused one root. It can still pin those that it has.
            await self._report_present(cids, absent)
            raise
        await self._report_present(cids, absent)

    async def _report_present(self, cids: list[bytes], absent: set[bytes]) -> None:
        if present := [cid for cid in cids if cid not in absent]:
            await trio.sleep(limits.OPERATOR_PIN_S)
            for cid in present:
                self._on_arrival(cid)
