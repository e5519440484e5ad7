"""Counts the bytes that peers send to each other, from the kernel's statistics of TCP. Linux only."""

import re
import shutil
import subprocess
from collections.abc import Sequence
from typing import Final

from benchmarks.validity import InvalidRun

_LIST: Final = ("ss", "--tcp", "--info", "--numeric", "--no-header", "--oneline")
_RECEIVED: Final = re.compile(r"\bbytes_received:(\d+)")
"""Unlike the sent bytes, these have no retransmissions. ``ss`` omits the field while it is 0."""


def missing_for_traffic() -> str | None:
    """Return what this machine lacks for ``Traffic``, or None."""
    return None if shutil.which(_LIST[0]) else "counting bytes needs `ss` of iproute2"


class Traffic:
    """The TCP connections to and from ``ports``, from now on."""

    def __init__(self, ports: Sequence[int]) -> None:
        self._filter = " or ".join(f"sport = :{port} or dport = :{port}" for port in ports)
        self._before = self._received()

    def total_bytes(self) -> int:
        """Return the bytes of both directions so far, without the headers of TCP and IP."""
        now = self._received()
        if closed := self._before.keys() - now.keys():
            raise InvalidRun(f"the bytes of a closed connection are unknown: {min(closed)}")
        return sum(now.values()) - sum(self._before.values())

    def _received(self) -> dict[str, int]:
        """Return the bytes that each socket has received, by its two addresses."""
        command = [*_LIST, "state", "established", f"( {self._filter} )"]
        listed = subprocess.run(command, capture_output=True, text=True, check=True)
        counts = {}
        for line in listed.stdout.splitlines():
            _receive_queue, _send_queue, local, remote, *_ = line.split()
            received = _RECEIVED.search(line)
            counts[f"{remote} to {local}"] = int(received[1]) if received else 0
        return counts
