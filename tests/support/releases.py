"""The source of earlier releases, and the data that they wrote.

Both are archives among the fixtures, so the tests also run in a checkout without history.
tests/project/compatibility/README.md says how to add a release.
"""

import sys
import tarfile
from pathlib import Path
from typing import Final

from tests.support.paths import VECTORS

RELEASES: Final = (
    "1bc56ef", "0725d88", "aa3958b", "6ca4be5", "05b86cb", "f573ea6", "0b93c5c", "6f1cf11",
)  # fmt: skip
"""The commits of the releases 0.1 to 0.8."""
VERSIONS: Final = dict.fromkeys(RELEASES[:3], "0.1.0") | {
    "6ca4be5": "0.4.0",
    "05b86cb": "0.5.0",
    "f573ea6": "0.6.0",
    "0b93c5c": "0.7.0",
    "6f1cf11": "0.8.0",
}
"""What each release calls itself."""

FIXTURES: Final = VECTORS / "fixtures" / "raft-node"


def extract_release(release: str, target: Path) -> Path:
    """Put the four packages and ``examples/`` of ``release`` into ``target``, and return it."""
    # The code reads its version from the first installed distribution on Python's path.
    installed = target / f"raft_over_libp2p-{VERSIONS[release]}.dist-info"
    installed.mkdir(parents=True, exist_ok=True)
    (installed / "METADATA").write_text(f"Name: raft-over-libp2p\nVersion: {VERSIONS[release]}\n")
    return extract_fixture(f"source-of-{release}", target)


def extract_fixture(name: str, target: Path) -> Path:
    """Extract ``<name>.tar.xz`` into ``target``, and return it."""
    return extract_archive(FIXTURES / f"{name}.tar.xz", target)


def extract_archive(path: Path, target: Path) -> Path:
    """Extract a tar file that this project made into ``target``, and return it."""
    with tarfile.open(path) as archive:
        archive.extractall(target, filter="data")
        for member in archive:
            if member.isdir():  # The filter ignores the modes of folders.
                (target / member.name).chmod(member.mode)
    return target


def python_of(source: Path) -> tuple[str, ...]:
    """Return the command of a Python that imports the packages in ``source``, not today's."""
    return ("env", f"PYTHONPATH={source}", sys.executable, "-P")


def program_of(release: str, target: Path) -> tuple[str, ...]:
    """Extract ``release`` into ``target``, and return its command ``raft-node``, for ``Daemon.program``."""
    return (*python_of(extract_release(release, target)), "-m", "node.cli.main")
