"""What a request does to the options of a CID that is pinned already.

As in IPFS Cluster, a request replaces all options. Below ``KEEP_OPTIONS_PATH``, it replaces only those that
it names. That is a path and no parameter, because Go peers and earlier releases ignore unknown parameters,
and would replace the options. Below ``KEEP_NAMES_PATH``, the pin keeps its names (``pin_names``), and the
parameter ``keep-options`` takes the place of the first path.
"""

from collections.abc import Awaitable, Callable, Iterable

import trio
from starlette.datastructures import QueryParams

from node.api import pin_names
from node.api.pin_query import KEEP_NAMES_PATH, KEEP_OPTIONS_PATH, SHOW_REPLACED
from node.content.cluster_pins import Amend, PinConflict
from node.http.api_error import APIError
from node.http.backend import Backend
from node.http.json_objects import JSONObject, other_names_json
from node.http.pin_options import changed_options, flag, with_given_options
from pinstate.pin import NANOSECONDS_PER_S, Pin
from pinstate.pin_json import pin_to_json


class OptionChanges:
    """Keeps or reports the stored options for one request."""

    def __init__(self, backend: Backend, path: str, query: QueryParams) -> None:
        self._pins = backend.pins
        self._query = query
        self._keeps_names = path.startswith(KEEP_NAMES_PATH)
        self.keeps = path.startswith(KEEP_OPTIONS_PATH) or (
            self._keeps_names and flag(query, "keep-options")
        )
        self._reports = flag(self._query, SHOW_REPLACED)
        self._stored: dict[bytes, Pin | None] = {}
        self._now_ns = 0
        """The time of the cluster. It is read only if a stored expiry may be kept."""

    async def prepare(self, cids: Iterable[bytes], timeout_s: float) -> Amend | None:
        """Return the function for ``ClusterPins.pin``, if the request needs one. Raises ``RaftError``."""
        if self.keeps:  # A Go leader would not refuse a write that is based on an old pinset.
            self._pins.check_may_write()
            deadline = trio.current_time() + timeout_s
            await self._pins.latest_state(timeout_s=timeout_s)
            if expiries := [p.expire_at for p in map(self._pins.find, cids) if p and p.expire_at]:
                left_s = deadline - trio.current_time()
                self._now_ns = await self._pins.time_for_expiry(min(expiries), timeout_s=left_s)
        return self._amend if self.keeps or self._keeps_names or self._reports else None

    def _amend(self, pin: Pin, stored: Pin | None) -> Pin:
        self._stored[pin.cid] = stored
        if self._keeps_names:
            pin = pin_names.keeping_names(pin)
        if not (stored and self.keeps):
            return pin
        try:
            merged = with_given_options(stored, pin, {}, self._query, self._pins.reached_ns)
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

        A pin with several names also gets the field ``other_names``.
        """
        if not (self._reports and (stored := self._stored.get(written.cid))):
            return {}
        own, others = written.name, pin_names.other_names(written, written.name)
        if pin_names.keeps_names(written):  # The expiry of another name was not replaced.
            is_new = own not in pin_names.names_of(stored)
            written = pin_names.as_named(written, own)
            stored = pin_names.as_named(stored, own)
            stored = stored.replace(expire_at=written.expire_at) if is_new else stored
        changes = changed_options(stored, written)
        changes.pop("shard_size", None)  # Go sets it in each upload, although only shards use it.
        replaced = {name: {"old": old, "new": new} for name, (old, new) in changes.items()}
        return {"replaced": replaced} | other_names_json(others)

    async def write(
        self, write: Callable[..., Awaitable[Pin]], pin: Pin, timeout_s: float
    ) -> JSONObject:
        """Give ``pin`` to ``write``, and return the body of the response."""
        if self.keeps and pin.pin_update:
            raise APIError(400, "pin-update takes the options of another pin, and cannot keep any")
        deadline = trio.current_time() + timeout_s
        amend = await self.prepare([pin.cid], timeout_s)
        written = await write(pin, timeout_s=deadline - trio.current_time(), amend=amend)
        return pin_to_json(written) | self.report(written)
