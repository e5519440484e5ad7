"""Run many seeds in parallel processes. Runs are independent, so their order does not matter."""

import multiprocessing
import os
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from dataclasses import dataclass
from itertools import islice

from tests.simulation.core.seeds import STEPS, Outcome, run_seed

LONG_STEPS = 100_000
_LONG_EVERY = 10
"""In a run with a time limit, one seed in ten is a long one."""
_WAITING_TASKS = 2
"""Submitted tasks for each process: one that runs, and the next one."""


@dataclass(frozen=True, slots=True)
class Task:
    """A seed, and the number of events before its faults end."""

    seed: int
    steps: int = STEPS


def cores() -> int:
    """Return the number of processor cores that this process may use."""
    return len(os.sched_getaffinity(0))


def fresh_tasks(base: int, until: float) -> Iterator[Task]:
    """Yield tasks with seeds from ``base`` on, until ``time.monotonic`` reaches ``until``."""
    number = 0
    while time.monotonic() < until:
        is_long = number % _LONG_EVERY == _LONG_EVERY - 1
        yield Task(base + number, LONG_STEPS if is_long else STEPS)
        number += 1


def _run(task: Task) -> tuple[Task, Outcome]:
    return task, run_seed(task.seed, task.steps)


def run_many(tasks: Iterable[Task], jobs: int) -> Iterator[tuple[Task, Outcome]]:
    """Run ``tasks`` in ``jobs`` processes. Yield each task with its outcome when it ends.

    ``tasks`` may depend on the time, because it is read only as processes become free.
    """
    todo = iter(tasks)
    if jobs == 1:
        yield from map(_run, todo)
        return
    context = multiprocessing.get_context("spawn")
    with ProcessPoolExecutor(jobs, mp_context=context) as pool:
        open_tasks: set[Future[tuple[Task, Outcome]]] = {
            pool.submit(_run, task) for task in islice(todo, jobs * _WAITING_TASKS)
        }
        while open_tasks:
            done, open_tasks = wait(open_tasks, return_when=FIRST_COMPLETED)
            open_tasks |= {pool.submit(_run, task) for task in islice(todo, len(done))}
            for future in done:
                yield future.result()
