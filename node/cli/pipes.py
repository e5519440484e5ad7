"""What a command does when the reader of its output has ended, as in ``raft-node pin ls | head``.

Invariants:

1. A closed pipe causes no message.
2. A command that only lists ends at once, with the exit code 0.
3. Any other command finishes its work without output. So a change is not left half done, and the exit
   code tells its result.

A backup or an export is of no use in part, so ``node.cli.export_target`` reports its closed pipe as an error.
"""

from __future__ import annotations

import io
import os
import stat
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Final, TextIO

import click

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer

_LISTINGS: Final = frozenset({"cat", "ls", "pin ls", "pin status", "snapshot inspect"})


def guard_pipes(context: click.Context) -> None:
    """Prepare the standard output and standard error of the process for the command of ``context``."""
    name = context.command_path.partition(" ")[2]
    if name in {"", "daemon"}:
        return
    is_listing = name in _LISTINGS or bool(context.params.get("watch"))
    sys.stdout = _guarded(sys.stdout, ends_command=is_listing)
    sys.stderr = _guarded(sys.stderr, ends_command=False)


def _guarded(stream: TextIO, *, ends_command: bool) -> TextIO:
    # Any other stream has a guard already, or belongs to a program that has redirected the output.
    if stream not in (
        sys.__stdout__,
        sys.__stderr__,
    ):
        return stream
    with suppress(OSError):
        if isinstance(stream, io.TextIOWrapper) and _is_pipe(stream.fileno()):
            stream.flush()
            buffer = io.BufferedWriter(_Pipe(stream.fileno(), ends_command=ends_command))
            is_prompt = bool(stream.line_buffering or stream.write_through)
            return io.TextIOWrapper(
                buffer, stream.encoding, stream.errors, line_buffering=is_prompt
            )
    return stream


def _is_pipe(descriptor: int) -> bool:
    mode = os.fstat(descriptor).st_mode
    return stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode)  # Some shells join programs by sockets.


class _Pipe(io.FileIO):
    """Drops the bytes that nobody reads."""

    def __init__(self, descriptor: int, *, ends_command: bool) -> None:
        super().__init__(descriptor, "w", closefd=False)
        self._ends_command = ends_command

    def write(self, data: ReadableBuffer, /) -> int:
        try:
            return super().write(data)
        except BrokenPipeError:
            if self._ends_command:
                self._ends_command = False  # Python flushes once more at exit.
                sys.exit(0)
            return memoryview(data).nbytes
