"""Rewrites the JSON of Kubo and of old IPFS Clusters as a pin of IPFS Cluster 1.x.

A pin that has this form already stays as it is, with every field.
"""

from typing import Any, Final

from node.pinlist.limits import MAX_NOTES
from node.pinlist.records import Form, PinListError, Record, Skip, shown
from node.pinlist.services import service_record
from pinstate.pin import Pin
from pinstate.pin_json import TYPE_NAMES, pin_to_json

_LINKS: Final = ("cid", "reference", "pin_update")
_KNOWN: Final = frozenset({*pin_to_json(Pin()), "replication_factor", "expected"})
_KUBO_KNOWN: Final = frozenset({"cid", "name", "type"})


def added_in_json(value: object) -> tuple[str, str] | None:
    """Return the CID and the name if ``value`` is in the reply to an upload, of a cluster or of Kubo."""
    match value:
        case {"name": str(name), "cid": str(cid), "size": int(), "allocations": _, **others} | {
            "Name": str(name),
            "Hash": str(cid),
            "Size": str(),
            **others,
        } if others.keys() <= {"bytes", "Mode", "Mtime", "MtimeNsecs"}:
            return cid, name
    return None


def record_of_json(line: int, value: object) -> Record:
    """Return the record of one JSON value. Raises ``PinListError``."""
    if isinstance(value, str):
        return Record(line, Form.JSON, {"cid": value})
    if not isinstance(value, dict):
        raise PinListError(line, 'expected a CID in quotes, or an object with a "cid"')
    if record := service_record(line, value):
        return record
    # Go matches the keys without regard to case.
    fields: dict[str, Any] = {key.lower(): item for key, item in value.items()} | {
        key: item for key, item in value.items() if key.islower()
    }
    kind = fields.get("type")
    if isinstance(kind, str) and kind.partition(" ")[0] in {"recursive", "direct", "indirect"}:
        skip = Skip.INDIRECT if kind.startswith("indirect") else None
        pin, notes = _cid_and_name(fields) | {"mode": kind}, _unread_notes(fields, _KUBO_KNOWN)
        return Record(line, Form.KUBO_LS, pin, skip, notes=notes)
    if "Status" in value and "Cid" in value:
        return Record(line, Form.KUBO_REMOTE, _cid_and_name(fields))
    changes, notes = _changes_of_old_export(fields), _unread_notes(fields, _KNOWN)
    return Record(line, Form.OLD_EXPORT if changes else Form.JSON, fields | changes, notes=notes)


def _unread_notes(fields: dict[str, Any], known: frozenset[str]) -> tuple[str, ...]:
    unread = sorted({key.lower() for key in fields.keys() - known} - known)[:MAX_NOTES]
    return (f"these fields were not read: {', '.join(map(shown, unread))}",) if unread else ()


def _cid_and_name(fields: dict[str, Any]) -> dict[str, Any]:
    return {name: fields[name] for name in ("cid", "name") if fields.get(name)}


def _changes_of_old_export(fields: dict[str, Any]) -> dict[str, object]:
    changes: dict[str, object] = {}
    for name in _LINKS:
        link = fields.get(name)
        if isinstance(link, dict) and "/" in link:
            changes[name] = link["/"]
        elif link == "":
            changes[name] = None
    kind = fields.get("type")
    if type(kind) is int and kind in TYPE_NAMES:
        changes["type"] = TYPE_NAMES[kind]
        if "mode" not in fields and changes["type"] == "pin" and fields.get("max_depth") == 0:
            changes["mode"] = "direct"
    if factor := fields.get("replication_factor"):
        for name in ("replication_factor_min", "replication_factor_max"):
            changes[name] = fields.get(name) or factor
    return changes
