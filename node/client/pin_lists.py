"""Sends a group of pins to a daemon: with one request, or one by one to a Go daemon."""

from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import Final
from urllib.parse import quote

from node.api.errors import ClusterError, NotDone, Unavailable
from node.api.pin_lists import Sent, change_group, failure_in_list, is_path, request_of
from node.api.pin_query import (
    EXPIRE_IN,
    KEEP_NAMES,
    KEEP_OPTIONS,
    PinFields,
    completed_fields,
    factors_in,
    query_of,
)
from node.client.answers import Answer, Unreachable
from node.client.daemons import MARGIN_S, Call, Daemons, pin_path
from node.errors import Cause, ExitCode

_NO_LISTS: Final = frozenset({404, 405})
"""Answers of a Go peer, which accepts one pin at a time."""
_EMPTY_CID: Final = "bafkqaaa"
_SHARE_OF_ONE: Final = 0.25
"""A daemon without a leader waits twice for a full group, and must leave time for the next daemon."""


@dataclass(frozen=True, slots=True)
class ListRequests:
    """Requests that add (POST) or remove (DELETE) pins."""

    daemons: Daemons
    method: str
    timeout_s: float

    async def change(self, group: Sequence[PinFields]) -> Sent:
        """Return the outcomes of one of the ``groups`` of a list."""
        clock = self.daemons.transport
        return await change_group(self._send, group, self.timeout_s, clock.now, clock.sleep)

    async def _send(self, pins: Sequence[PinFields]) -> AsyncGenerator[ClusterError | None]:
        if not is_path(pins[0]):
            errors = self.daemons.stream(self._call_for(pins), lambda it: _errors_in(it, pins))
            try:
                async with aclosing(errors):
                    async for error in errors:
                        yield error
            except ClusterError as error:
                if error.status not in _NO_LISTS or pins[0].get(KEEP_NAMES):
                    raise
            else:
                return
        for pin in pins:
            yield await self._change_one(pin)

    def _call_for(self, pins: Sequence[PinFields]) -> Call:
        query, body = request_of(self.method, pins)
        call = Call(
            self.method,
            "/pins",
            query,
            body,
            timeout_s=self.timeout_s,
            pause_s=self.timeout_s + MARGIN_S,
            daemon_s=self.timeout_s * (_SHARE_OF_ONE if len(self.daemons.urls) > 1 else 1),
        )
        return call.keeping_names() if self.method == "POST" else call

    async def _change_one(self, pin: PinFields) -> ClusterError | None:
        try:
            is_merged = self.method == "POST" and not is_path(pin)
            if is_merged:  # Go lacks the option, so this client does its work.
                pin = {key: pin[key] for key in pin if key != KEEP_OPTIONS}
            if wanted := await self._with_stored_options(pin) if is_merged else pin:
                wanted = await with_factors_for_go(self.daemons, wanted, self.timeout_s)
                call = Call.of(self.method, pin_path(pin["cid"]), query_of(wanted), self.timeout_s)
                call = call.keeping_names() if self.method == "POST" else call
                await self.daemons.fetch(call, object_of)
        except Unreachable:
            raise
        except ClusterError as error:
            return error
        return None

    async def _with_stored_options(self, pin: PinFields) -> PinFields | None:
        """Apply the rules of ``POST /pins``, because Go's own request replaces the type and all options.

        Returns None if the stored pin needs no change.
        """
        stored = (
            None if pin.get("type") else await find_pin(self.daemons, pin["cid"], self.timeout_s)
        )
        if stored:
            if pin.get("metadata"):
                pin = pin | {"metadata": (stored.get("metadata") or {}) | pin["metadata"]}
            if any(factors_in(pin)):
                pin = pin | completed_fields(pin, factors_in(stored))
            pin = stored | ({"expire_at": None} if EXPIRE_IN in pin else {}) | pin
            if pin == stored:
                return None
        if (pin.get("type") or "pin") != "pin":
            raise NotDone("the CID is a part of a sharded pin, whose options cannot change")
        return pin


async def with_factors_for_go(daemons: Daemons, fields: PinFields, timeout_s: float) -> PinFields:
    """Return ``fields``, with both replication factors if a Go daemon would refuse the only given one.

    Go does not tell its defaults, and a refused upload from a pipe cannot be repeated. So this sends an
    expired pin first. Go never stores such a pin, and checks its factors before its expiry.
    """
    least, most = factors_in(fields)
    if bool(least) == bool(most):
        return fields
    if await daemons.find(Call("GET", "/raft/status", timeout_s=timeout_s), object_of) is not None:
        return fields  # A Python peer completes the factors itself.
    query = {
        "replication-min": str(least),
        "replication-max": str(most),
        "expire-at": "2000-01-01T00:00:00Z",
    }
    try:
        await daemons.fetch(
            Call("POST", pin_path(_EMPTY_CID), query, timeout_s=timeout_s, is_probe=True), object_of
        )
    except ClusterError as error:  # The real request reports any other problem.
        if Cause.BAD_FACTORS in error.causes:
            return fields | completed_fields(fields, (-1, -1))
    return fields


async def find_pin(
    daemons: Daemons, cid: str, timeout_s: float, query: Mapping[str, str] | None = None
) -> PinFields | None:
    """Return the stored pin of ``cid``, or None."""
    call = Call.of("GET", f"/allocations/{quote(cid, safe='')}", query, timeout_s)
    return await daemons.find(call, object_of)


async def _errors_in(
    answer: Answer, pins: Sequence[PinFields]
) -> AsyncGenerator[ClusterError | None]:
    """Yield the error of each pin. The answer ends at a line that is no result."""
    count, lacks_leader = 0, False
    async with aclosing(answer.objects(object_of)) as lines:
        async for line in lines:
            error = failure_in_list(line)
            if count == len(pins) or "error" not in line:
                break
            count += 1
            lacks_leader |= error is not None and error.exit_code is ExitCode.NO_LEADER
            yield error
    if count < len(pins):
        raise answer.broken(f"{answer.url} answered {count} of {len(pins)} pins")
    # This error concerns no pin. It makes the next attempt begin at the next daemon.
    if lacks_leader:
        raise Unavailable(f"the daemon at {answer.url} has no leader")


def object_of(value: object) -> PinFields:
    """Return ``value`` if it is a JSON object."""
    if not isinstance(value, dict):
        raise ValueError("expected an object")  # noqa: TRY004 - a bad value, not a bad call
    return value
