"""Reads a list of pins in any form.

Invariants:

- Each entry of the list is yielded, or is counted in ``skipped``, or raises ``PinListError``.
- Memory does not grow with the number of pins.
- A pin in the JSON of IPFS Cluster 1.x keeps every field.
- The list can be read again. Read it once to the end before you act on the first entry.
"""

import shutil
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from tempfile import TemporaryFile
from typing import Any, BinaryIO, Final, NamedTuple, cast

from node.errors import NodeError
from node.pinlist.limits import MAX_NOTES
from node.pinlist.lines import LineReader
from node.pinlist.owner_mark import OWNER_MARK
from node.pinlist.records import Dialect, Form, PinListError, Record, Skip
from node.pinlist.services import Pages
from node.pinlist.sheets import separator_of, sheet_records
from node.pinlist.targets import target_of
from node.pinlist.text import Text
from pinstate.errors import MalformedPin
from pinstate.pin import DEPTH_OF_MODE, NANOSECONDS_PER_S, Pin, PinMode, PinType
from pinstate.pin_json import pin_from_json

_BARE: Final = Pin(type=PinType.DATA, max_depth=DEPTH_OF_MODE[PinMode.RECURSIVE])


class Entry(NamedTuple):
    """One pin of a list."""

    line: int
    position: int
    """A number that increases with each entry.

    It equals ``line``, unless several entries have shared a line.
    """
    fields: dict[str, Any]
    """The fields that the list gives, in the JSON of IPFS Cluster 1.x. ``cid`` is a CID or an IPFS path."""
    pin: Pin
    """A data pin unless the list gives a type. Replication factors that it does not give are 0.

    ``cid`` is empty for a path such as /ipfs/CID/a or /ipns/NAME, which an IPFS daemon must resolve.
    """
    unread: Mapping[str, object] = {}
    """The unchecked fields of the list, if ``fields`` has only the CID."""


class PinList:
    """The pins in a seekable file. The attributes describe the latest pass over them."""

    def __init__(
        self,
        file: BinaryIO,
        dialect: Dialect,
        *,
        clock_ns: Callable[[], int] | None = None,
        is_cids_only: bool = False,
    ) -> None:
        """With ``clock_ns``, expired pins are skipped. With ``is_cids_only``, no option is read."""
        self._text = Text(file, dialect.encoding)
        self._dialect = dialect
        self._clock_ns = clock_ns
        self._is_cids_only = is_cids_only
        self.forms: Counter[Form] = Counter()
        self.skipped: Counter[Skip] = Counter()
        self.notes: list[str] = []
        self._pages = Pages()

    def __iter__(self) -> Iterator[Entry]:
        """Yield the pins from the beginning. Raises ``PinListError``."""
        self.forms, self.skipped, self.notes = Counter(), Counter(), []
        self._pages, position = Pages(), 0
        for record in self._records():
            position = max(position + 1, record.line)
            self.forms[record.form] += 1
            try:
                entry = self._entry(record, position)
            except (ValueError, MalformedPin) as error:
                raise PinListError(record.line, error) from None
            if skip := record.skip or self._is_expired(entry.pin):
                self.skipped[skip] += 1
            else:
                yield entry

    def summary(self) -> list[str]:
        """Return lines for the user: the form that was recognised, what was skipped, and notes."""
        encoding = "" if self._text.encoding == "UTF-8" else f" ({self._text.encoding})"
        lines = [f"read as: {', '.join(self.forms) or 'an empty list'}{encoding}"]
        if self.skipped:
            lines.append(f"skipped: {', '.join(f'{n} {why}' for why, n in self.skipped.items())}")
        if warning := self.missing_pages:
            lines.append(f"warning: {warning}")
        return lines + [f"note: {note}" for note in self.notes]

    @property
    def missing_pages(self) -> str:
        """Why the list of a service may be incomplete, or "". This is known after a whole pass."""
        return self._pages.warning

    def _records(self) -> Iterator[Record]:
        if separator := separator_of(self._text, self._dialect):
            return sheet_records(self._text, separator, self._dialect)
        return LineReader(self._text, self._dialect, self._pages).records()

    def _entry(self, record: Record, position: int) -> Entry:
        text = record.fields.get("cid")
        if not text or not isinstance(text, str):
            raise ValueError('the pin has no cid. Expected {"cid": "Qm..."}')
        target = target_of(text)
        if record.doubt and self._is_cids_only:
            raise ValueError(record.doubt)
        fields = {} if self._is_cids_only or record.skip else record.fields
        # The name that a peer gave its pin on Kubo must not replace the name of the cluster's pin.
        if record.form is Form.KUBO_LS and OWNER_MARK.fullmatch(str(fields.get("name"))):
            fields = {name: value for name, value in fields.items() if name != "name"}
        if fields:
            if record.problem:
                raise ValueError(record.problem)
            notes = (*record.notes, record.doubt)
            self.notes += [note for note in notes if note and note not in self.notes]
            del self.notes[MAX_NOTES:]
        if len(fields) <= 1:  # The longest lists have only CIDs, and need no further decoding.
            pin = _BARE.replace(cid=target.cid)
            return Entry(record.line, position, {"cid": target.text}, pin, record.fields)
        pin = pin_from_json(fields | {"cid": None})
        depth = fields.get("max_depth")
        pin = pin.replace(
            cid=target.cid,
            type=pin.type or PinType.DATA,
            mode=pin.mode,
            max_depth=DEPTH_OF_MODE[PinMode(pin.mode)] if depth is None else depth,
        )
        return Entry(record.line, position, fields | {"cid": target.text}, pin)

    def _is_expired(self, pin: Pin) -> Skip | None:
        """Return ``Skip.EXPIRED`` if ``pin`` has less than a second left, because a peer would refuse it.

        As in Go, an expiry of 0 (the year 1970) means "never".
        """
        if self._clock_ns and pin.expire_at:
            return Skip.EXPIRED if pin.expire_at < self._clock_ns() + NANOSECONDS_PER_S else None
        return None


@contextmanager
def seekable(file: BinaryIO) -> Iterator[BinaryIO]:
    """Yield ``file``, or for a pipe a temporary copy. Raises ``NodeError``."""
    with ExitStack() as stack:
        if not file.seekable():
            try:
                copy = cast("BinaryIO", stack.enter_context(TemporaryFile()))
                shutil.copyfileobj(file, copy)
                copy.seek(0)
            except OSError as error:
                raise NodeError(
                    f"cannot copy the list to TMPDIR: {error}. Nothing was changed. Give the list as "
                    "a file, or set TMPDIR to a folder with more space."
                ) from error
            file = copy
        yield file
