"""A closed-loop benchmark inside the leader, like the Go peer's ``bench.go``."""

from collections.abc import Awaitable, Callable
from time import perf_counter

import trio

from tests.support.processes.python_peer.console import CommandFailed
from tests.support.processes.python_peer.load_meter import Figures, LoadMeter


async def closed_loop(
    write: Callable[[], Awaitable[object]], in_flight: int, meter: LoadMeter
) -> Figures:
    """Run ``in_flight`` clients. Each calls ``write`` again as soon as the previous call returns."""

    async def client() -> None:
        began = perf_counter()
        while began < meter.end:
            await write()
            meter.record(began, finished := perf_counter())
            began = finished

    try:
        async with trio.open_nursery() as nursery:
            for _ in range(in_flight):
                nursery.start_soon(client)
    except ExceptionGroup as errors:
        first = errors.exceptions[0]
        raise CommandFailed(f"a write failed with {in_flight} in flight: {first!r}") from errors
    return meter.figures()
