"""Builds and runs ``go/bolt``, which opens BoltDB files of this project with both BoltDB libraries."""

import json
import subprocess
from pathlib import Path
from typing import Final, Literal, TypeAlias

from tests.support.processes.go_build import build_go_program

Generation: TypeAlias = Literal["bolt", "bbolt"]
"""boltdb/bolt 1.3.1, which IPFS Cluster uses, and bbolt, which raft-boltdb/v2 uses."""

_RUN_TIMEOUT_S: Final = 60


def build_bolt() -> Path:
    """Return the program's path. Builds the program if its sources changed."""
    return build_go_program("bolt")


def run_bolt(binary: Path, what: str, generation: Generation, file: Path, *numbers: int) -> str:
    """Run one command of ``go/bolt/main.go``, which must succeed, and return its output."""
    ran = subprocess.run(
        [str(binary), what, generation, str(file), *map(str, numbers)],
        capture_output=True, text=True, timeout=_RUN_TIMEOUT_S,
    )  # fmt: skip
    assert ran.returncode == 0, ran.stderr
    return ran.stdout


def check_file(binary: Path, generation: Generation, file: Path) -> dict[str, dict[bytes, bytes]]:
    """Check ``file`` with BoltDB's own consistency check, and return its buckets."""
    found: dict[str, dict[str, str]] = json.loads(run_bolt(binary, "check", generation, file))
    return {
        bucket: {bytes.fromhex(key): bytes.fromhex(value) for key, value in items.items()}
        for bucket, items in found.items()
    }
