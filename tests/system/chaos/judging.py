"""Checks the history and the final state of a run with all available checks."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.system.chaos.checking import check
from tests.system.chaos.history import Operation, impossible_reads, lost_writes, write_history


@dataclass(frozen=True, slots=True)
class Judgement:
    """The violations and lost writes of a run. ``operations`` is the number of checked calls."""

    operations: int
    violations: list[str]
    lost: list[Operation]


def judge(
    checker: Path, history: Sequence[Operation], final: Mapping[str, str] | None, folder: Path
) -> Judgement:
    """Check a history and the ``final`` state (value by CID), and write both to ``folder``.

    If the peers did not reach a common state, ``final`` is None, and lost writes cannot be found.
    """
    write_history(folder / "history.ndjson", history)
    (folder / "final.json").write_text(json.dumps(final, indent=1) + "\n")
    verdict = check(checker, history, folder)
    violations = [f"{cid} is not linearisable" for cid in verdict.illegal]
    violations += [f"{cid}: the judge did not finish" for cid in verdict.undecided]
    violations += [f"impossible: {read}" for read in impossible_reads(history)]
    lost = [] if final is None else lost_writes(history, final)
    return Judgement(verdict.operations, violations, lost)
