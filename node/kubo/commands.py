"""Runs the short commands that set Kubo up. These functions block, so a peer calls them in a thread."""

import os
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

POLL_S: Final = 0.1
_HIDDEN_VARIABLES: Final = (
    *("CLUSTER_", "RAFT_NODE_"),  # They may hold secrets.
    *(
        "IPFS_",
        "LIBP2P_",
        "OTEL_",
        "GOLOG_FILE",
        "GOLOG_OUTPUT",
    ),  # They are meant for other programs.
    *("NOTIFY_SOCKET", "WATCHDOG_", "LISTEN_"),  # Kubo would report to systemd in the peer's name.
)


def kubo_environment(repository: Path) -> dict[str, str]:
    """Return the environment of a Kubo that uses ``repository``."""
    kept = {n: text for n, text in os.environ.items() if not n.startswith(_HIDDEN_VARIABLES)}
    # Kubo reads deny lists from XDG_CONFIG_HOME, and a service may have no access to its user's home.
    return kept | {"IPFS_PATH": str(repository), "XDG_CONFIG_HOME": str(repository)}


def attempts(timeout_s: float) -> Iterator[None]:
    """Yield until ``timeout_s`` has passed. In a thread of trio, raise ``Cancelled`` with its task."""
    deadline_s = time.monotonic() + timeout_s
    while time.monotonic() < deadline_s:
        with suppress(RuntimeError):  # This is no thread of trio.
            trio.from_thread.check_cancelled()
        yield


def run_command(
    command: Sequence[str | Path],
    *,
    timeout_s: float = 60.0,
    environment: Mapping[str, str] | None = None,
) -> tuple[int, str]:
    """Return the exit code and the output of ``command``. Raises ``OSError``, also for a timeout."""
    with subprocess.Popen(  # noqa: S603
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        env=environment,
    ) as child:
        try:
            for _ in attempts(timeout_s):
                with suppress(subprocess.TimeoutExpired):
                    output, _ = child.communicate(timeout=POLL_S)
                    return child.returncode, output.decode(errors="replace")
        finally:
            child.kill()
    raise TimeoutError(f"{command[0]} has not ended within {timeout_s:g} s")


def publish(new: Path, target: Path) -> None:
    """Sync the file or the tree ``new``, and then rename it to ``target`` durably."""
    for path in (*new.rglob("*"), new):
        sync_path(path)
    new.rename(target)
    sync_path(target.parent)
    sync_path(target.parent.parent)  # The parent may be new, too.


def sync_path(path: Path) -> None:
    """Make the file or the folder ``path`` durable. Raises ``OSError``."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
