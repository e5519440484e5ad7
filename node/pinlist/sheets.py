"""Reads CSV and TSV as spreadsheets save them.

The first row that contains something like a CID is the first pin. Rows above it are titles, and one
of them may be the header. From the first pin on, a row that is not empty, a comment or the header again
must be a pin.

A row that begins with # may be a comment, or its first cell may be a name such as "#1". It is a comment
if a space follows, or if it has no CID. Otherwise it is pinned, but it cannot remove a pin.
"""

import csv
import re
from collections.abc import Iterator
from itertools import chain, islice
from typing import Final, NamedTuple

from node.pinlist import listings
from node.pinlist.columns import fields_of_header, names_cid, record_of_row, word_of
from node.pinlist.limits import MAX_HEAD_LINES, MAX_NOTES
from node.pinlist.records import Dialect, Form, PinListError, Record, Skip, shown
from node.pinlist.targets import is_long_word, is_target, resembles_target
from node.pinlist.text import Text, check_length

_SEPARATORS: Final = "\t;,|"
_SEP_LINE: Final = re.compile(r'"?sep=(.)"?[,;\t]*', re.IGNORECASE)
_JSON: Final = re.compile(r'\s*(?:\{|\[\s*(?:[{"\]]|$))')
_WORD_AND_NAME: Final = re.compile(r"\s*(?:added )?([^\s,;|]+) +(?!\|\s)[^\s,;]")
_AS_TEXT: Final = re.compile(r'="(.*)"')
"""Matches ``="..."``, the formula that keeps a spreadsheet from converting a value."""
_FORMULA_ERROR: Final = re.compile(r"#(?:N/[AD]|NV|[^\W\d_a-z]+(?:/0)?[!?])")
"""Matches what a spreadsheet saves for a failed formula, such as #N/A or #REF!."""
_WORD: Final = re.compile(r"[0-9A-Za-z]+")
_PAIR: Final = 2
_OPEN_QUOTE: Final = "a quote is not closed"
_QUOTE_FIX: Final = 'Write a quote inside a cell as ""'
_NO_HEADER: Final = "the list has no header, so the cell next to a CID was read as its name"
_DOUBT: Final = (
    "a row that begins with # may be a pin or a comment. Put a space after the # of a comment, and "
    "quotes around a name that begins with #"
)


class _Row(NamedTuple):
    line: int
    cells: list[str]
    mark: str = ""
    """The first two characters, if the row begins with a # that is not in quotes."""

    @property
    def is_remark(self) -> bool:
        """Whether the first cell begins with #, quoted or not. Such a row is a comment if it has no CID."""
        return self.cells[0].startswith("#") and not _FORMULA_ERROR.fullmatch(self.cells[0])


def separator_of(text: Text, dialect: Dialect) -> str | None:
    """Return the separator of cells, or None if the text is not a spreadsheet."""
    if dialect.form not in {None, "csv"}:
        return None
    filled = (line for _, line in text.lines() if line.strip(_SEPARATORS + ' "'))
    for line in islice(filled, MAX_HEAD_LINES):
        if found := _SEP_LINE.fullmatch(line.strip(" ")):
            return found[1] if found[1] != '"' else ","
        if not dialect.form and _is_other_form(listings.cleaned(line)):
            return None
        if line.startswith("#") and not line.startswith(tuple(f"#{s}" for s in _SEPARATORS)):
            continue
        if separator := _separator_in(line):
            return separator
    return "," if dialect.form else None


def _separator_in(line: str) -> str | None:
    """Return the separator that splits ``line`` so that one cell is a CID or the header of the CID column."""
    for separator in sorted(_SEPARATORS, key=line.count, reverse=True):
        cells = [cell.strip().strip('="') for cell in line.split(separator)]
        if (len(cells) > 1 or '"' in line) and any(
            names_cid(cell) or (resembles_target(cell) and "\t" not in cell and ";" not in cell)
            for cell in cells
        ):
            return separator
    return "," if names_cid(line) and word_of(line) != "cid" else None


