"""Tells systemd when the daemon is ready, that it still runs, when it stops, and why it cannot start.

The protocol is that of ``sd_notify(3)``: datagrams to the socket in ``NOTIFY_SOCKET``. Units use it with
``Type=notify`` and ``WatchdogSec=``.
"""

import logging
import os
import socket
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from typing import Final

import trio

from node.escaping import escape_controls

_US_PER_S: Final = 1_000_000
_START_REPORT_S: Final = 10
_MAX_STATUS_CHARS: Final = 600
"""systemd drops a message of more than 4096 bytes."""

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


def is_under_systemd(environ: Mapping[str, str]) -> bool:
    """Tell whether systemd expects reports from this process."""
    return bool(environ.get("NOTIFY_SOCKET"))


def report_status(environ: Mapping[str, str], text: str) -> None:
    """Set the line that ``systemctl status`` shows. This never waits, because the log has the text, too."""
    if address := environ.get("NOTIFY_SOCKET"):
        message = f"STATUS={escape_controls(text)[:_MAX_STATUS_CHARS]}".encode(errors="replace")
        with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            sender.sendto(message, socket.MSG_DONTWAIT, _path(address))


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


def _path(address: str) -> str:
    # A leading @ stands for the zero byte of a socket without a file.
    return "\0" + address[1:] if address.startswith("@") else address


async def _notify(address: str, message: str) -> None:
    with trio.socket.socket(trio.socket.AF_UNIX, trio.socket.SOCK_DGRAM) as sender:
        try:
            await sender.sendto(message.encode(), _path(address))
        except OSError as error:
            logger.warning("cannot send %s to systemd at %s: %s", message, address, error)
