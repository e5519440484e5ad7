"""Queues keys in memory, runs a job for each, and retries them after growing pauses.

Invariants:

1. A key waits at most once, and never runs twice at once. If it is added during its job, it runs again.
2. A key does not run during its pause. Only ``end_pause`` and ``discard`` end a pause early.
3. Of the due keys, the newest and the oldest take turns. So a long list buries no single request.
4. With ``LongJobs``, a long job holds up a short one for at most ``after_s``.
"""

from __future__ import annotations

import heapq
import logging
import math
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass, field
from itertools import count
from typing import Final, Generic, NamedTuple, TypeVar
from weakref import WeakValueDictionary

import trio

from node.work.backoff import Backoff
from node.work.task import BackgroundTask, Errors

K = TypeVar("K", bound=Hashable)


class LongJobs(NamedTuple):
    """A job moves to one of ``at_once`` separate places after ``after_s``.

    If none is free, the job is cancelled, and starts again when it gets one.
    """

    after_s: float
    at_once: int


class _Pause(NamedTuple):
    ends_at: float
    backoff_s: float


_NO_PAUSE: Final = _Pause(-math.inf, 0.0)


@dataclass(slots=True, eq=False)
class _Job(Generic[K]):
    keys: dict[K, bool]
    """The keys that were not discarded, and whether each has got a pause."""
    place: trio.Semaphore | None
    began_at: float = 0.0
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)

    def leave_place(self) -> None:
        if self.place is not None:
            self.place.release()
        self.place = None


