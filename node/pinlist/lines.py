"""Reads lists with one pin on a line: plain CIDs, and the text that programs print.

Each line shows its own form, and forms may be mixed, also with JSON. These things depend on other lines:

- ``CID direct mail`` is a line of ``ipfs pin ls``, or a CID with a name. All lines decide together.
- An entry of ``ipfs add`` is skipped only if a later line names the folder that contains it. So a list
  that is cut off before that line loses no file.
- The folder of ``ipfs add -w`` has no name, and nothing shows where its upload begins. It contains the
  file or folder above it. If there are several, some may be of earlier uploads, and the list is refused.
- ``CID ok`` is a CID with a name. But if all lines are like it, the list may be that of ``ipfs pin verify``.
- A line ``name: TEXT`` belongs to the row of ``raft-node pin ls`` above it.
- A name may contain a CID. But if that line is the only one, the list may have lost its line ends.
"""

import re
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property
from itertools import islice
from typing import Final, NamedTuple

from node.pinlist import listings
from node.pinlist.json_pins import added_in_json, record_of_json
from node.pinlist.json_values import take_values
from node.pinlist.limits import MAX_HEAD_LINES
from node.pinlist.records import Dialect, Form, PinListError, Record, Skip, shown
from node.pinlist.services import Pages
from node.pinlist.targets import is_target, resembles_target, target_of
from node.pinlist.text import Text, check_length

_KUBO_LS: Final = re.compile(r"(\w+) +(?:(recursive|direct)(?: +(.*))?|indirect(?: through \w+)?)")
_JOINED: Final = re.compile(r"\b(?:added (\w+)|(\w+) (?:recursive|direct|indirect)\b)")
_COMMENTS: Final = ("#", "//")
_PAIR: Final = 2
_WRAPPER_NOTE: Final = (
    "an added CID without a name was taken for the folder of `ipfs add -w`, which contains the "
    "entries above it"
)
_WRAPPER_PROBLEM: Final = (
    "this folder of `ipfs add -w` may contain all entries above it, or some may be of earlier "
    "uploads. Give --format ipfs-add-w if it contains all. Otherwise replace the lines of its "
    "upload with the folder's CID alone"
)
_MODE_NOTE: Final = (
    "recursive and direct were read as parts of names; --format ipfs-pin-ls reads them as modes"
)


class _Item(NamedTuple):
    """One JSON value, or one line that is neither empty nor a comment."""

    line: int
    text: str = ""
    value: object = None
    expiry: str = ""
    """The expiry that ``pin ls`` has printed below this row."""

    def added(self) -> tuple[str, str] | None:
        """Return the CID and the name if this is a result of an upload."""
        return listings.added(self.text) if self.text else added_in_json(self.value)


