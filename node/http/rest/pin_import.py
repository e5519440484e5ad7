"""What the lines of ``POST /pins`` do to the pinset.

A CID that is pinned already keeps the options that neither its line nor the URL names. A line with a
``type`` is a whole pin, and replaces all options. A line with ``"expected": PIN`` is written only if the
leader still has exactly that pin, and keeps its holders. With ``"is_exact": true`` too, the pin is written as
it is, of any type, and ``expected`` is null if the leader must lack the pin. Only an admin may do that.

Each write renews the pin's date. With ``keep-dates=true``, ``node.content.placement.pin_dates`` decides.
A line writes only its own name (``pin_merging``), unless it has ``expected`` and the pin has one name.
"""

from collections.abc import Callable

import trio
from starlette.datastructures import QueryParams

from node.api.pin_lists import KEEP_DATES
from node.api.pin_names import NAMES_KEY, has_record, only_recorded
from node.api.pin_query import KEEP_NAMES, KEEP_OPTIONS
from node.content.placement.pin_dates import date_of
from node.content.placement.replaced_pins import unmarked
from node.http.backend import Backend
from node.http.errors import APIError, bad_request
from node.http.json_objects import JSONObject
from node.http.pin_options import check_expiry, flag, pin_of_json, with_given_options
from pinstate.pin import Pin, PinMode, PinType
from pinstate.pin_json import pin_from_json
from pinstate.pin_protobuf import decode_pin, encode_pin
from raft_over_libp2p.deadlines import time_left_s


