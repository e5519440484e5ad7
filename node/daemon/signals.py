"""The signals of a daemon: SIGTERM and SIGINT stop it, and SIGHUP reloads its configuration."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Final

import trio

from node import limits
from node.errors import ExitCode

_TERMINAL_CHECK_S: Final = 10.0


@dataclass(frozen=True, slots=True)
class Signals:
    """What the operator wants the daemon to do."""

    stop: trio.Event
    reload: trio.MemoryReceiveChannel[None]
    """Has an item after SIGHUP."""


@asynccontextmanager
async def receive_signals() -> AsyncIterator[Signals]:
    """Receive signals until the block ends.

    A second signal to stop ends the process at once. Otherwise the process ends at most ``SHUTDOWN_S``
    after the first one.
    """
    stop = trio.Event()
    wants_reload, reload = trio.open_memory_channel[None](1)
    # `nohup` lets a daemon outlive its terminal: it starts it with SIGHUP ignored.
    had_terminal = _has_terminal() and signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN

    async def notice_lost_terminal() -> None:
        """After a logout that did not stop the daemon, SIGHUP means a reload."""
        nonlocal had_terminal
        while had_terminal:
            await trio.sleep(_TERMINAL_CHECK_S)
            had_terminal = _has_terminal()

    async def receive(*, task_status: trio.TaskStatus[None]) -> None:
        with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT, signal.SIGHUP) as signals:
            task_status.started()
            async for number in signals:
                # A terminal that closes sends SIGHUP to its programs, too.
                if number == signal.SIGHUP and not (had_terminal and not _has_terminal()):
                    with suppress(trio.WouldBlock):  # A reload is due already.
                        wants_reload.send_nowait(None)
                    continue
                if stop.is_set() and number != signal.SIGHUP:
                    os._exit(ExitCode.NOT_DONE)
                _exit_after(limits.SHUTDOWN_S)
                stop.set()

    async with trio.open_nursery() as nursery:
        await nursery.start(receive)
        nursery.start_soon(notice_lost_terminal)
        yield Signals(stop, reload)
        nursery.cancel_scope.cancel()


def _has_terminal() -> bool:
    """Tell whether a terminal controls this process, also if its output goes to a file."""
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY))
    except OSError:
        return False
    return True


def _exit_after(seconds: float) -> None:
    """End the process after ``seconds``, even if it has not stopped. The log on disk stays intact."""
    timer = threading.Timer(seconds, os._exit, (int(ExitCode.NOT_DONE),))
    timer.daemon = True
    timer.start()