class LineReader:
    """One pass over a text."""

    def __init__(self, text: Text, dialect: Dialect, pages: Pages) -> None:
        self._text = text
        self._pages = pages
        self._dialect = dialect
        self._columns: list[str] = []
        self._roots = ((index, name) for index, name in self._added_names() if "/" not in name)
        self._root: tuple[int, str] | None = (-1, "")
        self._wrapped = 0
        """The number of top files and folders since the last folder of ``ipfs add -w``."""

    def records(self) -> Iterator[Record]:
        """Yield all entries. Raises ``PinListError``."""
        if not self._is_plain:
            self._check_command()
        for index, item in enumerate(self._items()):
            if not self._is_plain and (added := item.added()):
                records = [self._added_record(index, item.line, *added)]
            elif item.text:
                records = self._records_of(item.line, item.text)
            else:
                entries = self._pages.entries_of(item.line, item.value)
                records = [record_of_json(item.line, entry) for entry in entries]
            if item.expiry:
                records = [
                    listings.with_table_expiry(each, item.expiry, self._dialect) for each in records
                ]
            if item.text and records and "name" in records[0].fields and not self._is_plain:
                self._check_line_ends(records[0], is_first=index == 0)
            yield from records

    @property
    def _is_plain(self) -> bool:
        return self._dialect.form == "plain"

    def _items(self) -> Iterator[_Item]:
        """Yield the items of the list. A row of ``pin ls`` and the expiry below it become one item.

        In a narrow terminal, ``pin ls`` prints a long name below its row. That line is joined, too.
        """
        row = None
        for item in self._separate_items():
            is_name = item.text.startswith(listings.NAME_BELOW)
            if row and is_name and listings.ROW_WITHOUT_NAME.fullmatch(row.text):
                cid, date = row.text.split()
                name = item.text.removeprefix(listings.NAME_BELOW)
                row = row._replace(text=f"{cid}  {name}  {date}")
            elif row and (found := listings.EXPIRY_BELOW.fullmatch(item.text)):
                yield row._replace(expiry=found[1])
                row = None
            else:
                if row:
                    yield row
                row = item if " " in item.text and not self._is_plain else None
                if not row:
                    yield item
        if row:
            yield row

    def _separate_items(self) -> Iterator[_Item]:
        cursor = self._text.cursor()
        while first := cursor.skip_space():
            if first in "{[":
                yield from (_Item(line, value=value) for line, value in take_values(cursor))
                continue
            line, text = cursor.line, cursor.take_line()
            check_length(line, len(text))
            if (text := listings.cleaned(text)) and not text.startswith(_COMMENTS):
                yield _Item(line, text)

    def _records_of(self, line: int, text: str) -> list[Record]:
        if self._is_plain or text.isalnum():
            return [] if text.upper() == "CID" else [_named(line, text)]
        columns = listings.table_heading(text)
        if columns or listings.is_decoration(text):
            self._columns = columns or self._columns
            return []
        if record := listings.record_of(line, text, self._columns, self._dialect):
            return [record]
        if found := _KUBO_LS.fullmatch(text):
            if not self._is_kubo_ls:
                return [_named(line, text)._replace(notes=(_MODE_NOTE,))]
            cid, mode, name = found.groups()
            fields = listings.fields_of(cid, name) | {"mode": mode}
            return [Record(line, Form.KUBO_LS, fields, None if mode else Skip.INDIRECT)]
        return _plain(line, text)

    def _check_command(self) -> None:
        head = [item._replace(value=None) for item in islice(self._items(), MAX_HEAD_LINES)]
        if command := listings.command_without_names([item.text for item in head]):
            raise PinListError(
                head[0].line,
                f"the list may be the output of `{command}`, in which no name follows a CID "
                "directly. Keep only the CIDs, or give --format plain if the rest are names",
            )

    def _check_line_ends(self, record: Record, *, is_first: bool) -> None:
        """Refuse a line that has several entries, as ``echo $(ipfs pin ls)`` prints them."""
        name = record.fields["name"]
        words = [added or listed for added, listed in _JOINED.findall(name)]
        if is_first and not list(islice(self._items(), 1, 2)):
            words += name.split()[:-1]
        if any(word != record.fields["cid"] and is_target(word) for word in words):
            raise PinListError(
                record.line,
                "the line has several CIDs. Write one pin on each line, or give --format plain if "
                "the others are a part of the name",
            )

    @cached_property
    def _is_kubo_ls(self) -> bool:
        if self._dialect.form == "ipfs-pin-ls":
            return True
        first, alike, named, unnamed = (0, ""), 0, 0, 0
        has_bare_mode, has_only_direct = False, True
        for line, text, *_ in self._items():
            if found := _KUBO_LS.fullmatch(text):
                first, alike = first if alike else (line, text.split(None, 1)[1]), alike + 1
                has_bare_mode |= not found[3]
                has_only_direct &= found[2] == "direct"
            elif text.isalnum():
                unnamed += resembles_target(text)
            elif text and resembles_target(text.split()[0]):
                named += not listings.record_of(line, text, [], self._dialect)
        if has_bare_mode:
            if not named:
                return True
        elif named + unnamed >= alike:
            return False
        elif not (named or unnamed or has_only_direct):
            return True
        raise PinListError(
            first[0],
            f"{shown(first[1])} may be a name, or may begin with the mode that `ipfs pin ls` "
            "prints. Give --format plain or --format ipfs-pin-ls",
        )

    def _added_record(self, index: int, line: int, cid: str, name: str) -> Record:
        record = Record(line, Form.KUBO_ADD, listings.fields_of(cid, name))
        if not name:
            wrapped, self._wrapped = self._wrapped, 0
            if wrapped > 1 and self._dialect.form != "ipfs-add-w":
                raise PinListError(line, _WRAPPER_PROBLEM)
            return record._replace(notes=(_WRAPPER_NOTE,) if wrapped else ())
        if not self._is_in_named_folder(index, name):
            if index > self._last_wrapper_index:
                return record
            self._wrapped += 1
        return record._replace(skip=Skip.INSIDE)

    def _added_names(self) -> Iterator[tuple[int, str]]:
        for index, item in enumerate(self._items()):
            if added := item.added():
                yield index, added[1]

    @cached_property
    def _last_wrapper_index(self) -> int:
        """Return the index of the last folder of ``ipfs add -w``, or -1."""
        return max((index for index, name in self._added_names() if name == ""), default=-1)

    def _is_in_named_folder(self, index: int, name: str) -> bool:
        while self._root and self._root[0] < index:
            self._root = next(self._roots, None)
        return self._root is not None and name.startswith(f"{self._root[1]}/")


def _named(line: int, text: str) -> Record:
    target, *rest = text.split(None, 1)
    form = Form.PATHS if "/" in target else Form.PLAIN
    return Record(line, form, {"cid": target} | ({"name": rest[0]} if rest else {}))


def _is_path_in_folder(word: str) -> bool:
    """Return whether ``word`` is an IPFS path inside a folder.

    Unlike a URL, such a path may contain spaces.
    """
    if "/" in word and "://" not in word:
        with suppress(ValueError):
            return target_of(word).text.count("/") > _PAIR
    return False


def _is_no_target(word: str) -> bool:
    with suppress(ValueError):
        return not target_of(word)
    return not resembles_target(word)


def _plain(line: int, text: str) -> list[Record]:
    words = text.split()
    if text.startswith(f"{words[0]}\t") and "\t" in text[len(words[0]) :].lstrip():
        raise PinListError(
            line, "the line has several columns. Add a first row that names them, with tabs between"
        )
    if words[1:] and _is_path_in_folder(words[0]):
        raise PinListError(
            line,
            f"{shown(text)} may be a path with a space, or a path and a name. Write the path as an "
            "ipfs:// URL with %20 for a space, or give --format plain if a name follows",
        )
    if len(words) > _PAIR and len(set(words)) > 1 and all(map(is_target, reversed(words))):
        return [_named(line, word) for word in words]
    second = "".join(words[1:2])
    if is_target(second) and _is_no_target(words[0]):
        raise PinListError(
            line,
            f"{shown(words[0])} stands before the CID. Begin each line with its CID, or save the list "
            "as CSV with a header",
        )
    # A URL or a path after a CID serves as that CID's name.
    if second != words[0] and is_target(second) and ("/" in words[0] or "/" not in second):
        raise PinListError(
            line,
            "the second CID may be a pin, or the name of the first. Write one CID on each line, or "
            "give --format plain if it is a name",
        )
    return [_named(line, text)]
