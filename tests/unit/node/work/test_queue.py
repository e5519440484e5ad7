"""Tests of the work queue, on the mock clock."""

import math
from collections import defaultdict
from itertools import pairwise
from random import Random

import pytest
import trio

from node.work.backoff import Backoff
from node.work.queue import LongJobs, WorkQueue
from node.work.task import FAILING_AFTER_S, TaskFailed


def started(nursery: trio.Nursery, job, keys=(), **options) -> WorkQueue:
    defaults = {"max_keys": 100, "retry": Backoff(2, 60)}
    queue = WorkQueue("test", job, **defaults | options)
    nursery.start_soon(queue.run)
    for key in keys:
        queue.add(key)
    return queue


def sleeping(done: list, seconds):
    async def job(keys) -> None:
        await trio.sleep(seconds(keys[0]))
        done.extend(keys)

    return job


async def test_oldest_and_newest_key_take_turns(autojump_clock, nursery) -> None:
    started(nursery, sleeping(done := [], lambda _: 1), range(5))
    await trio.sleep(10)

    assert [0, 4, 1, 3, 2] == done


async def test_endless_jobs_let_a_short_one_pass(autojump_clock, nursery) -> None:
    job = sleeping(done := [], lambda key: 3600 if key else 1)
    queue = started(nursery, job, range(1, 17), at_once=8, long_jobs=LongJobs(5, 4))
    await trio.sleep(20)

    queue.add(0)
    await trio.sleep(2)

    assert [0] == done


async def test_list_of_long_jobs_buries_no_later_long_job(autojump_clock, nursery) -> None:
    queue = started(
        nursery, sleeping(done := [], lambda _: 100), range(9), long_jobs=LongJobs(1, 1)
    )
    await trio.sleep(20)

    queue.add("late")
    await trio.sleep(20)
    queue.add("late")
    await queue.wait("late")

    assert (300, 3, False) == (trio.current_time(), len(done), "late" in queue)


async def test_pauses_double_although_the_key_is_added_all_the_time(
    autojump_clock, nursery
) -> None:
    times = []

    async def job(_keys) -> None:
        times.append(trio.current_time())
        queue.pause("key")

    queue = started(nursery, job)
    for _ in range(200):
        queue.add("key")
        await trio.sleep(1)

    assert [2, 4, 8, 16, 32, 60, 60] == [later - earlier for earlier, later in pairwise(times)]


async def test_skipped_pause_still_grows_and_an_ended_one_starts_anew(
    autojump_clock, nursery
) -> None:
    times = []

    async def job(_keys) -> None:
        times.append(trio.current_time())
        raise TaskFailed

    queue = started(nursery, job, ["key"])
    await trio.sleep_until(3)
    queue.skip_pauses()
    await trio.sleep_until(12)
    queue.end_pause("key")
    await trio.sleep_until(15)

    assert [0, 2, 3, 11, 12, 14] == times


async def test_discarded_jobs_stop_or_never_begin(autojump_clock, nursery) -> None:
    queue = started(nursery, sleeping(done := [], lambda _: 2), range(20), at_once=8)
    await trio.sleep(1)

    for key in range(1, 20):
        queue.discard(key)
    await trio.sleep(20)

    assert ([0], 0) == (done, queue.queue_length)


async def test_key_with_an_infinite_delay_keeps_its_place(autojump_clock, nursery) -> None:
    queue = started(nursery, sleeping(done := [], lambda _: 1), max_keys=1)
    queue.add("a", after_s=math.inf)
    await trio.sleep(1000)

    assert ([], False, True) == (done, queue.add("b"), queue.add("a"))
    await queue.wait("a")
    assert ["a"] == done


