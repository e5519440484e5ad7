"""Runs the reads of an open file in the event loop that opened it, for a caller in another thread."""

import os
import sys
import threading
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from queue import Empty, SimpleQueue
from typing import Final

from node.api.errors import Unavailable

_LOOP_CHECK_S: Final = 0.5
"""The interval at which a waiting thread checks that the event loop still runs."""


class LoopReader:
    """Create it in a task of trio or asyncio."""

    def __init__(self) -> None:
        trio = sys.modules.get("trio")
        self._loop = _TrioLoop() if trio and trio.lowlevel.in_trio_task() else _AsyncioLoop()
        self._thread, self._process = threading.current_thread(), os.getpid()

    def run(self, read: Callable[[], Awaitable[bytes]]) -> bytes:
        """Block until ``read`` has run in the event loop, and return its result."""
        if os.getpid() != self._process:
            raise RuntimeError("this file was opened before a fork; open it again in this process")
        if threading.current_thread() is self._thread:
            raise RuntimeError(
                "a read of this file would block the event loop that must serve it; use the file "
                "in a worker thread, with asyncio.to_thread or trio.to_thread.run_sync"
            )
        outcome: SimpleQueue[bytes | Exception] = SimpleQueue()

        async def report() -> None:
            try:
                outcome.put(await read())
            except Exception as error:  # noqa: BLE001 - raised in the thread that waits
                outcome.put(error)
            finally:  # Only the first outcome is read.
                outcome.put(_loop_has_ended())

        self._loop.start(report)
        while True:
            with suppress(Empty):
                found = outcome.get(timeout=_LOOP_CHECK_S)
                if isinstance(found, Exception):
                    raise found
                return found
            if not self._loop.is_running() and outcome.empty():
                raise _loop_has_ended()


def _loop_has_ended() -> Unavailable:
    return Unavailable("the event loop that opened this file has ended")


class _TrioLoop:
    def __init__(self) -> None:
        import trio

        self._trio = trio
        self._token = trio.lowlevel.current_trio_token()

    def start(self, run: Callable[[], Awaitable[None]]) -> None:
        def spawn() -> None:
            with suppress(RuntimeError):  # The loop is ending.
                self._trio.lowlevel.spawn_system_task(run)

        if not self._soon(spawn):
            raise _loop_has_ended()

    def is_running(self) -> bool:
        return self._soon(lambda: None)

    def _soon(self, call: Callable[[], None]) -> bool:
        try:
            self._token.run_sync_soon(call)
        except self._trio.RunFinishedError:
            return False
        return True


class _AsyncioLoop:
    def __init__(self) -> None:
        import asyncio

        self._loop = asyncio.get_running_loop()
        self._tasks: set[asyncio.Task[None]] = set()
        """The loop itself refers to its tasks only weakly."""

    def start(self, run: Callable[[], Coroutine[object, object, None]]) -> None:
        def spawn() -> None:
            task = self._loop.create_task(run())
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

        try:
            self._loop.call_soon_threadsafe(spawn)
        except RuntimeError:
            raise _loop_has_ended() from None

    def is_running(self) -> bool:
        return self._loop.is_running()
