"""The table of ``raft-node pin ls``. ``node.pinlist.listings`` reads it back, so no cell is cut."""

from __future__ import annotations

import shutil
import sys
from collections.abc import Mapping, Sequence
from itertools import accumulate
from typing import Final

import click

from node.escaping import escape_controls

_PIPE_COLUMNS: Final = 1000
_GAP: Final = "  "


class PinTable:
    """Prints rows as they arrive. Fixed widths make that possible for millions of pins.

    A pipe gets all columns. A terminal gets those that fit, and always the CID, the name and the date.
    """

    def __init__(self, columns: Mapping[str, int], date_column: str) -> None:
        """``columns`` has the width for each heading, and begins with the CID and the name."""
        space = shutil.get_terminal_size().columns if sys.stdout.isatty() else _PIPE_COLUMNS
        ends = accumulate(width + len(_GAP) for width in columns.values())
        self._widths = list(columns.values())[: sum(end - len(_GAP) <= space for end in ends)]
        self._format = _GAP.join(f"{{:<{width}}}" for width in self._widths).format
        self._headings = list(columns)
        self._date_index = self._headings.index(date_column)
        self._date_start = space - columns[date_column]
        self._cid_width = 0
        self._count = 0

    def print(self, rows: Sequence[Sequence[str]]) -> None:
        line_of = self._wide_line if self._date_index < len(self._widths) else self._narrow_lines
        if rows and not self._count:
            self._cid_width = min(len(row[0]) for row in rows)
            click.secho(line_of(self._headings).splitlines()[0].rstrip(), bold=True)
        self._count += len(rows)
        click.echo("".join([line_of(row).rstrip() + "\n" for row in rows]), nl=False)

    def print_count(self) -> None:
        if sys.stdout.isatty():
            click.secho(f"{self._count} pin{'s' * (self._count != 1)}", fg="cyan", err=True)

    def _wide_line(self, cells: Sequence[str]) -> str:
        line = self._format(*cells)
        if line.isascii() and line.isprintable():
            return line
        return _GAP.join(map(_padded, map(escape_controls, cells), self._widths))

    def _narrow_lines(self, cells: Sequence[str]) -> str:
        """Return the CID, the name and the date. A name that does not fit gets a second line."""
        cid, name, date = (escape_controls(cells[index]) for index in (0, 1, self._date_index))
        start = f"{cid:<{self._cid_width}}{_GAP}{name}{_GAP}"
        if _width_of(start) <= self._date_start:
            return _padded(start, self._date_start) + date
        row = _padded(f"{cid} ", self._date_start) + date
        return row if name == "-" else f"{row}\n  name: {name}"


def _padded(text: str, width: int) -> str:
    return text + " " * (width - _width_of(text))


def _width_of(text: str) -> int:
    if text.isascii():
        return len(text)
    from rich.cells import cell_len  # A Chinese character takes two columns.

    return cell_len(text)
