"""Tells systemd when the daemon is ready, that it still runs, and when it stops.

The protocol is that of ``sd_notify(3)``: datagrams to the socket in ``NOTIFY_SOCKET``. Units use it with
``Type=notify`` and ``WatchdogSec=``.
"""

from __future__ import annotations

import logging
import os
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Final

import trio

_US_PER_S: Final = 1_000_000
_START_REPORT_S: Final = 10

logger = logging.getLogger(__name__)


@asynccontextmanager
async def notifying_systemd(environ: Mapping[str, str]) -> AsyncIterator[None]:
    """Report that the daemon is ready, and that it stops when the block ends without an exception.

    In between, reports from the event loop tell the watchdog that the loop runs. Without systemd,
    this does nothing.
    """
    address = environ.get("NOTIFY_SOCKET")
    if not address:
        yield
        return
    async with trio.open_nursery() as nursery:
        await _notify(address, "READY=1")
        nursery.start_soon(_reassure_watchdog, address, _watchdog_s(environ))
        yield
        await _notify(address, "STOPPING=1")
        nursery.cancel_scope.cancel()


async def ask_systemd_for_time(environ: Mapping[str, str]) -> None:
    """Keep systemd from ending a long start, until cancelled."""
    if address := environ.get("NOTIFY_SOCKET"):
        while True:
            await trio.sleep(_START_REPORT_S)
            await _notify(
                address, f"WATCHDOG=1\nEXTEND_TIMEOUT_USEC={6 * _START_REPORT_S * _US_PER_S}"
            )


async def _reassure_watchdog(address: str, limit_s: float) -> None:
    """Report twice in each ``limit_s``, after which systemd would end the daemon. 0 means no limit."""
    while limit_s:
        await _notify(address, "WATCHDOG=1")
        await trio.sleep(limit_s / 2)


def _watchdog_s(environ: Mapping[str, str]) -> float:
    """Return the unit's ``WatchdogSec=``, or 0 if there is none for this process."""
    if environ.get("WATCHDOG_PID", str(os.getpid())) != str(os.getpid()):
        return 0
    return int(environ.get("WATCHDOG_USEC", "0")) / _US_PER_S


async def _notify(address: str, message: str) -> None:
    # A leading @ stands for the zero byte of a socket without a file.
    path = "\0" + address[1:] if address.startswith("@") else address
    with trio.socket.socket(trio.socket.AF_UNIX, trio.socket.SOCK_DGRAM) as sender:
        try:
            await sender.sendto(message.encode(), path)
        except OSError as error:
            logger.warning("cannot send %s to systemd at %s: %s", message, address, error)
