"""The build of Kubo that each platform downloads, and how it is checked. These functions block.

No server is trusted. ``fetch`` returns a program only if its hash, or its archive's, is in ``BUILDS``.
"""

import errno
import hashlib
import os
import shutil
import sys
import tarfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import IO, ClassVar, Final, cast

from node.kubo.commands import run_command

INSTALL_S: Final = 1800.0
"""The time limit of an installation. It allows a download of 100 MB at 0.5 Mbit/s."""
RELEASES_URL: Final = "https://github.com/ipfs/kubo/releases/download"


class DownloadFailed(OSError):
    """The server was out of reach, refused, or sent other bytes than those of the build."""


@dataclass(frozen=True, slots=True)
class Package:
    """A package of Kubo on conda-forge."""

    source: ClassVar[str] = "conda-forge"
    version: str
    name: str
    package_sha256: str
    program_sha256: str
    """The hash of the file ``bin/ipfs`` in the package."""

    def fetch(self, folder: Path) -> Path:
        """Download the program into the empty ``folder``, and return it. Raises ``OSError``."""
        spec = f"kubo=={self.version}[build={self.name},sha256={self.package_sha256}]"
        install_packages([spec], folder)
        _check_hash(folder / "bin/ipfs", "SHA-256", self.program_sha256)
        return folder / "bin/ipfs"


@dataclass(frozen=True, slots=True)
class Archive:
    """An archive of Kubo's own release."""

    source: ClassVar[str] = "GitHub"
    version: str
    name: str
    sha512: str

    def fetch(self, folder: Path) -> Path:
        """Download the program into the empty ``folder``, and return it. Raises ``OSError``."""
        archive, program = folder / "archive", folder / "ipfs"
        url = f"{RELEASES_URL}/v{self.version}/kubo_v{self.version}_{self.name}.tar.gz"
        _run_downloader("file", archive, url)
        _check_hash(archive, "SHA-512", self.sha512)
        with tarfile.open(archive) as members, program.open("wb") as file:
            shutil.copyfileobj(cast("IO[bytes]", members.extractfile("kubo/ipfs")), file)
        program.chmod(0o755)
        return program


BUILDS: Final[Mapping[str, Package | Archive]] = {
    "Linux x86_64": Package(
        "0.40.1",
        "hfc2019e_0",
        "ca5111872d9d685248abaab677b868004290026e73861ce2e4916f8d8af20312",
        "1601266f4374aed82578c8c4c986959f5b4f742fcc0a6155476c94e18c56d926",
    ),
    "Linux aarch64": Archive(
        "0.43.1",
        "linux-arm64",
        "70f082584651ef78fb5b07448be53bb0adf141aadcb7eea15ffa59bd9ca78fed"
        "46781c2cf5915b3528c591052f97486067fedb0a7a1415abd5bfd44942921501",
    ),
    "Darwin arm64": Archive(
        "0.43.1",
        "darwin-arm64",
        "bc282d781d856736051ce6d216ba47d52bec703f1a54ab5fa20fba26a92e4af3"
        "e8fb131e220cdf01f20205f1effb1a5b7bedbdeff15e8edbbe8e5b01923a7cbb",
    ),
    "Darwin x86_64": Archive(
        "0.43.1",
        "darwin-amd64",
        "efe0c1561595fbf7b5bdc3fc651863697c2bf388eed5f8c94c163f60d9575201"
        "808538abba84f652718f015ad1af6e3c01ced1321ddb2082f934ba8952e4a4ab",
    ),
}
"""The build for each output of ``uname -sm``. ``make test-versions ARGS=kubo-managed`` tests the build of
the machine that runs it."""


def install_packages(specs: Sequence[str], folder: Path) -> None:
    """Install the packages ``specs`` of conda-forge into the empty ``folder``. Raises ``OSError``."""
    _run_downloader("packages", folder, *specs)


def _run_downloader(*arguments: str | Path) -> None:
    script = Path(__file__).with_name("downloader.py")
    try:
        code, output = run_command(
            [sys.executable, "-P", script, str(os.getpid()), *arguments], timeout_s=INSTALL_S
        )
    except TimeoutError as error:
        raise DownloadFailed(f"the download has not ended within {INSTALL_S:g} s") from error
    if not code:
        return
    # py-rattler reports an error of the disk only as text.
    for number in (errno.ENOSPC, errno.EDQUOT):
        if f"[Errno {number}]" in output or f"(os error {number})" in output:
            raise OSError(number, os.strerror(number))
    kind = OSError if output.startswith(("ModuleNotFoundError", "ImportError")) else DownloadFailed
    raise kind(" ".join(output.split()) or f"the downloader has ended with code {code}")


def _check_hash(path: Path, algorithm: str, expected: str) -> None:
    name = algorithm.replace("-", "").lower()
    if path.is_file() and not path.is_symlink():  # A link would lose its target after the download.
        with path.open("rb") as file:
            if hashlib.file_digest(file, name).hexdigest() == expected:
                return
    raise DownloadFailed(f"the download has the wrong {algorithm}, so it was not run or installed")
