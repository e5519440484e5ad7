"""Install programs from conda-forge, without conda and without root.

Invariants:

- A folder is complete only if its file ``.installed`` names the requested packages. That file is
  written last. The next run deletes what an interrupted run left.
- One process at a time changes a folder. It holds a lock on the file ``FOLDER.lock``.
- A child process downloads and unpacks, so the time limit and Ctrl-C end it at once. The child
  inherits the lock, and ends itself after the time limit if its parent was killed.
- Packages contain the path that they were installed at, so a folder is never moved.
"""

from __future__ import annotations

import asyncio
import fcntl
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import IO

CACHE = Path(__file__).resolve().parents[2] / ".cache" / "conda-forge"
"""The place for such folders in this project."""
_POLL_S = 0.1


class InstallFailed(Exception):
    """The packages were not installed; the message says why."""


def install(specs: list[str], folder: Path, *, timeout_s: int = 600) -> Path:
    """Install ``specs`` (such as ``kubo==0.40.1``) and return the folder of their programs.

    ``folder`` belongs to this function, which replaces it unless it has exactly these packages.
    A complete folder needs no network.

    Raises:
        InstallFailed: The installation failed, or took longer than ``timeout_s``.
    """
    folder = folder.resolve()
    marker, wanted = folder / ".installed", "\n".join([str(folder), *sorted(specs), ""])
    deadline_s = time.monotonic() + timeout_s
    try:
        folder.parent.mkdir(parents=True, exist_ok=True)
        with folder.with_name(f"{folder.name}.lock").open("a") as lock:
            _wait_for_lock(lock, deadline_s)
            if not (marker.exists() and marker.read_text() == wanted):
                marker.unlink(missing_ok=True)
                if folder.exists():
                    shutil.rmtree(folder)
                folder.mkdir()
                _run_child(specs, folder, lock, deadline_s)
                marker.write_text(wanted)
    except (TimeoutError, subprocess.TimeoutExpired):
        raise InstallFailed(f"the installation took longer than {timeout_s} s") from None
    except OSError as error:
        raise InstallFailed(str(error)) from error
    return folder / "bin"


def _wait_for_lock(lock: IO[str], deadline_s: float) -> None:
    while time.monotonic() < deadline_s:
        try:
            return fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            time.sleep(_POLL_S)
    raise TimeoutError


def _run_child(specs: list[str], folder: Path, lock: IO[str], deadline_s: float) -> None:
    left_s = max(deadline_s - time.monotonic(), 0)
    child = subprocess.run(  # noqa: S603
        [sys.executable, "-P", __file__, str(int(left_s) + 2), str(folder), *specs],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        pass_fds=[lock.fileno()],
        timeout=left_s,
        check=False,
    )
    if child.returncode:
        # The reason follows the indented lines of the traceback.
        lines = child.stderr.splitlines()
        start = max(
            (n + 1 for n, line in enumerate(lines) if line.startswith("  File ")), default=0
        )
        reason = " ".join(line for line in lines[start:] if not line.startswith("    "))
        raise InstallFailed(reason or f"the installer ended with code {child.returncode}")


async def _download_and_unpack(specs: list[str], folder: Path) -> None:
    import rattler

    downloads = folder / ".downloads"
    records = await rattler.solve(
        ["conda-forge"],
        specs,
        gateway=rattler.Gateway(cache_dir=downloads / "index"),
        virtual_packages=rattler.VirtualPackage.detect(),
    )
    await rattler.install(records, folder, cache_dir=downloads / "packages", show_progress=False)
    shutil.rmtree(downloads)


if __name__ == "__main__":
    signal.alarm(int(sys.argv[1]))
    asyncio.run(_download_and_unpack(sys.argv[3:], Path(sys.argv[2])))
