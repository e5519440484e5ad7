"""Reads the JSON in which pinning services list their pins: the standard's, Pinata's and Lighthouse's.

A page is one JSON value. Pages may follow each other, and entries may stand without their page.

Sources: https://ipfs.github.io/pinning-services-api-spec, https://docs.pinata.cloud and
https://docs.lighthouse.storage.
"""

import json
import re
from typing import Any, Final

from node.pinlist.records import Form, PinListError, Record, Skip, shown

_LISTS: Final = ("results", "rows", "files", "fileList")
_TOTALS: Final = ("count", "totalFiles")
_COUNT: Final = re.compile(r"(\d{1,18})(?:\.0)?")
_FAILED_NOTE: Final = (
    "the list has pins that the service failed to store; their content may be lost"
)


class Pages:
    """Takes the entries out of the pages of one list, and notices if pages are missing."""

    def __init__(self) -> None:
        self._entries = self._total = 0
        self._has_next = False

    def entries_of(self, line: int, value: object) -> list[object]:
        """Return the entries of a page, or else ``value`` alone. Raises ``PinListError``."""
        if not isinstance(value, dict) or "cid" in value:
            return [value]
        page = value["data"] if isinstance(value.get("data"), dict) else value
        keys = [key for key in _LISTS if key in page]
        if not keys:
            if error := value.get("error"):
                problem = f"this is an error of the service, not a list: {shown(str(error))}"
                raise PinListError(line, problem)
            return [value]
        entries = page[keys[0]] or []
        if len(keys) > 1 or not isinstance(entries, list):
            raise PinListError(line, f"expected one array of pins in {' or '.join(keys)}")
        self._entries += len(entries)
        counts = (_COUNT.fullmatch(str(page.get(key))) for key in _TOTALS)
        self._total = max([self._total, *(int(count[1]) for count in counts if count)])
        self._has_next = bool(entries and page.get("next_page_token"))
        return entries

    @property
    def warning(self) -> str:
        """Why the list may be incomplete, or ""."""
        if self._total > self._entries:
            return (
                f"the list has only {self._entries} of the service's {self._total} pins; fetch the "
                "other pages, too"
            )
        if self._has_next:
            return "the last page has a next_page_token, so the service may have more pins"
        return ""


def service_record(line: int, entry: dict[str, Any]) -> Record | None:
    """Return the record of a service's entry, or None for other JSON. Raises ``PinListError``."""
    match entry:
        case {"pin": dict(pin)} if "cid" not in entry:
            notes = (_FAILED_NOTE,) if entry.get("status") == "failed" else ()
            return _standard(line, pin)._replace(notes=notes)
        case {"cid": _, "meta": _} if entry.keys() <= {"cid", "name", "origins", "meta"}:
            return _standard(line, entry)
        case {"ipfs_pin_hash": cid}:
            about = _object(line, entry.get("metadata"))
            record = _record(line, Form.PINATA, cid, about.get("name"), about.get("keyvalues"))
            # Go writes a missing time as the year 1.
            is_unpinned = not str(entry.get("date_unpinned") or "0001-").startswith("0001-")
            return record._replace(skip=Skip.UNPINNED if is_unpinned else None)
        case {"cid": cid, "keyvalues": metadata}:
            return _record(line, Form.PINATA, cid, entry.get("name"), metadata)
        case {"cid": cid, "fileName": name}:
            return _record(line, Form.LIGHTHOUSE, cid, name, None)
    return None


def _standard(line: int, pin: dict[str, Any]) -> Record:
    record = _record(line, Form.SERVICE, pin.get("cid"), pin.get("name"), pin.get("meta"))
    if origins := pin.get("origins"):
        record.fields["origins"] = origins
    return record


def _record(line: int, form: Form, cid: object, name: object, metadata: object) -> Record:
    """Return a record without empty options, so that an existing pin keeps its own."""
    pairs = _object(line, metadata).items()
    options = {
        "name": _text(name),
        "metadata": {key: _text(value) for key, value in pairs if value is not None},
    }
    return Record(line, form, {"cid": cid} | {key: it for key, it in options.items() if it})


def _object(line: int, value: object) -> dict[str, Any]:
    if value and not isinstance(value, dict):
        raise PinListError(line, f"the metadata {shown(_text(value))} is not an object in JSON")
    return value if isinstance(value, dict) else {}


def _text(value: object) -> str:
    """Return ``value`` as text. Services allow numbers, and a cluster stores only text."""
    if value is None:
        return ""
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
