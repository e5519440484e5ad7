"""Writes the trace of each process to an NDJSON file, and merges the files of one machine.

A line has the keys that ``RaftTrace.tla`` reads, and ``ns``, the time of the machine's monotonic
clock. A server writes each line before it carries out the action, so the merged trace contains the
sending of a message before its receipt.
"""

import heapq
import json
import os
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from tests.support.raft.trace_lines import Line, Lines
from tests.support.raft.traced_machine import Tracer

MOST_BYTES: Final = 16 << 20
"""A cluster in a test writes about 100 KiB. TLC needs minutes for 1 % of this limit."""
_CUT: Final = "cut"


@contextmanager
def trace_to(path: Path, *, most_bytes: int = MOST_BYTES) -> Iterator[Tracer]:
    """Append the trace of this process's server to the file at ``path``, unbuffered.

    A trace that would exceed ``most_bytes`` ends with a ``cut`` line, which ``merged`` rejects.
    """
    file = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    written = os.fstat(file).st_size

    def say(line: Line) -> None:
        nonlocal written
        if written >= most_bytes:
            return
        text = json.dumps({"ns": time.monotonic_ns(), **line}, default=sorted)
        written += len(text) + 1
        if written >= most_bytes:
            text = json.dumps({"ns": time.monotonic_ns(), "do": _CUT, "i": line["i"]})
        os.write(file, text.encode() + b"\n")

    try:
        yield Lines(say).take
    finally:
        os.close(file)


def merged(paths: Iterable[Path]) -> list[Line]:
    """Return the lines of all files in the order in which they were written.

    An incomplete last line comes from a process that was killed, and is ignored.

    Raises:
        ValueError: a trace was cut at its size limit, or a line is damaged.

    """
    lines = list(heapq.merge(*map(_lines, paths), key=lambda line: line["ns"]))
    for line in lines:
        del line["ns"]
    return lines


def _lines(path: Path) -> Iterator[Line]:
    *texts, _ = path.read_text().split("\n")
    for number, text in enumerate(texts, 1):
        try:
            line: Line = json.loads(text, object_hook=_with_sets)
        except ValueError as error:
            raise ValueError(f"{path}, line {number}: {error}") from error
        if line["do"] == _CUT:
            raise ValueError(f"{path}, line {number}: the trace was cut at its size limit")
        yield line


def _with_sets(found: dict[str, Any]) -> dict[str, Any]:
    """Convert the members of a configuration to sets, which JSON does not have."""
    if found.keys() == {"voters", "others"}:
        return {key: frozenset(members) for key, members in found.items()}
    return found
