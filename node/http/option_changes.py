"""What a request does to the options of a CID that is pinned already.

``pin_merging`` has the rules. Below ``KEEP_OPTIONS_PATH``, a request is an edit, which changes only the
options that it names. That is a path, because Go peers ignore unknown parameters, and would replace the
options. Go peers also lack ``KEEP_NAMES_PATH``, so below it the parameter ``keep-options`` does the same.
"""

from collections.abc import Awaitable, Callable, Iterable
from typing import Final

import trio
from starlette.datastructures import QueryParams

from node.api import pin_names
from node.api.pin_merging import no_weaker
from node.api.pin_query import (
    KEEP_NAMES,
    KEEP_NAMES_PATH,
    KEEP_OPTIONS,
    KEEP_OPTIONS_PATH,
    SHOW_PIN,
    SHOW_REPLACED,
)
from node.content.cluster_pins import Amend, PinConflict
from node.http.api_error import APIError
from node.http.backend import Backend
from node.http.json_objects import JSONObject, other_names_json
from node.http.pin_options import amend_of, changed_options, flag, given_fields, with_given_options
from pinstate.pin import NANOSECONDS_PER_S, Pin
from pinstate.pin_json import pin_to_json
from raft_over_libp2p.deadlines import time_left_s

_LIMITS: Final = frozenset({"expire_at", "replication_factor_min", "replication_factor_max"})
"""The options with which an upload can ask for less than the pin has."""


def query_at(path: str, query: QueryParams) -> QueryParams:
    """Return ``query`` with the parameters for which ``path`` stands."""
    if path.startswith(KEEP_NAMES_PATH):
        return QueryParams([(KEEP_NAMES, "true"), *query.multi_items()])
    if path.startswith(KEEP_OPTIONS_PATH):
        return QueryParams([*query.multi_items(), (KEEP_OPTIONS, "true")])
    return query


class OptionChanges:
    """Keeps or reports the stored options for one request. ``query`` is that of :func:`query_at`."""

    def __init__(self, backend: Backend, query: QueryParams, *, is_upload: bool = False) -> None:
        self._pins = backend.pins
        self._query = query
        self._is_upload = is_upload
        self.keeps = flag(query, KEEP_OPTIONS)
        self._reports = flag(query, SHOW_REPLACED)
        self._shows_pin = is_upload and flag(query, SHOW_PIN)
        self._amend_pin = amend_of(query)
        self._seen: dict[bytes, tuple[Pin, Pin | None]] = {}
        """What the request has asked for its name, and the pin that was stored before."""
        self._now_ns = 0
        """The time of the cluster. It is read only if a stored expiry may be kept."""

    async def prepare(self, cids: Iterable[bytes], timeout_s: float) -> Amend:
        """Return the function for ``ClusterPins.pin``. Raises ``RaftError``."""
        if self.keeps:  # A Go leader would not refuse a write that is based on an old pinset.
            self._pins.check_may_write()
            deadline = trio.current_time() + timeout_s
            await self._pins.latest_state(timeout_s=timeout_s)
            if expiries := [p.expire_at for p in map(self._pins.find, cids) if p and p.expire_at]:
                left_s = time_left_s(deadline)
                self._now_ns = await self._pins.time_for_expiry(min(expiries), timeout_s=left_s)
        return self._amend

    def _amend(self, pin: Pin, stored: Pin | None) -> Pin:
        if stored and self.keeps:
            pin = self._edit(pin, stored)
        elif not self._is_upload:
            pin = self._amend_pin(pin, stored)
        self._seen[pin.cid] = pin, stored
        return no_weaker(pin, stored) if self._is_upload else pin

    def _edit(self, pin: Pin, stored: Pin) -> Pin:
        try:
            merged = with_given_options(stored, pin, {}, self._query)
        except APIError as error:
            raise PinConflict(f"the pin's other options cannot be kept: {error}") from error
        if merged.expire_at and merged.expire_at < self._now_ns + NANOSECONDS_PER_S:
            raise PinConflict("the pin has expired; give it a new expiry, or replace its options")
        return merged.replace(
            type=pin.type,
            allocations=pin.allocations,
            user_allocations=pin.user_allocations,
            pin_update=None,
        )

    def report(self, written: Pin) -> JSONObject:
        """Return the field ``replaced`` if the client asks for it, and the CID was pinned before.

        A pin with several names also gets the field ``other_names``, and one that has more than the request
        has asked for gets ``kept``. ``SHOW_PIN`` adds the field ``pin``.
        """
        asked, stored = self._seen.get(written.cid, (written, None))
        own = asked.name
        shown = {"pin": pin_to_json(pin_names.seen_as(written, own))} if self._shows_pin else {}
        if not (self._reports and stored):
            return {**shown}
        others = pin_names.other_names(written, own)
        if others or pin_names.has_record(stored):  # No option of another name was replaced.
            is_new = own not in pin_names.names_of(stored)
            written = pin_names.as_named(written, own)
            stored = pin_names.as_named(stored, own)
            if is_new:
                stored = stored.replace(expire_at=written.expire_at, metadata=written.metadata)
        changes = changed_options(stored, written)
        changes.pop("shard_size", None)  # Go sets it in each upload, although only shards use it.
        replaced = {name: {"old": old, "new": new} for name, (old, new) in changes.items()}
        report: JSONObject = {"replaced": replaced, **shown} | other_names_json(others)
        limits = _LIMITS.intersection(given_fields({}, self._query) if self._is_upload else ())
        kept = sorted(limits.intersection(changed_options(asked, written)))
        return report | ({"kept": kept} if kept else {})

    async def write(
        self, write: Callable[..., Awaitable[Pin]], pin: Pin, timeout_s: float
    ) -> JSONObject:
        """Give ``pin`` to ``write``, and return the body of the response."""
        if self.keeps and pin.pin_update:
            raise APIError(400, "pin-update takes the options of another pin, and cannot keep any")
        deadline = trio.current_time() + timeout_s
        amend = await self.prepare([pin.cid], timeout_s)
        written = await write(pin, timeout_s=time_left_s(deadline), amend=amend)
        own = self._seen[pin.cid][0].name
        return pin_to_json(pin_names.seen_as(written, own)) | self.report(written)
