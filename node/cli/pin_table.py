"""The table of ``raft-node pin ls``. ``node.pinlist.listings`` reads it back, so no cell is cut."""

import shutil
import sys
from collections.abc import Mapping, Sequence
from itertools import accumulate
from typing import Final

import click

from node.escaping import escape_controls

_PIPE_COLUMNS: Final = 1000
_MAX_AUTO_WIDTH: Final = 80
_GAP: Final = "  "


class PinTable:
    """Prints rows as they arrive. Fixed widths make that possible for millions of pins.

    A pipe gets all columns. A terminal gets those that fit, and always the CID, the name and the date.
    An expiry that does not fit gets a line below its row.
    """

    def __init__(self, columns: Mapping[str, int], date_column: str, auto_width: str = "") -> None:
        """``columns`` maps each heading to its width. CID and name come first, and the expiry last.

        The column named ``auto_width`` is widened to fit its longest cell in the first batch of rows.
        """
        self._space = shutil.get_terminal_size().columns if sys.stdout.isatty() else _PIPE_COLUMNS
        self._columns, self._auto_width = dict(columns), auto_width
        self._date_index = list(columns).index(date_column)
        self._date_start = self._space - columns[date_column]
        self._widths: list[int] = []
        self._format = "".format
        self._line_of = self._narrow_lines
        self._cid_width = 0
        self._count = 0

    def print(self, rows: Sequence[Sequence[str]]) -> None:
        if rows and not self._count:
            self._lay_out(rows)
            click.secho(self._line_of(list(self._columns)).splitlines()[0].rstrip(), bold=True)
        self._count += len(rows)
        lines = [self._line_of(row).rstrip() + "\n" for row in rows]
        if len(self._widths) < len(self._columns):
            lines = [line + _expiry_line(row[-1]) for line, row in zip(lines, rows, strict=True)]
        click.echo("".join(lines), nl=False)

    def _lay_out(self, rows: Sequence[Sequence[str]]) -> None:
        self._cid_width = min(len(row[0]) for row in rows)
        self._widths = list(self._columns.values())
        least_count = self._fitting_count()
        if self._auto_width:
            index = list(self._columns).index(self._auto_width)
            cells = (_width_of(escape_controls(row[index])) for row in rows)
            self._widths[index] = min(max(self._widths[index], *cells), _MAX_AUTO_WIDTH)
            # Widening may push later columns off the terminal, but not the widened column itself.
            least_count = min(least_count, index + 1)
        del self._widths[max(least_count, self._fitting_count()) :]
        self._format = _GAP.join(f"{{:<{width}}}" for width in self._widths).format
        if self._date_index < len(self._widths):
            self._line_of = self._wide_line

    def _fitting_count(self) -> int:
        ends = accumulate(width + len(_GAP) for width in self._widths)
        return sum(end - len(_GAP) <= self._space for end in ends)

    def print_count(self) -> None:
        if sys.stdout.isatty():
            click.secho(f"{self._count} pin{'s' * (self._count != 1)}", fg="cyan", err=True)

    def _wide_line(self, cells: Sequence[str]) -> str:
        line = self._format(*cells)
        if line.isascii() and line.isprintable():
            return line
        return _GAP.join(map(_padded, map(escape_controls, cells), self._widths, strict=False))

    def _narrow_lines(self, cells: Sequence[str]) -> str:
        """Return the CID, the name and the date. A name that does not fit gets a second line."""
        cid, name, date = (escape_controls(cells[index]) for index in (0, 1, self._date_index))
        start = f"{cid:<{self._cid_width}}{_GAP}{name}{_GAP}"
        if _width_of(start) <= self._date_start:
            return _padded(start, self._date_start) + date
        row = _padded(f"{cid} ", self._date_start) + date
        return row if name == "-" else f"{row}\n  name: {name}"


def _expiry_line(expiry: str) -> str:
    return "" if expiry == "never" else f"  expires: {escape_controls(expiry)}\n"


def _padded(text: str, width: int) -> str:
    return text + " " * (width - _width_of(text))


def _width_of(text: str) -> int:
    if text.isascii():
        return len(text)
    from rich.cells import cell_len  # A Chinese character takes two columns.

    return cell_len(text)
