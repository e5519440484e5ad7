"""Builds and runs ``go/main.go``, which checks histories with porcupine, a linearisability checker."""

import json
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tests.support.processes.go_build import build_go_program
from tests.system.chaos.history import Operation, judged, write_judged

_SOURCES: Final = Path(__file__).resolve().parent / "go"
_CHECK_TIMEOUT_S: Final = 600
_CHECK_CID_TIMEOUT: Final = "60s"
"""A CID has some hundred calls. Their check usually takes milliseconds."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """Porcupine's result: the CIDs that are not linearisable, and those whose check timed out."""

    operations: int
    illegal: tuple[str, ...]
    undecided: tuple[str, ...]


def build_checker() -> Path:
    """Return the program's path. Builds the program if its sources changed.

    Concurrent callers wait for one build.

    Raises:
        GoBuildError: the build failed or timed out.

    """
    return build_go_program(_SOURCES)


def check(checker: Path, history: Sequence[Operation], folder: Path) -> Verdict:
    """Check ``history``. Writes the checker's input and drawings of failed CIDs to ``folder``."""
    asked = folder / "judged.ndjson"
    write_judged(asked, judged(history))
    ran = subprocess.run(
        [str(checker), "-history", str(asked), "-html", str(folder),
         "-timeout", _CHECK_CID_TIMEOUT],
        capture_output=True, text=True, check=False, timeout=_CHECK_TIMEOUT_S,
    )  # fmt: skip
    if ran.returncode != 0:
        raise RuntimeError(f"the checker failed: {ran.stderr}")
    said = json.loads(ran.stdout)
    return Verdict(said["operations"], tuple(said["illegal"]), tuple(said["undecided"]))
