"""Background tasks in different states."""

import trio

from node.work.backoff import Backoff
from node.work.task import TaskFailed, run_all
from node.work.worker import Worker

ERROR = "bad\x1b[2J\nnews"


async def three_tasks() -> list[Worker]:
    """Return a task that works, one that has failed once, and one that keeps failing."""

    async def fail() -> None:
        raise TaskFailed(ERROR)

    options = {"retry": Backoff(60, 60)}
    tasks = [
        Worker("good", trio.lowlevel.checkpoint, **options),
        Worker("late", fail, delay_s=100, **options),
        Worker("bad", fail, queue_length=lambda: 7, **options),
    ]
    with trio.move_on_after(130):
        await run_all(tasks)
    return tasks