class PinImport:
    """Adds the pins of one request."""

    def __init__(
        self,
        backend: Backend,
        query: QueryParams,
        options: Pin,
        require_admin: Callable[[str], None],
    ) -> None:
        """``options`` are those in ``query``."""
        self._consensus = backend.consensus
        self._pins = backend.pins
        self._query = query
        self._require_admin = require_admin
        self._options = options
        self._keeps_dates = flag(query, KEEP_DATES)
        for name in KEEP_NAMES, KEEP_OPTIONS:  # A malformed one must fail before the first line.
            flag(query, name)

    async def add(self, fields: JSONObject, timeout_s: float) -> None:
        """Add the pin of one line."""
        self._pins.check_may_write()
        if fields.get("is_exact") is True:
            self._require_admin("a line with is_exact")
            await self._write_exact(fields, timeout_s)
            return
        deadline = trio.current_time() + timeout_s
        pin = pin_of_json(fields, self._options)
        listed = _as_listed(fields) if self._keeps_dates else None
        await self._check_expiry(pin, deadline)
        if self._keeps_options(fields):
            await self._add_to_stored(pin, fields, listed, deadline)
        elif "expected" in fields:
            await self._correct(fields["expected"], pin, time_left_s(deadline))
        else:
            amend = None if pin.pin_update else _whole
            await self._pins.pin(pin, timeout_s=time_left_s(deadline), amend=amend, listed=listed)

    async def _check_expiry(self, pin: Pin, deadline: float) -> None:
        if pin.expire_at:
            now_ns = await self._pins.time_for_expiry(
                pin.expire_at, timeout_s=time_left_s(deadline)
            )
            check_expiry(pin, now_ns)

    async def _add_to_stored(
        self, pin: Pin, fields: JSONObject, listed: Pin | None, deadline: float
    ) -> None:
        """Write the options that ``fields`` or the URL give, unless the stored pin has them."""

        def amend(_: Pin, stored: Pin | None) -> Pin:
            # Each attempt to commit passes the latest pin. An older one could bring a removed name back.
            if stored is None:
                return pin
            new = with_given_options(stored, pin, fields, self._query)
            return new.replace(pin_update=None)

        stored = await self._pins.ensure(pin, timeout_s=time_left_s(deadline), listed=listed)
        new = self._pins.decided(pin, stored, amend, listed)
        if new != stored.replace(pin_update=None):
            await self._check_expiry(new, deadline)
            await self._pins.pin(new, timeout_s=time_left_s(deadline), amend=amend, listed=listed)

    def _keeps_options(self, fields: JSONObject) -> bool:
        return not (fields.get("type") or "expected" in fields or self._options.pin_update)

    async def _correct(self, expected: object, pin: Pin, timeout_s: float) -> None:
        """Write ``pin`` in place of the ``expected`` one."""
        with bad_request("error decoding the expected pin"):
            old = pin_from_json(expected)
            # The leader compares only the stored form, so the checks must not trust other values.
            old = decode_pin(encode_pin(old), old.cid)
        if (old.cid, old.type) != (pin.cid, PinType.DATA):
            raise APIError(400, "the expected pin must have the same CID, and the type pin")
        pin = self._with_names_of(old, pin)
        if old.mode == PinMode.RECURSIVE != pin.mode:
            raise APIError(409, "a recursive pin cannot become a direct one; unpin it first")
        if old.is_everywhere != pin.is_everywhere:
            raise APIError(409, "the pin would need other holders; add it again with its options")
        new = unmarked(pin).replace(allocations=() if pin.is_everywhere else old.allocations)
        deadline = trio.current_time() + timeout_s
        now_ns = await self._pins.time_for_date(deadline)
        new = new.replace(timestamp=date_of(new, old, old, now_ns) if self._keeps_dates else now_ns)
        await self._write_over(old, new, time_left_s(deadline))

    async def _write_exact(self, fields: JSONObject, timeout_s: float) -> None:
        if "expected" not in fields or not fields.get("type"):
            raise APIError(400, "a line with is_exact needs a whole pin, and the field expected")
        with bad_request("error decoding the pin or the expected pin"):
            new = pin_from_json(fields)
            old = None if fields["expected"] is None else pin_from_json(fields["expected"])
        if not new.cid or (old and old.cid != new.cid):
            raise APIError(400, "the pin needs a CID, and the expected pin must have the same one")
        if old:
            new = self._with_names_of(old, new)
        if old and old.max_depth and not new.max_depth:
            raise APIError(409, "a recursive pin cannot become a direct one; unpin it first")
        await self._write_over(old, new, timeout_s)

    def _with_names_of(self, old: Pin, new: Pin) -> Pin:
        """Return ``new`` with the names of ``old``. ``check --repair`` may have dropped all metadata."""
        if not (has_record(old) or has_record(new)):
            return new  # The name of ``old`` may be one that Go has mixed in.
        old = only_recorded(old)
        if old.metadata and has_record(old) and not has_record(new):
            new = new.replace(metadata={**(new.metadata or {}), NAMES_KEY: old.metadata[NAMES_KEY]})
        with bad_request("the pin's name is not Unicode text"):
            return self._pins.decided(new, old, _whole, new)

    async def _write_over(self, old: Pin | None, new: Pin, timeout_s: float) -> None:
        deadline = trio.current_time() + timeout_s
        if not all(await self._consensus.log_if_unchanged([(old, new)], timeout_s=timeout_s)):
            raise APIError(409, "the pin was written or removed meanwhile, and stays as it is now")
        await self._pins.finish_write(new, deadline)


def _whole(pin: Pin, _stored: Pin | None) -> Pin:
    """Keep no stored option, because an exported pin gives them all."""
    return pin


def _as_listed(fields: JSONObject) -> Pin:
    """Return the pin of a valid line. It has a date only if the line shows which mode had that date."""
    if len(fields) == 1:  # The longest lists have only CIDs, and need no second decoding.
        return Pin()
    listed = pin_from_json(fields)
    if "max_depth" in fields:  # A depth that contradicts the mode shows an edited line.
        has_mode = bool(listed.max_depth) == (listed.mode == PinMode.RECURSIVE)
    else:
        has_mode = bool(fields.get("mode"))
    return listed if has_mode else listed.replace(timestamp=None)
