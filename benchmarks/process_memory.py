"""Reads the resident memory of a daemon. Linux only."""

from __future__ import annotations

from pathlib import Path

from benchmarks.validity import InvalidRun
from tests.system.daemons import Daemon


def resident_bytes(daemon: Daemon) -> int:
    return _status_bytes(daemon, "VmRSS:")


def peak_bytes(daemon: Daemon) -> int:
    """Return the largest resident size since :func:`reset_peak`."""
    return _status_bytes(daemon, "VmHWM:")


def reset_peak(daemon: Daemon) -> None:
    (_proc(daemon) / "clear_refs").write_text("5")


def _status_bytes(daemon: Daemon, field: str) -> int:
    words = (_proc(daemon) / "status").read_text().split()
    return int(words[words.index(field) + 1]) * 1024


def _proc(daemon: Daemon) -> Path:
    if daemon.process is None or daemon.process.poll() is not None:
        raise InvalidRun(f"a daemon has ended: {daemon.said()[-400:]}")
    return Path(f"/proc/{daemon.process.pid}")
