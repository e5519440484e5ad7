"""Queues keys in memory, runs a job for each, and retries them after growing pauses.

Invariants:

1. A key waits at most once, and never runs twice at once. If it is added during its job, it runs again.
2. A key does not run during its pause. Only ``skip_pauses``, ``end_pause`` and ``discard`` end a pause early.
3. Of the due keys, the newest and the oldest take turns. So a long list buries no single request.
4. With ``LongJobs``, a long job holds up a short one for at most ``after_s``.
5. The successes of other keys do not hide a key that keeps failing.
"""

import heapq
import math
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable, Iterable
from dataclasses import dataclass, field
from itertools import count
from typing import Final, NamedTuple
from weakref import WeakValueDictionary

import trio

from node.work.backoff import Backoff
from node.work.task import EXPECTED_ERRORS, BackgroundTask, Errors

QUICK_RETRY: Final = Backoff(0.25, 30.0)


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
class _Job[K: Hashable]:
    keys: dict[K, bool]
    """The keys that were not discarded, and whether each has got a pause."""
    began_at: float
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)


@dataclass(slots=True)
class _Lane[K: Hashable]:
    """The places of short or of long jobs, and the keys that wait only for a place."""

    places: int
    jobs: list[_Job[K]] = field(default_factory=list)
    due: OrderedDict[K, None] = field(default_factory=OrderedDict)
    takes_newest: bool = True

    @property
    def has_room(self) -> bool:
        return len(self.jobs) < self.places

    def take(self, most: int) -> list[K]:
        self.takes_newest = not self.takes_newest
        return [self.due.popitem(self.takes_newest)[0] for _ in range(min(most, len(self.due)))]