def _is_other_form(line: str) -> bool:
    if _JSON.match(line) or listings.is_remote_pin(line) or listings.is_ctl_pin(line):
        return True
    named = _WORD_AND_NAME.match(line)
    return bool(named and resembles_target(named[1]))


def sheet_records(text: Text, separator: str, dialect: Dialect) -> Iterator[Record]:
    """Yield the pins of a spreadsheet. Raises ``PinListError``."""
    form = Form.TSV if separator == "\t" else Form.CSV
    rows = _rows(text, separator)
    head = list(islice(rows, 1))
    (header_line, header, _), first = _header_and_first_pin(chain(head, rows))
    if first is None:
        return
    top_line = header_line or first.line
    if not header and len(first.cells) > _PAIR and first.cells[1] in listings.REMOTE_STATUSES:
        header = ["cid", "status", "name"]
    try:
        fields = _fields(header, first.cells)
    except ValueError as error:
        raise PinListError(top_line, error) from None
    notes = _header_notes(header_line, header, fields)
    if head[0].line < top_line:
        notes += (f"the rows above line {top_line} were taken for titles",)
    for current in chain([first], rows):
        line, row, mark = current
        cells = {field: cell for field, cell in zip(fields, row, strict=False) if field}
        cid = cells.get("cid", "")
        if row == header or (current.is_remark and not resembles_target(cid)):
            continue
        if mark == "# ":
            yield Record(line, form, {"cid": cid}, Skip.COMMENT)
        elif not header and _is_row_of_cids(row):
            yield from (Record(line, form, {"cid": cell}) for cell in row)
        else:
            _check_row(line, row, fields, header)
            _check_cid_cell(line, cid)
            record = record_of_row(line, form, cells, dialect)
            guess = (_NO_HEADER,) if not header and "name" in record.fields else ()
            yield record._replace(notes=notes + guess + record.notes, doubt=mark and _DOUBT)


def _header_notes(line: int, header: list[str], fields: list[str]) -> tuple[str, ...]:
    notes = []
    if header and not any(map(names_cid, header)):
        notes.append(f"line {line} was taken for the header")
    pairs = zip(header, fields, strict=False)
    if unread := [shown(cell) for cell, field in pairs if cell and not field]:
        notes.append(f"these columns were not read: {', '.join(unread[:MAX_NOTES])}")
    return tuple(notes)


def _rows(text: Text, separator: str) -> Iterator[_Row]:
    """Yield each row that is not empty, without empty last cells."""
    start, mark, chars = 0, "", 0
    # Programs that print TSV do not quote cells, so quotes may be literal, as in: "Best of" 2024
    sep, plain = re.escape(separator), f'[^"{re.escape(separator)}]'
    literal = re.compile(rf'(?<![^{sep}])"{plain}++" *+{plain}++(?![^{sep}])')

    def lines() -> Iterator[str]:
        nonlocal start, mark, chars
        for number, line in text.lines():
            if not chars:
                is_comment = line.startswith("#") and separator not in line
                if is_comment or _SEP_LINE.fullmatch(line.strip(" ")) or _is_rule(line):
                    continue
                start, mark = number, line[:2] if line.startswith("#") else ""
            elif _begins_like_a_row(line, separator):
                raise PinListError(
                    start, f"{_OPEN_QUOTE} before the pin in line {number}. {_QUOTE_FIX}"
                )
            chars += len(line) + 1
            check_length(start, chars - 1)
            yield literal.sub(_quoted, line) + "\n"
        if chars:
            raise PinListError(start, f"{_OPEN_QUOTE}. {_QUOTE_FIX}")

    for row in csv.reader(lines(), delimiter=separator, skipinitialspace=separator != " "):
        chars = 0
        cells = [found[1] if (found := _AS_TEXT.fullmatch(c)) else c.strip() for c in row]
        while cells and not cells[-1]:
            cells.pop()
        if cells:
            yield _Row(start, cells, mark)


def _begins_like_a_row(line: str, separator: str) -> bool:
    """Return whether ``line``, which continues a quoted cell, has a CID as a cell inside the quotes."""
    cells = line.partition('"')[0].split(separator)
    return len(cells) > 1 and any(map(is_target, cells))


