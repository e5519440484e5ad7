"""Output of commands: coloured on a terminal, plain in a pipe, or JSON.

Only spinners and progress bars use rich, because its import would take a tenth of a short command's time.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING

import click

from node.escaping import escape_controls, json_text

if TYPE_CHECKING:
    from rich.console import Console


_PIPE_WIDTH = 10_000
"""Wide enough that rich never breaks a line in a pipe."""


def new_console() -> Console:
    """Return a console on standard error, for a spinner or a progress bar."""
    from rich.console import Console

    console = Console(stderr=True, highlight=False, soft_wrap=True)
    if not console.is_terminal:
        console.width = _PIPE_WIDTH
    return console


def styled(text: str, style: str) -> str:
    """Return ``text`` in ``style``, which is "bold", a colour, or "" for none.

    ``click.echo`` removes the style unless it writes to a terminal.
    """
    if not style or os.environ.get("TERM") == "dumb":
        return text
    if style == "bold":
        return click.style(text, bold=True)
    return text if os.environ.get("NO_COLOR") else click.style(text, fg=style)


def print_styled(line: str, *, err: bool = False) -> None:
    """Print a line that has parts from :func:`styled`. ``FORCE_COLOR`` keeps their styles in a pipe."""
    click.echo(line, err=err, color=bool(os.environ.get("FORCE_COLOR")) or None)


def warn(message: str) -> None:
    """Print a warning on standard error."""
    print_styled(styled("warning: ", "yellow") + escape_controls(message), err=True)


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
    width = max(map(len, fields), default=0)
    for name, value in fields.items():
        print_styled(f"{styled(name.ljust(width), 'cyan')}  {escape_controls(value)}")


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
    if not rows:
        return
    rows = [[escape_controls(cell) for cell in row] for row in rows]
    widths = [max([len(name), *(len(row[i]) for row in rows)]) for i, name in enumerate(columns)]

    def line(cells: Sequence[str], style_of: Mapping[str, str]) -> str:
        parts = []
        for name, cell, width in zip(columns, cells, widths, strict=True):
            text, padding = styled(cell, style_of.get(cell, "")), " " * (width - len(cell))
            parts.append(padding + text if name in right else text + padding)
        return "  ".join(parts).rstrip()

    print_styled(styled(line([name.upper() for name in columns], {}), "bold"))
    for row in rows:
        print_styled(line(row, styles or {}))


@contextmanager
def progress_bar(total: int | None, *, is_bytes: bool = False) -> Iterator[Callable[[int], None]]:
    """Show a bar with the rate and the remaining time on a terminal.

    The yielded function adds a number of items, or of bytes, to those that are done.
    """
    if not (os.environ.get("FORCE_COLOR") or (sys.stderr and sys.stderr.isatty())):
        yield lambda _count: None
        return
    from rich.progress import (
        BarColumn,
        DownloadColumn,
        MofNCompleteColumn,
        Progress,
        TimeRemainingColumn,
        TransferSpeedColumn,
    )

    console = new_console()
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
