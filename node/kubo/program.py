"""Finds the program ``ipfs``, or installs it. These functions block."""

import errno
import fcntl
import os
import platform
import re
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from node.config.folder_access import explain
from node.errors import NodeError
from node.kubo.builds import BUILDS, INSTALL_S, Archive, DownloadFailed, Package
from node.kubo.commands import POLL_S, attempts, kubo_environment, publish, run_command

_OLDEST: Final = (0, 39)
"""The first release that can remove a damaged block."""
_OWN_KUBO: Final = (
    "put Kubo 0.39 or later on the PATH (https://docs.ipfs.tech/install/command-line/)"
)
_INSTALL_MB: Final = 300
"""The room for a download and the program that is unpacked from it."""


def find_program(folder: Path) -> Path | None:
    """Return a recent ``ipfs`` from the PATH, else the one that was installed into ``folder``."""
    return next((program for program in _candidates(folder) if not _why_unusable(program)), None)


def install_program(folder: Path, tell: Callable[[str], None]) -> Path:
    """Install Kubo into ``folder``, whose lock the caller holds. ``tell`` announces the download.

    Raises:
        NodeError: nothing was installed. The message names the remedy.

    """
    # A user who has a Kubo must learn why it is not used, above all if the download fails too.
    unusable = "".join(
        f"{program} {why}; " for program in _candidates(folder) if (why := _why_unusable(program))
    )
    system = f"{platform.system()} {platform.machine()}"
    if (build := BUILDS.get(system)) is None:
        raise NodeError(f"{unusable}there is no download of Kubo for {system}; {_OWN_KUBO}")
    tell(
        f"{unusable or 'no `ipfs` is on the PATH; '}"
        f"installing Kubo {build.version} from {build.source} in {folder}"
    )
    download = folder / ".download"
    try:
        shutil.rmtree(download, ignore_errors=True)
        download.mkdir()
        program = build.fetch(download)
        if why := _why_unusable(program):
            raise NodeError(
                f"{unusable}the downloaded Kubo {why}. Correct that, or put a Kubo 0.39 or later that "
                "runs here on the PATH, such as the one from this system's own packages"
            )
        publish(program, folder / "ipfs")  # Kubo needs no other file.
    except OSError as error:
        raise NodeError(unusable + _describe_failure(error, build, folder)) from error
    finally:
        shutil.rmtree(download, ignore_errors=True)
    return folder / "ipfs"


@contextmanager
def locked(folder: Path) -> Iterator[None]:
    """Wait until no other process installs into ``folder``, and keep others out during the block."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        for _ in attempts(INSTALL_S):
            with suppress(BlockingIOError):
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            time.sleep(POLL_S)
        else:
            raise TimeoutError(f"another process still installs into {folder}")
        yield
    finally:
        fcntl.flock(descriptor, fcntl.LOCK_UN)  # A forked child may share the descriptor.
        os.close(descriptor)


def _describe_failure(error: OSError, build: Package | Archive, folder: Path) -> str:
    if isinstance(error, DownloadFailed):
        return (
            f"cannot download Kubo from {build.source}. Check the network and any proxy (HTTPS_PROXY) "
            f"and try again, or {_OWN_KUBO}. The cause: {error}"
        )
    if error.errno in {errno.ENOSPC, errno.EDQUOT}:
        return (
            f"cannot install Kubo in {folder}: {error.strerror}. Make room for {_INSTALL_MB} MB there "
            f"and try again, or {_OWN_KUBO}"
        )
    return f"cannot install Kubo: {explain(error).rstrip('.')}. Correct that, or {_OWN_KUBO}"


def _candidates(folder: Path) -> list[Path]:
    on_path = shutil.which("ipfs")
    programs = [*([Path(on_path).absolute()] if on_path else []), folder / "ipfs"]
    return [program for program in programs if os.path.exists(program)]  # noqa: PTH110 - never raises


def _why_unusable(program: Path) -> str:
    """Return the end of a sentence about ``program``, or "" if it is a recent Kubo that runs."""
    # Even this command reads a repository's configuration, and fails if that is damaged.
    environment = kubo_environment(Path("/nonexistent"))
    try:
        code, output = run_command([program, "version"], environment=environment)
    except FileNotFoundError:  # The program exists, so the missing file is its loader.
        return (
            "cannot run on this system, which lacks the program's loader (on Alpine, that of glibc)"
        )
    except OSError as error:
        if _is_on_noexec_disk(program):
            return "cannot run, because its disk is mounted with noexec"
        return f"cannot run: {error.strerror or error}"
    if not (found := re.search(r"ipfs version (\d{1,9})\.(\d{1,9})", output)):
        said = " ".join(output.split())[:200] or f"it has ended with code {code}"
        return f"does not tell its version: {said}"
    is_recent = (int(found[1]), int(found[2])) >= _OLDEST
    return "" if is_recent else f"is Kubo {found[1]}.{found[2]}, which is too old"


def _is_on_noexec_disk(program: Path) -> bool:
    noexec = getattr(os, "ST_NOEXEC", 0)  # Python on macOS lacks this flag.
    with suppress(OSError):
        return bool(os.statvfs(program).f_flag & noexec)
    return False
