"""What a request does to the options of a CID that is pinned already.

As in IPFS Cluster, a request replaces all options. Below ``KEEP_OPTIONS_PATH``, it replaces only those that
it names. That is a path and no parameter, because Go peers and earlier releases ignore unknown parameters,
and would replace the options.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable

import trio
from starlette.requests import Request

from node.api.pin_query import KEEP_OPTIONS_PATH, SHOW_REPLACED
from node.content.cluster_pins import PinConflict
from node.http.api_error import APIError
from node.http.backend import Backend
from node.http.json_objects import JSONObject
from node.http.pin_options import changed_options, flag, with_given_options
from pinstate.pin import Pin
from pinstate.pin_json import pin_to_json


class OptionChanges:
    """Keeps or reports the stored options for one request."""

    def __init__(self, backend: Backend, request: Request) -> None:
        self._pins = backend.pins
        self._raft = backend.consensus.raft
        self._query = request.query_params
        self._keeps = request.scope["path"].startswith(KEEP_OPTIONS_PATH)
        self._reports = flag(self._query, SHOW_REPLACED)
        self._stored: dict[bytes, Pin] = {}

    async def amend(self, pin: Pin, timeout_s: float) -> Pin:
        """Return the pin to write in place of the requested ``pin``.

        Raises:
            PinConflict: the stored options cannot be kept.
            RaftError: the stored pin is not known.

        """
        if not (self._keeps or self._reports):
            return pin
        self._pins.check_may_write()
        may_lag = not self._raft.is_in_sync or self._raft.may_apply_soon(pin.cid)
        if self._keeps or (may_lag and not self._raft.is_disk_full):
            await self._pins.latest_state(timeout_s=timeout_s)
        if (stored := self._pins.find(pin.cid)) is None:
            self._stored.pop(pin.cid, None)
            return pin
        self._stored[pin.cid] = stored
        return self._merged(stored, pin) if self._keeps else pin

    def _merged(self, stored: Pin, pin: Pin) -> Pin:
        if pin.pin_update:
            raise PinConflict("the CID is pinned already, and pin-update would replace its options")
        now_ns = time.time_ns()
        try:
            merged = with_given_options(stored, pin, {}, self._query, now_ns=now_ns)
        except APIError as error:
            raise PinConflict(f"the pin's other options cannot be kept: {error}") from error
        if merged.expire_at and merged.expire_at <= now_ns:
            raise PinConflict("the pin has expired; give it a new expiry, or replace its options")
        return merged.replace(type=pin.type, allocations=pin.allocations, pin_update=None)

    def report(self, written: Pin) -> JSONObject:
        """Return the field ``replaced`` if the client asks for it, and ``written`` has changed options."""
        if not (self._reports and (stored := self._stored.get(written.cid))):
            return {}
        changes = changed_options(stored, written)
        changes.pop("shard_size", None)  # Go sets it in each upload, although only shards use it.
        replaced = {name: {"old": old, "new": new} for name, (old, new) in changes.items()}
        return {"replaced": replaced} if replaced else {}

    async def write(
        self, write: Callable[..., Awaitable[Pin]], pin: Pin, timeout_s: float
    ) -> JSONObject:
        """Amend ``pin``, give it to ``write``, and return the body of the response."""
        deadline = trio.current_time() + timeout_s
        pin = await self.amend(pin, timeout_s)
        written = await write(pin, timeout_s=deadline - trio.current_time())
        return pin_to_json(written) | self.report(written)
