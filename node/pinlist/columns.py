"""The columns of a spreadsheet: what their headers mean, and how their cells become a pin."""

import json
import re
from collections.abc import Sequence
from typing import Any, Final

from node.pinlist.records import Dialect, Form, Record, Skip, shown
from node.pinlist.times import expiry_of
from pinstate.pin_json import TYPE_NAMES
from raft_over_libp2p.json_nesting import check_nesting

_SPELLINGS: Final = {
    "cid": "cid cids ipfscid rootcid contentid contentidentifier cidv0 cidv1 ipfshash ipfspinhash "
    "hash ipfspath ipfsurl ipfs url uri link gatewayurl",
    "name": "name pinname filename file title label",
    "mode": "mode pinmode",
    "type": "type pintype",
    "replication": "replication replicationfactor replicas copies",
    "replication_factor_min": "replicationfactormin replicationmin minreplication rmin",
    "replication_factor_max": "replicationfactormax replicationmax maxreplication rmax",
    "expire_at": "expireat expiresat expires expire expiry expirydate expiration expirationdate "
    "expireson exp validuntil",
    "metadata": "metadata meta",
    "allocations": "allocations",
    "user_allocations": "userallocations",
    "origins": "origins",
}
"""The accepted headers of each field, normalised by :func:`word_of`.

If several occur, the first listed wins.
"""
_FIELDS: Final = {word: field for field, words in _SPELLINGS.items() for word in words.split()}
_METADATA_KEY: Final = re.compile(r"meta(?:data)?[-_.: ](.+)", re.IGNORECASE)
_META: Final = "meta-"
_NUMBER: Final = re.compile(r"([+-]?\d{1,10})(?:[.,]0+)?", re.ASCII)
_EMPTY: Final = frozenset({"", "-", "null", "none", "n/a", "na", "nan"})
_MODES: Final = ("recursive", "direct")


def word_of(header: str) -> str:
    """Return ``header`` without case, spaces and punctuation."""
    return re.sub(r"[\W_]", "", header.casefold())


def names_cid(header: str) -> bool:
    """Return whether ``header`` is a usual one for the column of CIDs."""
    return _FIELDS.get(word_of(header)) == "cid"


def fields_of_header(header: Sequence[str]) -> list[str]:
    """Return the field of each column, or "" for a column that is not read.

    Raises:
        ValueError: two columns have the same header.

    """
    words = [word_of(cell) for cell in header]
    fields = [
        f"{_META}{key[1]}" if word not in _FIELDS and (key := _METADATA_KEY.fullmatch(cell)) else ""
        for cell, word in zip(header, words, strict=True)
    ]
    for word, field in _FIELDS.items():
        if word in words and field not in fields:
            if words.count(word) > 1:
                raise ValueError(f"two columns are named {word!r}. Rename or remove one")
            fields[words.index(word)] = field
    return fields


def record_of_row(line: int, form: Form, cells: dict[str, str], dialect: Dialect) -> Record:
    """Return the pin in ``cells``, which has the text of each field."""
    fields: dict[str, Any] = {"cid": cells["cid"]}
    if any(cells.get(field, "").lower().startswith("indirect") for field in ("mode", "type")):
        return Record(line, form, fields, Skip.INDIRECT)
    notes: tuple[str, ...] = ()
    try:
        for field, text in cells.items():
            if field.startswith(_META) and text:
                fields.setdefault("metadata", {})[field.removeprefix(_META)] = text
            elif field == "name" and text:
                fields[field] = text
            elif field == "cid" or text.lower() in _EMPTY:
                continue
            elif field == "expire_at":
                fields[field], zone_notes = expiry_of(text, dialect)
                notes += zone_notes
            elif field == "type" and text.lower() not in {*_MODES, *TYPE_NAMES.values()}:
                notes += ("types other than recursive, direct and indirect were not read",)
            else:
                _read_cell(field, text, fields)
    except ValueError as error:
        return Record(line, form, fields, problem=str(error))
    return Record(line, form, fields, notes=notes)


def _read_cell(field: str, text: str, fields: dict[str, Any]) -> None:
    if field == "mode" or (field == "type" and text.lower() in _MODES):
        fields["mode"] = text.lower()
    elif field == "type":
        # Omit the default type. A record with a type counts as a complete pin, and would reset the options
        # that the row lacks.
        if text.lower() != "pin":
            fields[field] = text.lower()
    elif field == "metadata":
        fields[field] = _metadata(text) | fields.get(field, {})
    elif field == "replication":
        fields.setdefault("replication_factor_min", _factor(text))
        fields.setdefault("replication_factor_max", _factor(text))
    elif field.startswith("replication"):
        fields[field] = _factor(text)
    elif text.lower() != "everywhere":
        fields[field] = re.findall(r"""[^\s,;\[\]"']+""", text)


def _factor(text: str) -> int:
    if text.lower() in {"everywhere", "all"}:
        return -1
    number = _NUMBER.fullmatch(text.replace("\N{MINUS SIGN}", "-").removeprefix("'"))
    if number is None:
        raise ValueError(f"the replication factor {shown(text)} is not a whole number")
    return int(number[1])


def _metadata(text: str) -> dict[str, object]:
    problem = f'write the metadata {shown(text)} as KEY=VALUE;KEY=VALUE or as {{"KEY": "VALUE"}}'
    if text.startswith("{"):
        try:
            check_nesting(text)
            return dict(json.loads(text))
        except ValueError:
            raise ValueError(problem) from None
    pairs = [pair.partition("=") for pair in text.split(";") if pair.strip()]
    if not all(key.strip() and equals for key, equals, _ in pairs):
        raise ValueError(problem)
    return {key.strip(): value.strip() for key, _, value in pairs}
