"""The history of client calls, and the checks of a history that porcupine is not needed for.

The outcome of a call is *done*, *not-done* or *unknown*. An unknown write may take effect at any time
after it began, or never. Every pin writes a distinct value.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass
from itertools import groupby
from pathlib import Path
from typing import Final, Literal, TypeAlias

Kind: TypeAlias = Literal["pin", "unpin", "read"]
Outcome: TypeAlias = Literal["done", "not-done", "unknown"]

ABSENT: Final = ""
"""The value that a read of an unpinned CID returns."""


@dataclass(frozen=True, slots=True)
class Operation:
    """One call. ``value`` is the value that a pin wrote or that a read returned. Times are monotonic."""

    client: int
    peer: int
    kind: Kind
    cid: str
    value: str
    invoke_ns: int
    return_ns: int
    outcome: Outcome
    detail: str = ""
    """The error message of a call that is not *done*."""


def write_history(path: Path, history: Iterable[Operation]) -> None:
    """Write one JSON line per call."""
    with path.open("w") as file:
        file.writelines(json.dumps(asdict(call)) + "\n" for call in history)


def read_history(path: Path) -> list[Operation]:
    """Read a file of :func:`write_history`."""
    return [Operation(**json.loads(line)) for line in path.read_text().splitlines()]


def judged(history: Iterable[Operation]) -> list[Operation]:
    """Return the calls that a linearisability checker must explain.

    Calls that were not done, reads without a response, and unknown pins whose value was never read are
    left out. Such a pin does not affect the result: it can be the last call of any valid order, and it can
    be removed from any valid order, because only a write can directly follow it.
    """
    history = list(history)
    seen = {call.value for call in history if call.kind == "read" and call.outcome == "done"}
    return [call for call in history if _is_judged(call, seen)]


def _is_judged(call: Operation, seen: set[str]) -> bool:
    match call.outcome, call.kind:
        case "done", _:
            return True
        case "unknown", "pin":
            return call.value in seen
        case "unknown", "unpin":
            return True
    return False


def write_judged(path: Path, calls: Iterable[Operation]) -> None:
    """Write ``calls`` for the checker (``go/main.go``). Unknown calls have no return time."""
    with path.open("w") as file:
        for call in calls:
            line = {
                "kind": call.kind,
                "cid": call.cid,
                "value": call.value,
                "client": call.client,
                "invoke": call.invoke_ns,
                "return": call.return_ns if call.outcome == "done" else None,
            }
            file.write(json.dumps(line) + "\n")


def impossible_reads(history: Sequence[Operation]) -> list[Operation]:
    """Return the reads of a value that was never written to the CID, or whose write was not done."""
    possible = {
        (call.cid, call.value)
        for call in history
        if call.kind == "pin" and call.outcome != "not-done"
    }
    return [
        call
        for call in history
        if call.kind == "read"
        and call.outcome == "done"
        and call.value != ABSENT
        and (call.cid, call.value) not in possible
    ]


def lost_writes(history: Iterable[Operation], final: Mapping[str, str]) -> list[Operation]:
    """Return the acknowledged writes that are lost in the ``final`` state (value by CID).

    A write is not lost if the final value is its own, or that of a write which may have taken effect
    later: an unknown write, or one that ended after this write began.
    """
    lost: list[Operation] = []
    writes = [call for call in history if call.kind != "read" and call.outcome != "not-done"]
    for cid, group in groupby(sorted(writes, key=lambda call: call.cid), lambda call: call.cid):
        calls = list(group)
        value = final.get(cid, ABSENT)
        causes = [call for call in calls if _writes(call) == value]
        if any(call.outcome == "unknown" for call in causes):
            continue
        latest_ns = max((call.return_ns for call in causes), default=-1)
        lost += [c for c in calls if c.outcome == "done" and c.invoke_ns > latest_ns]
    return lost


def _writes(call: Operation) -> str:
    return call.value if call.kind == "pin" else ABSENT
