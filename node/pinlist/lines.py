"""Reads lists with one pin on a line: plain CIDs, and the text that programs print.

Each line shows its own form, and forms may be mixed, also with JSON. Two things depend on other lines:

- ``CID direct mail`` is a line of ``ipfs pin ls``, or a CID with a name. All lines decide together.
- An entry of ``ipfs add`` is skipped only if a later line names the folder that contains it. So a list
  that is cut off before that line loses no file.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cached_property
from typing import Final

from node.pinlist import listings
from node.pinlist.json_pins import record_of_json
from node.pinlist.json_values import take_values
from node.pinlist.records import Dialect, Form, PinListError, Record, Skip, shown
from node.pinlist.targets import resembles_target
from node.pinlist.text import Text, check_length

_KUBO_LS: Final = re.compile(r"(\w+) +(?:(recursive|direct)(?: +(.*))?|indirect(?: through \w+)?)")
_NAMED: Final = re.compile(r"\w+\s+\S")
_COMMENTS: Final = ("#", "//")
_PAIR: Final = 2


class LineReader:
    """One pass over a text."""

    def __init__(self, text: Text, dialect: Dialect) -> None:
        self._text = text
        self._dialect = dialect
        self._columns: list[str] = []
        self._roots = ((line, name) for line, name in self._added_names() if "/" not in name)
        self._root: tuple[int, str] | None = (0, "")

    def records(self) -> Iterator[Record]:
        """Yield all entries. Raises ``PinListError``."""
        cursor = self._text.cursor()
        while first := cursor.skip_space():
            if first in "{[":
                for line, value in take_values(cursor):
                    yield record_of_json(line, value)
                continue
            line, text = cursor.line, cursor.take_line()
            check_length(line, len(text))
            if not text.startswith(_COMMENTS):
                yield from self._records_of(line, listings.cleaned(text))

    def _records_of(self, line: int, text: str) -> list[Record]:
        if self._dialect.form == "plain" or " " not in text.expandtabs(1):
            return [] if text.upper() == "CID" else [_named(line, text)]
        columns = listings.table_heading(text)
        if columns or listings.is_progress(text):
            self._columns = columns or self._columns
            return []
        if added := listings.added(text):
            cid, name = added
            skip = Skip.INSIDE if self._is_inside(line, name) else None
            return [Record(line, Form.KUBO_ADD, listings.fields_of(cid, name), skip)]
        if record := listings.record_of(line, text, self._columns, self._dialect):
            return [record]
        if (found := _KUBO_LS.fullmatch(text)) and self._is_kubo_ls:
            cid, mode, name = found.groups()
            fields = listings.fields_of(cid, name) | {"mode": mode}
            return [Record(line, Form.KUBO_LS, fields, None if mode else Skip.INDIRECT)]
        return _plain(line, text)

    @cached_property
    def _is_kubo_ls(self) -> bool:
        if self._dialect.form == "ipfs-pin-ls":
            return True
        first, alike, others = (0, ""), 0, 0
        has_bare_mode, has_only_direct = False, True
        for line, text in self._lines():
            if found := _KUBO_LS.fullmatch(text):
                first, alike = first if alike else (line, text.split(None, 1)[1]), alike + 1
                has_bare_mode |= not found[3]
                has_only_direct &= found[2] == "direct"
            elif _NAMED.match(text) and resembles_target(text.split()[0]):
                others += 1
        if not others and (has_bare_mode or not has_only_direct):
            return True
        if others >= alike and not has_bare_mode:
            return False
        raise PinListError(
            first[0],
            f"{shown(first[1])} may be a name, or may begin with the mode that `ipfs pin ls` "
            "prints. Give --format plain or --format ipfs-pin-ls",
        )

    def _lines(self) -> Iterator[tuple[int, str]]:
        return ((line, listings.cleaned(text)) for line, text in self._text.lines())

    def _added_names(self) -> Iterator[tuple[int, str]]:
        for line, text in self._lines():
            if added := listings.added(text):
                yield line, added[1]

    @cached_property
    def _last_wrapper_line(self) -> int:
        """The folder of ``ipfs add -w`` has no name, and contains the entries before it."""
        return max((line for line, name in self._added_names() if name == ""), default=0)

    def _is_inside(self, line: int, name: str) -> bool:
        if name and line < self._last_wrapper_line:
            return True
        while self._root and self._root[0] < line:
            self._root = next(self._roots, None)
        return self._root is not None and name.startswith(f"{self._root[1]}/")


def _named(line: int, text: str) -> Record:
    target, *rest = text.split(None, 1)
    form = Form.PATHS if "/" in target else Form.PLAIN
    return Record(line, form, {"cid": target} | ({"name": rest[0]} if rest else {}))


def _plain(line: int, text: str) -> list[Record]:
    words = text.split()
    if text.startswith(f"{words[0]}\t") and "\t" in text[len(words[0]) :].lstrip():
        raise PinListError(
            line, "the line has several columns. Add a first row that names them, with tabs between"
        )
    if words[0].startswith("/") and words[0].rstrip("/").count("/") > _PAIR:
        raise PinListError(
            line,
            f"{shown(text)} may be a path with a space, or a path and a name. Write the path as an "
            "ipfs:// URL with %20 for a space, or give --format plain if a name follows",
        )
    if len(set(words)) == 1 or not all(map(resembles_target, words)):
        return [_named(line, text)]
    if len(words) == _PAIR:
        raise PinListError(
            line,
            "the second CID may be a pin, or the name of the first. Write one CID on each line, or "
            "give --format plain if it is a name",
        )
    return [_named(line, word) for word in words]
