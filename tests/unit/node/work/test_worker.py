"""When a worker runs its step."""

import pytest
import trio

from node.work.task import TaskFailed
from node.work.worker import Worker


def worker_of(times: list[float], results: list, **options) -> Worker:
    """Return a worker whose steps take a second, and then return or raise the next of ``results``."""

    async def step() -> float | None:
        times.append(trio.current_time())
        await trio.sleep(1)
        if (result := results.pop(0) if results else None) is TaskFailed:
            raise TaskFailed
        return result

    return Worker("test", step, **options)


@pytest.mark.parametrize(
    ("options", "results", "wakes", "expected"),
    [
        ({"delay_s": 2, "interval_s": 9}, [None, 3], [], [2, 12, 16]),
        ({}, [], [0.5, 0.6, 7], [0, 1, 7]),
        ({}, [TaskFailed, TaskFailed, 1, TaskFailed], [1.5, 3.5], [0, 2, 5, 7, 9]),
        ({"at_once": 2, "interval_s": 11}, [], [], [0, 0, 12, 12]),
    ],
    ids=["intervals", "wake-ups", "failures", "side by side"],
)
async def test_worker_runs_its_steps_on_time(
    autojump_clock, nursery, options, results, wakes, expected
) -> None:
    worker = worker_of(times := [], list(results), **options)
    nursery.start_soon(worker.run)
    for at in wakes:
        await trio.sleep_until(at)
        worker.wake()
    await trio.sleep_until(20)

    assert expected == times


async def test_worker_can_end_at_its_first_success(autojump_clock) -> None:
    await worker_of(times := [], [TaskFailed, TaskFailed]).run_until_success()

    assert [0, 2, 5] == times