class WorkQueue[K: Hashable](BackgroundTask):
    """The keys that wait or run. A key is finished when its job returns, unless it was added again."""

    def __init__(
        self,
        name: str,
        job: Callable[[list[K]], Awaitable[None]],
        *,
        errors: Errors = EXPECTED_ERRORS,
        max_keys: int,
        retry: Backoff = QUICK_RETRY,
        retries_all: bool = True,
        rest_factor: float = 0.0,
        batch_keys: int = 1,
        at_once: int = 1,
        long_jobs: LongJobs | None = None,
    ) -> None:
        """Create an empty queue.

        Args:
            name: see ``BackgroundTask``.
            job: does the work for some keys.
            errors: after one of these, all keys of the job are retried.
            max_keys: the most keys in the queue, and the most finished keys whose pauses are remembered.
            retry: the pauses of a key.
            retries_all: if False, only one failed key is retried. The owner adds the others again.
            rest_factor: a pause is at least this many times as long as the job before it.
            batch_keys: the most keys of one job.
            at_once: the most jobs that run, apart from the long ones.
            long_jobs: the rule for jobs that take long.

        """
        super().__init__(name, job, errors)
        self._job = job
        self._max_keys = max_keys
        self._retry = retry
        self._retries_all = retries_all
        self._rest_factor = rest_factor
        self.batch_keys = batch_keys
        self._long_after_s, long_places = long_jobs or (math.inf, 0)
        self._short: _Lane[K] = _Lane(at_once)
        self._long: _Lane[K] = _Lane(long_places)
        self._keys: dict[K, float | None] = {}
        """When each key wants to run. It is None for a running key that was not added again."""
        self._running: dict[K, _Job[K]] = {}
        self._timers: list[tuple[float, int, K]] = []
        """A heap of the times at which keys may become due. Some are outdated."""
        self._numbers = count()
        self._pauses: OrderedDict[K, _Pause] = OrderedDict()
        self._ends: WeakValueDictionary[K, trio.Event] = WeakValueDictionary()
        self._idle = trio.CancelScope()
        self._first_failed: K | None = None
        """The key that must succeed or leave the queue before a series of failures ends."""

    def __contains__(self, key: K) -> bool:
        return key in self._keys

    @property
    def queue_length(self) -> int:
        return len(self._keys)

    def add(self, key: K, *, after_s: float = 0.0) -> bool:
        """Run ``key`` after ``after_s``, unless it is due earlier. Return False if the queue is full.

        With an infinite ``after_s``, the key keeps its place until it is added again.
        """
        if key not in self._keys and len(self._keys) >= self._max_keys:
            return False
        wanted_at, before = trio.current_time() + after_s, self._keys.get(key)
        if before is None or wanted_at < before:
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

    def skip_pauses(self, keys: Iterable[K] | None = None) -> None:
        """End the present pauses of ``keys``, by default of all. Their next pauses still grow."""
        for key in list(self._pauses) if keys is None else keys:
            if (pause := self._pauses.get(key, _NO_PAUSE)).ends_at > trio.current_time():
                self._pauses[key] = pause._replace(ends_at=-math.inf)
                self._schedule(key)

    def end_pause(self, key: K) -> None:
        """Forget the earlier attempts of ``key``, because their obstacle may be gone."""
        if self._pauses.pop(key, None):
            self._schedule(key)

    def discard(self, key: K) -> None:
        """Forget ``key`` and its pause. If the queue has no batches, this cancels its job."""
        self._pauses.pop(key, None)
        if job := self._running.get(key):
            self._keys[key] = None
            job.keys.pop(key, None)
            if self.batch_keys == 1:
                job.scope.cancel()
        elif key in self._keys:
            self._keys[key] = None
            self._short.due.pop(key, None)
            self._long.due.pop(key, None)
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
                self._find_due()
                for lane in (self._long, self._short):
                    while lane.due and lane.has_room:
                        keys = lane.take(self.batch_keys)
                        job = _Job(dict.fromkeys(keys, False), trio.current_time())
                        lane.jobs.append(job)
                        self._running.update(dict.fromkeys(keys, job))
                        nursery.start_soon(self._run, job, keys, name=self.name)
                wake_at = min(
                    self._move_long_job(), self._timers[0][0] if self._timers else math.inf
                )
                with trio.move_on_at(wake_at) as self._idle:
                    await trio.sleep_forever()

    # -- waiting keys

    def _due_at(self, key: K) -> float:
        wanted_at = self._keys.get(key)
        if wanted_at is None or key in self._running or key in self._long.due:
            return math.inf
        return max(wanted_at, self._pauses.get(key, _NO_PAUSE).ends_at)

    def _schedule(self, key: K) -> None:
        if (due_at := self._due_at(key)) < math.inf:
            heapq.heappush(self._timers, (due_at, next(self._numbers), key))
            self._idle.deadline = min(self._idle.deadline, due_at)
        if len(self._timers) > 2 * self._max_keys:
            current = {each[2]: each for each in self._timers if each[0] == self._due_at(each[2])}
            self._timers = sorted(current.values())

    def _find_due(self) -> None:
        now = trio.current_time()
        while self._timers and self._timers[0][0] <= now:
            if self._due_at(key := heapq.heappop(self._timers)[2]) <= now:
                self._short.due[key] = None

    def _end(self, key: K) -> None:
        if self._keys[key] is not None:
            self._schedule(key)
        else:
            del self._keys[key]
            if key == self._first_failed:
                self._first_failed = None
        if not self._keys:
            self._end_failures()
        if (ended := self._ends.pop(key, None)) is not None:
            ended.set()

    # -- jobs

    def _move_long_job(self) -> float:
        """Take the oldest job out of the short lane, if its time is over. Return when to call this again."""
        job = next((job for job in self._short.jobs if not job.scope.cancel_called), None)
        if job is None:
            return math.inf
        if (long_at := job.began_at + self._long_after_s) <= trio.current_time():
            if self._long.has_room:
                self._short.jobs.remove(job)
                self._long.jobs.append(job)
            else:
                job.scope.cancel()
        return long_at

    async def _run(self, job: _Job[K], keys: list[K]) -> None:
        self._keys.update(dict.fromkeys(job.keys))  # The job serves all requests so far.
        try:
            with job.scope:
                if job.keys:
                    await self._job(list(job.keys))
                    self._note_success(ends_failures=self._first_failed in (None, *keys))
        except* self._errors as errors:
            if not self.consecutive_failures or self._first_failed is None:
                self._first_failed = keys[0]
            self._note_failure(errors)
            for key in job.keys:
                (self.retry if self._retries_all or key == self._first_failed else self.pause)(key)
        finally:
            self._finish(job, keys)

    def _finish(self, job: _Job[K], keys: list[K]) -> None:
        (self._short if job in self._short.jobs else self._long).jobs.remove(job)
        self._idle.cancel()
        for key in keys:
            del self._running[key]
            has_pause = job.keys.get(key)
            if job.scope.cancelled_caught and key in job.keys and not has_pause:
                self._keys[key], self._long.due[key] = job.began_at, None
                continue
            if not has_pause:
                self._pauses.pop(key, None)
            self._end(key)
