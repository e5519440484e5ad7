"""Recognises single lines of the text that Kubo, ``ipfs-cluster-ctl`` and ``raft-node`` print."""

import re
from functools import lru_cache
from typing import Any, Final

from node.escaping import unescape_directions
from node.pinlist.records import Dialect, Form, PinListError, Record
from node.pinlist.times import expiry_of

_ADDED: Final = re.compile(r"added (\w+)(?: (.*))?")
_PROGRESS: Final = re.compile(
    r"(?:\x1b\[2K|[\d.]+ (?:[KMGT]i)?B (?=[/?])"
    r"(?:/s|[\d ./?%\[\]=>_-]|(?:[KMGT]i)?B\b|ETA|(?<=\d)(?:ms|[hms]))*)+"
)
"""Matches the progress bars of ``ipfs add 2>&1`` and their erase codes.

A bar has no line end. So the next result follows it on the same line, also that of the next command.
"""
_DECORATION: Final = re.compile(r"Fetched/Processed \d+ nodes(?: \(.*\))?|\d+ pins?|-+(?: +-+)*")
_PINNED: Final = re.compile(r"pinned (\w+) (recursive|direct)ly")
REMOTE_STATUSES: Final = ("queued", "pinning", "pinned", "failed")
_REMOTE: Final = re.compile(rf"(\w+)\t(?:{'|'.join(REMOTE_STATUSES)})(?:\t([^\t]*))?")
_FROM_WEB_PAGE: Final = re.compile(r"\S++ *\xa0")
_ESCAPE: Final = re.compile(r'\\(?:[abfnrtv\\"]|x[0-7][0-9a-f]|u[0-9a-f]{4}|U000[0-9a-f]{5})')
_CTL: Final = re.compile(
    r"(?P<cid>\w+) \| (?P<name>.*?) ?\| (?P<type>[A-Z-]+?)(?P<direct>-DIRECT)? \| "
    r"Repl\. Factor: (?P<min>-?\d{1,10})(?:--(?P<max>-?\d{1,10}))? \| Allocations: \[(?P<peers>[\w ]*)\] \| "
    r"(?P<depth>Direct|Recursive(?:-\d+)?)"
    r"(?: \| Metadata: (?P<metadata>yes|no)(?: \| Exp: (?P<expiry>[^|]+?)(?: \| Added: [^|]+)?)?)?"
)
_LIKE_NAMES: Final = {
    "ipfs pin verify": re.compile(r"\w+ (?:ok|broken)|\w+: .+"),
    "ipfs ls": re.compile(r"\w+ +(?:- +.+/|(?!0\d|(?:19|20)\d\d )\d+ +.+)"),
}
"""The lines of commands that print something else than a name after a CID. A year is not taken for a size."""
_CUT_EXPIRY: Final = re.compile(r"\| Exp: [\d-]+$")
_CTL_FIX: Final = "Use `ipfs-cluster-ctl --enc=json pin ls`"
_STAMP: Final = r"\d{4,}-\d\d-\d\dT[\d:.+Z-]{8,}"
NAME_BELOW: Final = "name: "
"""In a narrow terminal, ``raft-node pin ls`` prints a long name below its row, after this text."""
EXPIRY_BELOW: Final = re.compile(rf"expires: ({_STAMP})")
"""In a narrow terminal, ``raft-node pin ls`` prints a pin's expiry as the last line of that pin."""
ROW_WITHOUT_NAME: Final = re.compile(rf"(?P<cid>\w+) +({_STAMP})")
_TABLE_CELLS: Final = {
    "NAME": r"(?P<name>\S.*?)",
    "MODE": r"(?P<mode>recursive|direct)",
    "ALLOCATED": r"(?P<allocated>everywhere|\d+)",
    "ADDED": rf"(?P<added>{_STAMP})",
    "EXPIRES": rf"(?P<expiry>never|{_STAMP})",
    "CREATED": _STAMP + "(?:  .*)?",
    "HOLDERS": "",
}
_ALL_COLUMNS: Final = ["NAME", "MODE", "ALLOCATED", "ADDED", "EXPIRES"]
_WITHOUT_HEADING: Final = (
    *(_ALL_COLUMNS[:count] for count in (5, 4, 3, 2)),
    ["NAME", "CREATED", "EXPIRES"],
    ["NAME", "CREATED"],
)
"""The column layouts to try for a table without a heading.

``raft-node pin ls`` prints only the columns that fit the terminal. A search prints different columns.
"""
_TABLE_NOTE: Final = (
    "the table does not show all options of a pin, such as its metadata; `pin ls --json` does"
)


def cleaned(line: str) -> str:
    """Return ``line`` without progress bars, and without white space at its ends.

    If a no-break space ends the first word, all such spaces become plain ones.
    """
    text = line.strip()
    if progress := _PROGRESS.match(text):
        text = text[progress.end() :]
    return text.replace("\xa0", " ") if "\xa0" in text and _FROM_WEB_PAGE.match(text) else text


def fields_of(cid: str, name: str | None) -> dict[str, Any]:
    """Return a pin with ``name``, unless that is empty or only repeats the CID."""
    return {"cid": cid, "name": name} if name and name != cid else {"cid": cid}


def added(text: str) -> tuple[str, str] | None:
    """Return the CID and the name in a line of ``ipfs add`` or ``ipfs-cluster-ctl add``."""
    found = _ADDED.fullmatch(text)
    return (found[1], _unescaped(found[2] or "")) if found else None


def is_decoration(text: str) -> bool:
    """Return whether ``text`` is a count of pins or of fetched blocks, or the dashes below a heading."""
    return bool(_DECORATION.fullmatch(text))