class Simulation:
    """Random requests and jobs, beside a model of when each key may run."""

    def __init__(self, nursery: trio.Nursery, rng: Random) -> None:
        self.rng, self.is_calm, self.jobs = rng, False, 0
        self.wanted_at: dict[int, float] = {}
        self.paused_until: dict[int, float] = defaultdict(float)
        self.running: set[int] = set()
        self.discarded: set[int] = set()
        self.queue = started(
            nursery,
            self.job,
            max_keys=8,
            at_once=2,
            rest_factor=2,
            batch_keys=rng.choice([1, 3]),
            long_jobs=rng.choice([None, LongJobs(1, 1)]),
        )

    async def job(self, keys: list[int]) -> None:
        now, work_s = trio.current_time(), self.rng.choice([0, 0.5, 1, 4])
        assert self.running.isdisjoint(keys)
        assert len(keys) <= self.queue.batch_keys
        assert self.jobs < 3
        for key in keys:
            assert max(self.wanted_at.pop(key), self.paused_until[key]) <= now
        self.running |= set(keys)
        self.discarded -= set(keys)
        self.jobs += 1
        try:
            await trio.sleep(work_s)
            if not self.is_calm and self.rng.random() < 0.3:
                for key in set(keys) - self.discarded:
                    self.paused_until[key] = trio.current_time() + max(2, 2 * work_s)
                raise TaskFailed  # noqa: TRY301 - the model treats it like a cancellation
        except TaskFailed, trio.Cancelled:
            self.wanted_at |= dict.fromkeys(set(keys) - self.discarded, now)
            raise
        finally:
            self.running -= set(keys)
            self.jobs -= 1

    def request(self, key: int) -> None:
        draw, after_s = self.rng.random(), self.rng.choice([0, 0, 2, 50])
        if draw < 0.2:
            self.queue.discard(key)
            self.discarded.add(key)
            self.wanted_at.pop(key, None)
            self.paused_until[key] = 0
        elif draw < 0.3:
            self.queue.end_pause(key)
            self.paused_until[key] = 0
        elif self.queue.add(key, after_s=after_s):
            wanted_at = trio.current_time() + after_s
            self.wanted_at[key] = min(wanted_at, self.wanted_at.get(key, math.inf))
        else:
            assert 8 == self.queue.queue_length


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
async def test_work_queue_keeps_its_invariants_and_loses_no_key(
    autojump_clock, nursery, seed
) -> None:
    simulation = Simulation(nursery, rng := Random(seed))
    queue = simulation.queue
    with trio.fail_after(10_000):
        async with trio.open_nursery() as waiters:
            for _ in range(300):
                simulation.request(key := rng.randrange(12))
                waiters.start_soon(queue.wait, key)
                await trio.sleep(rng.choice([0, 0, 0, 0.5, 1]))
                assert max(2 * queue.queue_length, len(queue._timers), len(queue._pauses)) <= 16
            simulation.is_calm = True
    await trio.sleep(200)

    assert ({}, 0) == (simulation.wanted_at, queue.queue_length)


async def test_successes_of_other_keys_do_not_hide_a_failing_key(autojump_clock) -> None:
    broken = {"bad"}

    async def job(keys) -> None:
        if broken.intersection(keys):
            raise TaskFailed("broken")
        queue.retry(*keys)

    queue = WorkQueue("test", job, max_keys=2, retry=Backoff(1, 5))
    queue.add("good")
    queue.add("bad")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(queue.run)
        await trio.sleep(FAILING_AFTER_S + 10)
        assert queue.is_failing
        broken.clear()
        await trio.sleep(10)
        assert not queue.is_failing
        nursery.cancel_scope.cancel()


async def test_failing_key_is_not_hidden_after_the_first_one_was_discarded(
    autojump_clock, nursery
) -> None:
    async def job(keys) -> None:
        if keys != ["good"]:
            raise TaskFailed

    queue = started(nursery, job, ["first", "second"])
    await trio.sleep(200)
    queue.discard("first")
    await trio.sleep(60)
    queue.add("good")
    await trio.sleep(1)

    assert queue.is_failing