class WorkQueue(BackgroundTask, Generic[K]):
    """The keys that wait or run. A key is finished when its job returns, unless it was added again."""

    def __init__(
        self,
        name: str,
        job: Callable[[list[K]], Awaitable[None]],
        *,
        logger: logging.Logger,
        errors: Errors = (),
        max_keys: int,
        retry: Backoff,
        rest_factor: float = 0.0,
        batch_keys: int = 1,
        at_once: int = 1,
        long_jobs: LongJobs | None = None,
    ) -> None:
        """Create an empty queue.

        Args:
            name: see ``BackgroundTask``.
            job: does the work for some keys.
            logger: see ``BackgroundTask``.
            errors: after one of these, all keys of the job are retried.
            max_keys: the most keys in the queue, and the most finished keys whose pauses are remembered.
            retry: the pauses of a key.
            rest_factor: a pause is at least this many times as long as the job before it.
            batch_keys: the most keys of one job.
            at_once: the most jobs that run, apart from the long ones.
            long_jobs: the rule for jobs that take long.

        """
        super().__init__(name, logger, errors)
        self._job = job
        self._max_keys = max_keys
        self._retry = retry
        self._rest_factor = rest_factor
        self._batch_keys = batch_keys
        self._long_jobs = long_jobs
        self._places = trio.Semaphore(at_once)
        self._long_places = trio.Semaphore(long_jobs.at_once if long_jobs else 0)
        self._keys: dict[K, float] = {}
        """When each key wants to run. It is infinity for a running key that was not added again."""
        self._running: dict[K, _Job[K]] = {}
        self._due: OrderedDict[K, None] = OrderedDict()
        self._timers: list[tuple[float, int, K]] = []
        """A heap of the times at which keys may become due. Some are outdated."""
        self._numbers = count()
        self._pauses: OrderedDict[K, _Pause] = OrderedDict()
        self._ends: WeakValueDictionary[K, trio.Event] = WeakValueDictionary()
        self._takes_newest = True
        self._idle = trio.CancelScope()

    def __contains__(self, key: K) -> bool:
        return key in self._keys

    @property
    def queue_length(self) -> int:
        return len(self._keys)

    def add(self, key: K, *, after_s: float = 0.0) -> bool:
        """Run ``key`` after ``after_s``, unless it is due earlier. Return False if the queue is full."""
        if key not in self._keys and len(self._keys) >= self._max_keys:
            return False
        if (wanted_at := trio.current_time() + after_s) < self._keys.get(key, math.inf):
            self._keys[key] = wanted_at
            self._schedule(key)
        return True

    def pause(self, key: K) -> None:
        """Delay the next job of ``key``. Call this at the end of its job; otherwise its pauses start anew."""
        job, now = self._running[key], trio.current_time()
        if key in job.keys and not job.keys[key]:
            job.keys[key] = True
            backoff_s = self._retry.after(self._pauses.pop(key, _NO_PAUSE).backoff_s)
            rest_s = self._rest_factor * (now - job.began_at)
            self._pauses[key] = _Pause(now + max(backoff_s, rest_s), backoff_s)
            while len(self._pauses) > 2 * self._max_keys:
                oldest, pause = self._pauses.popitem(last=False)
                if oldest in self._keys:
                    self._pauses[oldest] = pause

    def retry(self, key: K) -> None:
        """Call :meth:`pause`, and run ``key`` again after the pause, unless it was discarded."""
        if key in self._running[key].keys:
            self.pause(key)
            self.add(key)

    def end_pause(self, key: K) -> None:
        """Forget the earlier attempts of ``key``, because their obstacle may be gone."""
        if self._pauses.pop(key, None):
            self._schedule(key)

    def discard(self, key: K) -> None:
        """Forget ``key`` and its pause. If the queue has no batches, this cancels its job."""
        self._pauses.pop(key, None)
        if job := self._running.get(key):
            self._keys[key] = math.inf
            job.keys.pop(key, None)
            if self._batch_keys == 1:
                job.scope.cancel()
        elif key in self._keys:
            self._keys[key] = math.inf
            self._due.pop(key, None)
            self._end(key)

    async def wait(self, key: K) -> None:
        """Wait until a job of ``key`` ends, or until ``key`` is not in the queue."""
        if key in self._keys:
            await self._ends.setdefault(key, trio.Event()).wait()
        else:
            await trio.lowlevel.checkpoint()

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            while True:
                await self._places.acquire()
                job: _Job[K] = _Job({}, self._places)
                try:
                    job.keys = dict.fromkeys(await self._take(), False)
                except trio.Cancelled:
                    job.leave_place()
                    raise
                for key in job.keys:
                    self._keys[key], self._running[key] = math.inf, job
                nursery.start_soon(self._run, job, list(job.keys), nursery)

    # -- waiting keys

    def _due_at(self, key: K) -> float:
        if key in self._running:
            return math.inf
        return max(self._keys.get(key, math.inf), self._pauses.get(key, _NO_PAUSE).ends_at)

    def _schedule(self, key: K) -> None:
        if (due_at := self._due_at(key)) < math.inf:
            heapq.heappush(self._timers, (due_at, next(self._numbers), key))
            self._idle.deadline = min(self._idle.deadline, due_at)
        if len(self._timers) > 2 * self._max_keys:
            current = {each[2]: each for each in self._timers if each[0] == self._due_at(each[2])}
            self._timers = sorted(current.values())

    async def _take(self) -> list[K]:
        while True:
            now = trio.current_time()
            while self._timers and self._timers[0][0] <= now:
                if self._due_at(key := heapq.heappop(self._timers)[2]) <= now:
                    self._due[key] = None
            if size := min(self._batch_keys, len(self._due)):
                self._takes_newest = not self._takes_newest
                return [self._due.popitem(last=self._takes_newest)[0] for _ in range(size)]
            with trio.move_on_at(self._timers[0][0] if self._timers else math.inf) as self._idle:
                await trio.sleep_forever()

    def _end(self, key: K) -> None:
        if self._keys[key] < math.inf:
            self._schedule(key)
        else:
            del self._keys[key]
        if not self._keys:
            self._end_failures()
        if (ended := self._ends.pop(key, None)) is not None:
            ended.set()

    # -- jobs

    async def _run(self, job: _Job[K], keys: list[K], nursery: trio.Nursery) -> None:
        timer = trio.CancelScope()
        try:
            with job.scope:
                with trio.CancelScope() as short:
                    if self._long_jobs:
                        nursery.start_soon(self._move, job, self._long_jobs.after_s, timer, short)
                    await self._attempt(job)
                if short.cancelled_caught:
                    job.leave_place()
                    await self._long_places.acquire()
                    job.place = self._long_places
                    await self._attempt(job)
        finally:
            timer.cancel()
            job.leave_place()
            for key in keys:
                del self._running[key]
                if not job.keys.get(key):
                    self._pauses.pop(key, None)
                self._end(key)

    async def _move(
        self, job: _Job[K], after_s: float, timer: trio.CancelScope, short: trio.CancelScope
    ) -> None:
        """Give ``job`` a place of the long jobs after ``after_s``, or else cancel its ``short`` attempt."""
        with timer:
            await trio.sleep(after_s)
        if job.place is not None and self._long_places.value:
            self._long_places.acquire_nowait()
            job.leave_place()
            job.place = self._long_places
        else:
            short.cancel()

    async def _attempt(self, job: _Job[K]) -> None:
        if not job.keys:
            return
        job.began_at = trio.current_time()
        try:
            await self._job(list(job.keys))
        except self._errors as error:
            self._note_failure(error)
            for key in job.keys:
                self.retry(key)
        else:
            self._note_success()
