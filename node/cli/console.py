"""Output of commands: coloured on a terminal, plain in a pipe, or JSON."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING

import click

from node.escaping import escape_controls, json_text

if TYPE_CHECKING:
    from rich.console import Console


_PIPE_WIDTH = 10_000
"""Wide enough that rich never breaks a line in a pipe."""


def new_console(*, stderr: bool = False) -> Console:
    """Return a console on standard output or standard error."""
    from rich.console import Console

    console = Console(stderr=stderr, highlight=False, soft_wrap=True)
    if not console.is_terminal:
        console.width = _PIPE_WIDTH
    return console


def warn(message: str) -> None:
    """Print a warning on standard error."""
    from rich.text import Text

    new_console(stderr=True).print(Text.assemble(("warning: ", "yellow"), escape_controls(message)))


def print_json(value: object) -> None:
    """Print one JSON value on one line."""
    click.echo(json_text(value))


def print_answer(value: object, text: str, *, is_json: bool) -> None:
    """Print ``value`` as JSON, or ``text``."""
    if is_json:
        print_json(value)
    else:
        click.echo(escape_controls(text))


def print_fields(fields: Mapping[str, str]) -> None:
    """Print names and values in two columns."""
    from rich.text import Text

    console = new_console()
    width = max(map(len, fields), default=0)
    for name, value in fields.items():
        console.print(Text.assemble((name.ljust(width), "cyan"), "  ", escape_controls(value)))


def print_table(
    columns: Sequence[str],
    rows: Sequence[Sequence[str]],
    *,
    right: Sequence[str] = (),
    styles: Mapping[str, str] | None = None,
) -> None:
    """Print ``rows`` below a heading, and nothing if there are none.

    Columns named in ``right`` are aligned to the right. ``styles`` maps a cell's text to its style.
    """
    from rich.text import Text

    if not rows:
        return
    rows = [[escape_controls(cell) for cell in row] for row in rows]
    console = new_console()
    widths = [max([len(name), *(len(row[i]) for row in rows)]) for i, name in enumerate(columns)]

    def line(cells: Sequence[str]) -> Text:
        text = Text()
        for name, cell, width in zip(columns, cells, widths, strict=True):
            padded = cell.rjust(width) if name in right else cell.ljust(width)
            text.append(padded, (styles or {}).get(cell, "")).append("  ")
        text.rstrip()
        return text

    heading = line([name.upper() for name in columns])
    heading.stylize("bold")
    console.print(heading)
    for row in rows:
        console.print(line(row))


@contextmanager
def progress_bar(total: int, *, is_bytes: bool = False) -> Iterator[Callable[[int], None]]:
    """Show a bar with the rate and the remaining time on a terminal.

    The yielded function adds a number of items, or of bytes, to those that are done.
    """
    from rich.progress import (
        BarColumn,
        DownloadColumn,
        MofNCompleteColumn,
        Progress,
        TimeRemainingColumn,
        TransferSpeedColumn,
    )

    console = new_console(stderr=True)
    counts = (
        (DownloadColumn(), TransferSpeedColumn())
        if is_bytes
        else (MofNCompleteColumn(), "{task.fields[rate]}")
    )
    columns = (BarColumn(), *counts, TimeRemainingColumn())
    with Progress(
        *columns, console=console, transient=True, disable=not console.is_terminal
    ) as progress:
        task = progress.add_task("", total=total, rate="")

        def advance(count: int) -> None:
            progress.advance(task, count)
            progress.update(task, rate=f"{progress.tasks[0].speed or 0:.0f}/s")

        yield advance
