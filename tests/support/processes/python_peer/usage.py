"""Reports the resources that this process has used, for ``benchmarks.cost``."""

import os
import resource

import trio


class _StepCounter(trio.abc.Instrument):
    steps = 0

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self.steps += 1


class UsageCommands:
    def __init__(self) -> None:
        self._counter = _StepCounter()

    async def usage(self) -> dict[str, float]:
        """Return totals of all threads. Steps of tasks are counted from the first call on."""
        trio.lowlevel.add_instrument(self._counter)
        used = resource.getrusage(resource.RUSAGE_SELF)
        return {
            "pid": os.getpid(),
            "CPU µs": (used.ru_utime + used.ru_stime) * 1e6,
            "wake-ups": used.ru_nvcsw,
            "task steps": self._counter.steps,
        }
