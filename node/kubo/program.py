"""Finds the program ``ipfs``, or installs it from conda-forge.

A download is run or installed only if its SHA-256 is in ``BUILDS``. The channel's index is not trusted.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import platform
import re
import shutil
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from node.errors import NodeError
from node.kubo.commands import POLL_S, attempts, kubo_environment, publish, run_command


class Build(NamedTuple):
    """A package of Kubo on conda-forge."""

    name: str
    package_sha256: str
    program_sha256: str
    """Of the package's file ``bin/ipfs``."""


VERSION: Final = "0.40.1"
"""The release that a peer installs."""
BUILDS: Final = {
    "Linux x86_64": Build(
        "hfc2019e_0",
        "ca5111872d9d685248abaab677b868004290026e73861ce2e4916f8d8af20312",
        "1601266f4374aed82578c8c4c986959f5b4f742fcc0a6155476c94e18c56d926",
    ),
}
"""By the output of ``uname -sm``. Each must pass ``make test-versions ARGS=kubo-managed`` on its platform."""
INSTALL_S: Final = 1800.0
"""The time limit of an installation. It allows a download of 100 MB at 0.5 Mbit/s."""
_OLDEST: Final = (0, 39)
"""The first release that can remove a damaged block."""
_OWN_KUBO: Final = (
    "put Kubo 0.39 or later on the PATH (https://docs.ipfs.tech/install/command-line/)"
)


class _NoInstaller(OSError):
    """The package py-rattler is missing."""


def find_program(folder: Path) -> Path | None:
    """Return a recent ``ipfs`` from the PATH, else the one that was installed into ``folder``."""
    on_path = shutil.which("ipfs")
    programs = [*([Path(on_path).absolute()] if on_path else []), folder / "ipfs"]
    for program in programs:
        with suppress(OSError):
            if _release(program) >= _OLDEST:
                return program
    return None


def install_program(folder: Path, tell: Callable[[str], None]) -> Path:
    """Install Kubo into ``folder``, whose lock the caller holds. ``tell`` announces the download.

    Raises:
        NodeError: nothing was installed. The message names the remedy.

    """
    system = f"{platform.system()} {platform.machine()}"
    if (build := BUILDS.get(system)) is None:
        raise NodeError(f"there is no tested download of Kubo for {system}; {_OWN_KUBO}")
    tell(f"no recent `ipfs` is on the PATH; installing Kubo {VERSION} from conda-forge in {folder}")
    packages = folder / ".download"
    try:
        download([f"kubo=={VERSION}[build={build.name},sha256={build.package_sha256}]"], packages)
        if not _has_sha256(packages / "bin/ipfs", build.program_sha256):
            raise NodeError(
                f"the downloaded Kubo {VERSION} has the wrong SHA-256, so it was not run or installed. "
                f"Check your proxy or mirror, or {_OWN_KUBO}"
            )
        _release(packages / "bin/ipfs")  # The disk may be mounted with noexec.
        publish(packages / "bin/ipfs", folder / "ipfs")  # Kubo needs no other file.
    except OSError as error:
        remedy = "Check the network, any proxy or mirror, and the disk,"
        if isinstance(error, _NoInstaller):
            remedy = "Install the Python package py-rattler"
        raise NodeError(
            f"cannot install Kubo from conda-forge. {remedy} and try again, or {_OWN_KUBO}. "
            f"The cause: {error}"
        ) from error
    finally:
        shutil.rmtree(packages, ignore_errors=True)
    return folder / "ipfs"


def download(specs: Sequence[str], folder: Path) -> None:
    """Replace ``folder`` with the packages ``specs`` of conda-forge. Raises ``OSError``."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    script = Path(__file__).with_name("conda_forge.py")
    code, output = run_command(
        [sys.executable, "-P", script, str(os.getpid()), folder, *specs], timeout_s=INSTALL_S
    )
    if code:
        kind = _NoInstaller if "No module named 'rattler'" in output else OSError
        raise kind(" ".join(output.split()) or f"the installer has ended with code {code}")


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


def _has_sha256(path: Path, sha256: str) -> bool:
    if path.is_symlink() or not path.is_file():  # A link would lose its target after the download.
        return False
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest() == sha256


def _release(program: Path) -> tuple[int, int]:
    # Even this command reads a repository's configuration, and fails if that is damaged.
    environment = kubo_environment(Path("/nonexistent"))
    _, output = run_command([program, "version"], environment=environment)
    if found := re.search(r"ipfs version (\d{1,9})\.(\d{1,9})", output):
        return int(found[1]), int(found[2])
    raise OSError(f"{program} does not tell its version")
