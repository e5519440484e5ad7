"""Finds out what a peer would do with a list of pins, without changing anything.

The preview calls the same functions as the peer. The pins that have been read so far are kept
in a temporary database, so a CID that is listed twice is compared with its earlier entry.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import closing
from functools import cached_property
from typing import TYPE_CHECKING, Final, NamedTuple

from starlette.datastructures import QueryParams

from node import limits
from node.api import pin_names
from node.api.errors import ClusterError
from node.api.pin_lists import ONLY_NAME, in_url, line_of
from node.api.pin_merging import NameRefused, merged
from node.api.pin_query import EXPIRE_IN, query_of
from node.cli.cluster_clock import Clock
from node.cli.console import warn
from node.cli.pin_list import find_pin
from node.client.answers import Unreachable
from node.config.settings import ReplicationFactors
from node.errors import NodeError
from node.http.api_error import APIError
from node.http.pin_options import (
    STORED_OPTIONS,
    changed_options,
    check_expiry,
    pin_of_json,
    pin_options,
    with_given_options,
)
from node.pinlist.reader import Entry
from node.pinlist.records import PinListError
from pinstate.pin import Pin, PinMode, PinType
from pinstate.pin_json import peer_text, pin_from_json, pin_to_json

if TYPE_CHECKING:
    from node.client.json_client import JSONClient

_PARTS: Final = (PinType.SHARD, PinType.CLUSTER_DAG)
"""The pin types of a sharded file's parts. A part is removed only together with the file's root."""
_ANY_CID: Final = "bafkqaaa"
"""A placeholder for checks and requests in which the CID does not matter."""
_NO_PIN: Final = Pin(type=PinType.DATA, replication_factor_min=-1, replication_factor_max=-1)


class Change(NamedTuple):
    """The effect of one entry.

    ``kind`` is new, changed, unchanged, removed, refused, or unresolved (a path).
    """

    kind: str
    line: int
    cid: str
    name: str
    options: dict[str, tuple[object, object]]
    """The old and the new value of each option that changes."""
    read: dict[str, object]
    """The options that the list and the flags give."""
    old: Pin | None = None
    """The pin before the change."""

    def as_json(self) -> dict[str, object]:
        changes = self.options
        if self.kind in {"new", "unresolved"}:
            changes = {name: (None, value) for name, value in self.read.items()}
        options = {name: {"old": old, "new": new} for name, (old, new) in changes.items()}
        return {
            "line": self.line,
            "cid": self.cid,
            "change": self.kind,
            "options": options,
            "read": self.read,
        }


def check_addition(entry: Entry, clock: Clock) -> None:
    """Raise ``PinListError`` if a peer would refuse ``entry`` whatever its pinset is."""
    if len(entry.fields) == 1:
        return
    if entry.pin.type != PinType.DATA:
        raise PinListError(
            entry.line,
            f"{entry.fields['cid']} is a part of a sharded pin, which only `raft-node state import` "
            "can add. Remove the entries whose type is not pin",
        )
    if len(line_of(entry.fields)) > limits.MAX_PIN_LINE_BYTES:
        raise _refusal(entry, f"the pin has more than {limits.MAX_PIN_LINE_BYTES} bytes in JSON")
    _pin_after(entry, None, clock)


def catch_up(client: JSONClient) -> None:
    """Wait until the peer has applied all acknowledged writes. Print a warning if that fails."""
    try:
        find_pin(client, _ANY_CID, {"consistency": "linearizable"})
    except Unreachable:
        raise
    except ClusterError as error:
        warn(f"comparing with the peer's own copy, which may be out of date: {error}")


def changes_of(
    client: JSONClient, clock: Clock, entries: Iterable[Entry], count: int, *, is_removal: bool
) -> Iterator[Change]:
    """Yield the change of each of ``count`` entries.

    Raises:
        PinListError: a peer would refuse an entry because of the stored pin.

    """
    try:
        with closing(sqlite3.connect("")) as database:
            pinset = _Pinset(database, client)
            if count > limits.MAX_CLIENT_LIST_PINS:
                pinset.load()
            for entry in entries:
                if not entry.pin.cid:
                    yield Change(
                        "unresolved",
                        entry.line,
                        entry.fields["cid"],
                        entry.pin.name,
                        {},
                        _read(entry),
                    )
                    continue
                cid = entry.pin.cid_text
                old = pinset.get(cid)
                if is_removal and old and ONLY_NAME in entry.fields:
                    yield _remove_name(entry, old, pinset, clock)
                    continue
                if is_removal and old and (old.type in _PARTS or len(pin_names.names_of(old)) > 1):
                    yield Change("refused", entry.line, cid, old.name, {}, {})
                    continue
                new = None if is_removal else _pin_after(entry, old, clock)
                pinset.put(cid, new)
                yield _change(entry, old, new, pinset)._replace(old=old)
    except sqlite3.Error as error:
        raise NodeError(f"cannot keep the pinset in TMPDIR or /var/tmp: {error}") from error


def _remove_name(entry: Entry, old: Pin, pinset: _Pinset, clock: Clock) -> Change:
    name, now_ns = entry.fields[ONLY_NAME], clock() if pin_names.has_record(old) else 0
    view = pin_names.seen_as(old, name) if name in pin_names.names_of(old, now_ns) else None
    if view:
        pinset.put(old.cid_text, pin_names.without_name(old, name, now_ns))
    return Change("removed" if view else "unchanged", entry.line, old.cid_text, name, {}, {}, view)


class _Pinset:
    """The peer's pinset, with the list's changes so far applied.

    Each CID is requested from the peer separately, unless :meth:`load` has fetched the whole pinset.
    """

    def __init__(self, database: sqlite3.Connection, client: JSONClient) -> None:
        self._database = database
        self._client = client
        self._is_loaded = False
        database.execute("CREATE TABLE pins (cid TEXT PRIMARY KEY, pin TEXT)")

    @cached_property
    def members(self) -> set[str]:
        return {peer["id"] for peer in self._client.stream("/peers")}

    def load(self) -> None:
        for pins in self._client.batches("/allocations", {}):
            rows = [(pin["cid"], json.dumps(pin)) for pin in pins]
            self._database.executemany("REPLACE INTO pins VALUES (?, ?)", rows)
        self._is_loaded = True

    def get(self, cid: str) -> Pin | None:
        row = self._database.execute("SELECT pin FROM pins WHERE cid = ?", (cid,)).fetchone()
        if row is None and self._is_loaded:
            return None
        fields = json.loads(row[0]) if row else find_pin(self._client, cid)
        return pin_from_json(fields) if fields else None

    def put(self, cid: str, pin: Pin | None) -> None:
        text = json.dumps(pin_to_json(pin) if pin else None)
        self._database.execute("REPLACE INTO pins VALUES (?, ?)", (cid, text))


def _pin_after(entry: Entry, stored: Pin | None, clock: Clock) -> Pin:
    """Return the pin that a peer would store.

    ``stored`` is the CID's present pin. This command does not know the peer's default replication factors.
    So if ``entry`` gives none, those of ``stored`` are assumed.
    """
    fields = entry.fields
    least, most = fields.get("replication_factor_min"), fields.get("replication_factor_max")
    options = _NO_PIN.replace(
        replication_factor_min=most or (stored or _NO_PIN).replication_factor_min,
        replication_factor_max=least or (stored or _NO_PIN).replication_factor_max,
    )
    query = QueryParams(query_of(in_url(fields)))
    try:
        if EXPIRE_IN in fields:
            given = pin_options(query, defaults=ReplicationFactors(), now_ns=clock())
            options = options.replace(expire_at=given.expire_at, timestamp=given.timestamp)
        pin = pin_of_json(fields | {"cid": _ANY_CID}, options)
        pin = pin.replace(cid=entry.pin.cid)
        # The clock asks the members, and a new pin without a record needs no time here.
        now_ns = clock() if stored or pin_names.has_record(pin) else 0
        if stored and not fields.get("type"):
            pin = with_given_options(pin_names.without_expired(stored, now_ns), pin, fields, query)
        if pin.expire_at and pin != stored and EXPIRE_IN not in fields:
            check_expiry(pin, clock())
        pin = merged(pin, stored, now_ns, now_ns, listed=entry.pin)
    except NameRefused as error:
        raise PinListError(entry.line, f"{fields['cid']}: {error}") from None
    except APIError as error:
        raise _refusal(entry, str(error)) from None
    if stored and stored.type != pin.type:
        raise _refusal(entry, "it is pinned as a part of a sharded pin")
    if stored and stored.mode == PinMode.RECURSIVE != pin.mode:
        raise _refusal(entry, "it is pinned recursively, and becomes direct only after `pin rm`")
    return pin


def _refusal(entry: Entry, problem: str) -> PinListError:
    return PinListError(
        entry.line, f"{entry.fields['cid']}: {problem}. Correct or remove the entry"
    )


def _change(entry: Entry, old: Pin | None, new: Pin | None, pinset: _Pinset) -> Change:
    options: dict[str, tuple[object, object]] = {}
    if old and new and old != new:
        options = changed_options(old, new)
        # A peer keeps the holders, unless the list names other members.
        others = {
            peer_text(peer)
            for peer in {*(entry.pin.allocations or ())} - {*(old.allocations or ())}
        }
        if others and not new.is_everywhere and others & pinset.members:
            options["allocations"] = pin_to_json(old)["allocations"], entry.fields["allocations"]
    if old is None:
        kind = "new" if new else "unchanged"
    else:
        kind = "removed" if new is None else "changed" if options else "unchanged"
    return Change(
        kind, entry.line, entry.fields["cid"], (new or old or _NO_PIN).name, options, _read(entry)
    )


def _read(entry: Entry) -> dict[str, object]:
    names = (*STORED_OPTIONS, EXPIRE_IN, "allocations", "user_allocations")
    return {name: entry.fields[name] for name in names if entry.fields.get(name)}
