"""What the lines of ``POST /pins`` do to the pinset.

A CID that is pinned already keeps the options that neither its line nor the URL names. A line with a
``type`` is a whole pin, and replaces all options. A line with ``"expected": PIN`` is written only if the
leader still has exactly that pin, and keeps its holders.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import suppress
from itertools import compress

import trio
from starlette.datastructures import QueryParams

from node.content.replacing import unmarked
from node.http.backend import Backend
from node.http.errors import EXPECTED_ERRORS, APIError, Failure, bad_request
from node.http.json_objects import JSONObject
from node.http.pin_options import pin_of_json, pin_options, with_given_options
from pinstate.pin import Pin, PinMode, PinType
from pinstate.pin_json import pin_from_json
from raft_over_libp2p.errors import OutcomeUnknown


class PinImport:
    """Adds the pins of one request."""

    def __init__(self, backend: Backend, query: QueryParams) -> None:
        """Raise ``APIError`` if an option in ``query`` is malformed."""
        self._consensus = backend.consensus
        self._pins = backend.pins
        self._query = query
        self._options = pin_options(
            query, defaults=backend.config.replication, now_ns=time.time_ns()
        )

    async def add(self, fields: JSONObject, timeout_s: float) -> None:
        """Add the pin of one line."""
        deadline = trio.current_time() + timeout_s
        pin = pin_of_json(fields, self._options, now_ns=time.time_ns())
        if self._keeps_options(fields):
            stored = await self._pins.ensure(pin, timeout_s=timeout_s)
            pin = with_given_options(stored, pin, fields, self._query, now_ns=time.time_ns())
            if pin != stored:
                left_s = deadline - trio.current_time()
                await self._pins.pin(pin.replace(pin_update=None), timeout_s=left_s)
        elif "expected" in fields:
            await self._correct(fields["expected"], pin, timeout_s)
        else:
            await self._pins.pin(pin, timeout_s=timeout_s)

    async def add_absent(
        self, lines: Mapping[int, JSONObject], timeout_s: float
    ) -> dict[int, Failure | None]:
        """Add the new CIDs among ``lines`` with one conditional write, which costs far less than many.

        Return None for the lines that are done, and the failure for those that may be done. The others
        are left for :meth:`add`, which also reports their errors.
        """
        deadline = trio.current_time() + timeout_s
        new = {number: pin for number, fields in lines.items() if (pin := self._new_pin(fields))}
        if not new:
            return {}
        try:
            if any(pin.expire_at for pin in new.values()):
                with trio.fail_at(deadline):
                    await self._pins.clocks.check_own()
            done = await self._consensus.log_if_unchanged(
                [(None, pin) for pin in new.values()], timeout_s=deadline - trio.current_time()
            )
        except OutcomeUnknown as error:
            return dict.fromkeys(new, Failure.of(error))
        except (*EXPECTED_ERRORS, trio.TooSlowError):
            return {}
        return dict.fromkeys(compress(new, done))

    def _keeps_options(self, fields: JSONObject) -> bool:
        return not (fields.get("type") or "expected" in fields or self._options.pin_update)

    def _new_pin(self, fields: JSONObject) -> Pin | None:
        with suppress(*EXPECTED_ERRORS):
            if self._keeps_options(fields) and self._consensus.raft.is_in_sync:
                now_ns = time.time_ns()
                pin = unmarked(pin_of_json(fields, self._options, now_ns=now_ns))
                if self._pins.find(pin.cid) is None:
                    return pin.replace(allocations=self._pins.allocate(pin), timestamp=now_ns)
        return None

    async def _correct(self, expected: object, pin: Pin, timeout_s: float) -> None:
        """Write ``pin`` in place of the ``expected`` one."""
        with bad_request("error decoding the expected pin"):
            old = pin_from_json(expected)
        if (old.cid, old.type) != (pin.cid, PinType.DATA):
            raise APIError(400, "the expected pin must have the same CID, and the type pin")
        if old.mode == PinMode.RECURSIVE != pin.mode:
            raise APIError(409, "a recursive pin cannot become a direct one; unpin it first")
        if old.is_everywhere != pin.is_everywhere:
            raise APIError(409, "the pin would need other holders; add it again with its options")
        new = pin.replace(allocations=() if pin.is_everywhere else old.allocations)
        if not all(await self._consensus.log_if_unchanged([(old, new)], timeout_s=timeout_s)):
            raise APIError(409, "the pin was written or removed meanwhile, and stays as it is now")
