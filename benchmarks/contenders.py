"""The Raft implementations that are compared."""

import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from benchmarks.results import OURS
from tests.support.processes.go_build import build_go_peer
from tests.support.processes.launcher import PYTHON_PEER


@dataclass(frozen=True, slots=True)
class Contender:
    """A program that runs one peer: a test peer of ``tests/support/processes``, or a ``library_peer``."""

    name: str
    command: Callable[[], Sequence[str]]
    """Returns the command line. Builds the program first, if necessary."""
    is_library: bool = False
    """Whether the program has only the commands of ``library_peer``."""

    def __str__(self) -> str:
        return self.name


def library(name: str, module: str, *flags: str) -> Contender:
    """Return a contender whose Python ``module`` calls ``library_peer.serve``."""
    return Contender(name, lambda: [sys.executable, "-m", module, *flags], is_library=True)


def _go(name: str, store: str) -> Contender:
    return Contender(name, lambda: [str(build_go_peer()), "--security=noise", f"--store={store}"])


PYTHON: Final = Contender(OURS, lambda: PYTHON_PEER)
GO: Final = _go("Go", "bolt")
GO_IN_MEMORY: Final = _go("Go in memory", "inmem")
PYSYNCOBJ: Final = library("PySyncObj tuned", "benchmarks.pysyncobj_peer", "--tuned")
PYSYNCOBJ_DEFAULT: Final = library("PySyncObj default", "benchmarks.pysyncobj_peer")
