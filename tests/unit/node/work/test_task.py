"""Workers and work queues report their failures in the same way."""

import logging

import pytest
import trio

from node.work.backoff import Backoff
from node.work.queue import WorkQueue
from node.work.worker import Worker


@pytest.fixture(params=[Worker, WorkQueue])
def failing(request):
    def create(error: Exception, until: float):
        async def step(*_) -> None:
            if trio.current_time() < until:
                raise error

        options = {
            "errors": (OSError,),
            "retry": Backoff(1, 30),
        }
        if request.param is Worker:
            return Worker("test", step, **options)
        queue = WorkQueue("test", step, max_keys=1, **options)
        queue.add("key")
        return queue

    return create


def warnings(caplog) -> list[str]:
    return [record.message for record in caplog.records if record.levelno >= logging.WARNING]


@pytest.mark.parametrize("error", [OSError("full"), ExceptionGroup("nursery", [OSError("full")])])
async def test_lasting_failure_is_one_warning_and_ends_with_a_success(
    autojump_clock, nursery, failing, caplog, error
) -> None:
    nursery.start_soon((task := failing(error, until=1000)).run)
    await trio.sleep(999)
    assert (True, None) == (task.is_failing, task.succeeded_at)
    await trio.sleep(60)

    assert (False, 0, "full") == (task.is_failing, task.consecutive_failures, task.last_error)
    assert ["the background task test keeps failing: full"] == warnings(caplog)


async def test_short_outage_is_recorded_without_a_warning(
    autojump_clock, nursery, failing, caplog
) -> None:
    nursery.start_soon((task := failing(OSError(), until=60)).run)
    await trio.sleep(1000)

    assert ([], 6, 61, "OSError") == (
        warnings(caplog),
        task.total_failures,
        task.succeeded_at,
        task.last_error,
    )


async def test_unexpected_error_ends_the_task(autojump_clock, failing) -> None:
    with pytest.RaisesGroup(KeyError):
        await failing(KeyError(), until=1).run()