def is_ctl_pin(text: str) -> bool:
    """Return whether ``text`` is a line of ``ipfs-cluster-ctl pin ls``. It may be cut."""
    return "| Repl. Factor: " in text


def is_remote_pin(text: str) -> bool:
    """Return whether ``text`` is a line of ``ipfs pin remote ls``."""
    return bool(_REMOTE.fullmatch(text))


def command_without_names(lines: list[str]) -> str | None:
    """Return "ipfs ls" or "ipfs pin verify" if all ``lines`` look like the output of that command."""
    fitting = (name for name, form in _LIKE_NAMES.items() if all(map(form.fullmatch, lines)))
    return next(fitting, None) if len(lines) > 1 else None


def table_heading(text: str) -> list[str]:
    """Return the columns after the CID if ``text`` is a heading of ``raft-node pin ls``."""
    first, *columns = text.upper().split()
    is_heading = first == "CID" and len(_TABLE_CELLS.keys() & columns) == len(columns)
    if columns in (["ADDED"], ["CREATED"]):  # All names are below their rows.
        columns.insert(0, "NAME")
    return columns if is_heading else []


def record_of(line: int, text: str, columns: list[str], dialect: Dialect) -> Record | None:
    """Return the pin in a line of a listing, or None. ``columns`` are those of the last heading."""
    if found := _REMOTE.fullmatch(text):
        return Record(line, Form.KUBO_REMOTE, fields_of(found[1], _unescaped(found[2] or "")))
    if found := _PINNED.fullmatch(text):
        return Record(line, Form.KUBO_PIN_ADD, {"cid": found[1], "mode": found[2]})
    if is_ctl_pin(text):
        return _ctl_record(line, text, dialect)
    if columns or "  " in text:
        return _table_record(line, text, columns, dialect)
    return None


def _unescaped(name: str) -> str:
    """Undo the Go escapes with which Kubo prints backslashes and control characters in a name."""
    if "\\" in _ESCAPE.sub("", name):
        return name
    return _ESCAPE.sub(lambda found: found[0].encode().decode("unicode_escape"), name)


def _ctl_record(line: int, text: str, dialect: Dialect) -> Record:
    found = _CTL.fullmatch(text)
    if found is None or _CUT_EXPIRY.search(text):
        raise PinListError(line, f"this line of `ipfs-cluster-ctl pin ls` is cut. {_CTL_FIX}")
    fields = fields_of(found["cid"], found["name"]) | {
        "mode": "direct" if found["direct"] or found["depth"] == "Direct" else "recursive",
        "replication_factor_min": int(found["min"]),
        "replication_factor_max": int(found["max"] or found["min"]),
    }
    if found["peers"] not in {"everywhere", ""}:
        fields["allocations"] = found["peers"].split()
    record = Record(line, Form.CTL_LS, fields)
    if found["type"] != "PIN":
        return record._replace(problem=f"the text does not show a sharded pin whole. {_CTL_FIX}")
    if found["metadata"] == "yes":
        problem = f"the pin has metadata, which this text does not show. {_CTL_FIX}"
        return record._replace(problem=problem)
    # A console with another code page turns the sign for infinity into other characters.
    expiry = found["expiry"]
    return _with_expiry(record, expiry if not expiry or expiry[0].isdigit() else "never", dialect)


def _table_record(line: int, text: str, columns: list[str], dialect: Dialect) -> Record | None:
    if columns:
        found = _row_pattern(tuple(columns), 1).fullmatch(text)
        if columns[1:] in (["ADDED"], ["CREATED"]):
            found = found or ROW_WITHOUT_NAME.fullmatch(text)
    else:
        rows = (_row_pattern(tuple(each), 2).fullmatch(text) for each in _WITHOUT_HEADING)
        found = next(filter(None, rows), None)
    if found is None:
        if columns:
            raise PinListError(line, "the row does not fit the heading. Use `pin ls --json`")
        return None
    row = found.groupdict()
    name = unescape_directions(row.get("name") or "")
    fields = fields_of(row["cid"], "" if name == "-" else name)
    if "mode" in row:
        fields["mode"] = row["mode"]
        if row.get("added", "").endswith("Z"):  # Other times are cut.
            fields["timestamp"] = row["added"]
    if row.get("allocated") == "everywhere":
        fields |= {"replication_factor_min": -1, "replication_factor_max": -1}
    record = Record(line, Form.OWN_TABLE, fields, notes=(_TABLE_NOTE,))
    return with_table_expiry(record, row.get("expiry", ""), dialect)


def with_table_expiry(record: Record, text: str, dialect: Dialect) -> Record:
    """Add an expiry of ``raft-node pin ls``, which cuts a time before its fraction, or inside its zone."""
    expiry = text.rstrip("+-")
    return _with_expiry(record, f"{expiry[:-1]}Z" if expiry.endswith(".") else expiry, dialect)


@lru_cache
def _row_pattern(columns: tuple[str, ...], least_spaces: int) -> re.Pattern[str]:
    cells = [r"(?P<cid>\w+)", *filter(None, (_TABLE_CELLS[name] for name in columns))]
    return re.compile(f"(?<! ) {{{least_spaces},}}+".join(cells))


def _with_expiry(record: Record, text: str | None, dialect: Dialect) -> Record:
    if not text:
        return record
    try:
        expiry, notes = expiry_of(text, dialect)
    except ValueError as error:
        return record._replace(problem=str(error))
    return record._replace(fields=record.fields | {"expire_at": expiry}, notes=record.notes + notes)
