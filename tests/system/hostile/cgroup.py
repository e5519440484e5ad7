"""Limits the memory of processes with control groups. The kernel kills a process above the limit."""

import contextlib
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

_V1 = Path("/sys/fs/cgroup/memory")
_V2 = Path("/sys/fs/cgroup")


@dataclass(frozen=True)
class MemoryGroup:
    """A control group with a memory limit (cgroup version 1 or 2)."""

    path: Path
    is_v2: bool

    def add(self, pid: int) -> None:
        (self.path / "cgroup.procs").write_text(str(pid))

    @property
    def most_used_bytes(self) -> int:
        name = "memory.peak" if self.is_v2 else "memory.max_usage_in_bytes"
        return int((self.path / name).read_text())


def _root() -> tuple[Path, bool] | None:
    if os.geteuid() != 0:
        return None
    if (_V1 / "memory.limit_in_bytes").exists():
        return _V1, False
    controllers = _V2 / "cgroup.subtree_control"
    if controllers.exists() and "memory" in controllers.read_text():
        return _V2, True
    return None


def can_limit_memory() -> bool:
    """Return whether this process can create control groups with a memory limit."""
    return _root() is not None


@contextmanager
def limited_memory(name: str, limit_bytes: int) -> Iterator[MemoryGroup]:
    """Create a control group. Its processes must end before the with block does."""
    found = _root()
    if found is None:
        message = "no memory control groups here; see can_limit_memory()"
        raise OSError(message)
    root, is_v2 = found
    group = MemoryGroup(root / f"raft-test-{os.getpid()}-{name}", is_v2)
    group.path.mkdir()
    try:
        limit = "memory.max" if is_v2 else "memory.limit_in_bytes"
        (group.path / limit).write_text(str(limit_bytes))
        yield group
    finally:
        # The kernel releases a process shortly after the parent has waited for it.
        for _ in range(100):
            with contextlib.suppress(OSError):
                group.path.rmdir()
                break
            time.sleep(0.05)
