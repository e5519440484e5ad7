"""Measures the memory, processor time and disk space of a daemon. Linux only."""

import os
from contextlib import suppress
from pathlib import Path

from benchmarks.validity import InvalidRun
from tests.support.processes.daemons import Daemon
from tests.support.processes.kubo import Kubo


def peak_bytes(daemon: Daemon) -> int:
    """Return the largest resident size since :func:`reset_peak`."""
    return _peak_bytes(_proc(daemon))


def kubo_peak_bytes(kubo: Kubo) -> int:
    """Return the largest resident size since the start of ``kubo``."""
    if (process := kubo.process) is None:
        raise InvalidRun("Kubo does not run")
    return _peak_bytes(Path(f"/proc/{process.pid}"))


def _peak_bytes(process: Path) -> int:
    words = (process / "status").read_text().split()
    return int(words[words.index("VmHWM:") + 1]) * 1024


def reset_peak(daemon: Daemon) -> None:
    (_proc(daemon) / "clear_refs").write_text("5")


def processor_s(daemon: Daemon) -> float:
    """Return the time of all threads since the start of the process, also in the kernel."""
    user, system = (_proc(daemon) / "stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def disk_bytes(daemon: Daemon) -> int:
    total = 0
    for folder, _, names in os.walk(daemon.folder):
        for name in names:
            with suppress(FileNotFoundError):  # The daemon removes files meanwhile.
                total += Path(folder, name).stat().st_blocks * 512
    return total


def _proc(daemon: Daemon) -> Path:
    if daemon.process is None or daemon.process.poll() is not None:
        raise InvalidRun(f"a daemon has ended: {daemon.said()[-400:]}")
    return Path(f"/proc/{daemon.process.pid}")