def _is_rule(line: str) -> bool:
    """Return whether ``line`` is the one below the header of a table in Markdown."""
    return "--" in line and not line.strip("-:|+ ")


def _quoted(cell: re.Match[str]) -> str:
    return '"' + cell[0].replace('"', '""') + '"'


def _header_and_first_pin(rows: Iterator[_Row]) -> tuple[_Row, _Row | None]:
    """Return the header row and the first row with a pin.

    The header is the row that names the CID column. Failing that, it is the row just above the first pin, if
    that row is at least as wide. A title may mention a CID only above a header that names the column.
    """
    above = nothing = _Row(0, [])
    header: _Row | None = None
    damaged: PinListError | None = None
    for row in rows:
        if any(map(resembles_target, row.cells)) and (header or row.mark != "# "):
            if damaged and not header:
                raise damaged
            is_header = len(above.cells) >= max(len(row.cells), _PAIR) and not above.is_remark
            return header or (above if is_header else nothing), row
        if any(map(names_cid, row.cells)) and len(row.cells) >= len((header or nothing).cells):
            header = row
        elif header and not row.is_remark:
            return header, row
        elif not row.is_remark and (cell := next(filter(_has_damaged_cid, row.cells), None)):
            problem = f"{shown(cell)} is not a CID. Correct it, or begin the row with #"
            damaged = PinListError(row.line, problem)
            if is_long_word(cell):
                raise damaged
        above = row
    if header is None and above.line:
        raise PinListError(above.line, "no row contains a CID")
    return header or above, None


def _has_damaged_cid(cell: str) -> bool:
    words = filter(is_long_word, _WORD.findall(cell))
    return is_long_word(cell) or any(map(resembles_target, words))


def _fields(header: list[str], first: list[str]) -> list[str]:
    """Return the field of each column. If no header names the CID column, find it in the row ``first``."""
    fields = fields_of_header(header)
    found = [index for index, cell in enumerate(first) if resembles_target(cell)]
    if "cid" in fields:
        index = fields.index("cid")
        is_certain = index in found or len(found) != 1 or "cid" in word_of(header[index])
        if is_certain:
            return fields
        fields[index] = ""  # The column has no CIDs after all, like a column "hash" with checksums.
    if header and len(found) > 1:
        raise ValueError("several columns contain CIDs. Name the right one cid")
    fields += [""] * (max(len(first), found[0] + _PAIR) - len(fields))
    fields[found[0]] = "cid"
    if not header:
        filled = [index for index, cell in enumerate(first) if cell and index != found[0]]
        fields[filled[0] if filled else found[0] - 1 if found[0] else 1] = "name"
    return fields


def _is_row_of_cids(row: list[str]) -> bool:
    return len(row) > _PAIR and all(map(is_target, row))


def _check_cid_cell(line: int, cid: str) -> None:
    if not cid:
        raise PinListError(line, "the row has no CID. Remove it, or begin it with #")
    if _FORMULA_ERROR.fullmatch(cid):
        raise PinListError(line, f"the formula for the CID gave {cid}. Correct the row")


def _check_row(line: int, row: list[str], fields: list[str], header: list[str]) -> None:
    """Refuse a row with a cell whose meaning is not known."""
    if header:
        if len(row) > max(len(header), fields.index("cid") + 1):
            raise PinListError(
                line,
                f"the row has {len(row)} cells, and the header has {len(header)}. Name every "
                "column, and put quotes around a cell that contains the separator",
            )
        return
    at = fields.index("cid")
    others = [cell for index, cell in enumerate(row) if cell and index != at]
    name = "".join(row[fields.index("name") :][:1])
    is_name = name.lower() not in {"recursive", "direct", "indirect"} and not is_target(name)
    if others and not (others == [name] and (is_name or row.count(name) > 1)):
        raise PinListError(
            line,
            f"the meaning of {shown(others[-1])} is not known. Add a first row that names the "
            "columns, such as cid,name,mode,expires",
        )
