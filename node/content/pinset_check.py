"""Compares this peer's pinset with those of other members.

A Python peer sends its whole pins. A Go peer tells other members only some fields of each pin, in
``PinTracker.StatusAll``.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

import trio

from keys.peer_id import PeerID
from node import limits
from node.consensus.interface import pinset_of
from node.rpc.client import RemoteError, RpcClient
from node.rpc.methods import PIN_TRACKER_STATUS_ALL, PINSET
from node.rpc.wire import ErrorType, ServiceID
from node.tracker.pin_info import decode_pin_info
from pinstate import go_msgpack
from pinstate.log_op import LogOp
from pinstate.pin import Pin
from pinstate.pin_msgpack import decode_pin
from pinstate.state import PinState

if TYPE_CHECKING:
    from node.consensus import Consensus


_FIELDS: Final = tuple(
    name for name in Pin.__struct_fields__ if name not in {"cid", "user_allocations"}
)
"""The state does not hold ``user_allocations``."""
_FIELDS_OF_GO: Final = ("name", "metadata", "origins", "allocations", "timestamp")
_EVERY_STATUS: Final = go_msgpack.pack_int(0)


@dataclass(frozen=True, slots=True)
class Difference:
    """A pin that is not the same on both peers; None where it does not exist."""

    here: Pin | None
    there: Pin | None
    fields: tuple[str, ...] = ()
    """The fields that differ, if both peers have the pin."""


@dataclass(slots=True)
class Comparison:
    """The result for one member."""

    fields: Sequence[str]
    """The fields that were compared."""
    count: int = 0
    """The number of pins that differ."""
    differences: list[Difference] = field(default_factory=list)
    """At most ``MAX_LISTED_DIFFERENCES`` of them."""

    def add(self, difference: Difference) -> None:
        self.count += 1
        if self.count <= limits.MAX_LISTED_DIFFERENCES:
            self.differences.append(difference)


class PinsetCheck:
    """Compares this peer's pinset with that of another member."""

    def __init__(self, consensus: Consensus, client: RpcClient) -> None:
        self._consensus = consensus
        self._client = client

    async def compare(self, peer: PeerID) -> Comparison:
        """Compare the pinset of ``peer`` with this peer's.

        Pins that change meanwhile may differ. Compare again to find those that really do.

        Raises:
            CallNotSent, CallOutcomeUnknown, RemoteError, MalformedMessage, ValueError: the pinset of
                ``peer`` could not be read.

        """
        try:
            applied = go_msgpack.pack_int(self._consensus.raft.applied_index)
            return await self._compare(peer, PINSET, (applied,), decode_pin, _FIELDS)
        except RemoteError as error:
            if error.error_type is not ErrorType.SERVER:
                raise
        return await self._compare(
            peer, PIN_TRACKER_STATUS_ALL, (_EVERY_STATUS,), _pin_in_status, _FIELDS_OF_GO
        )

    async def _compare(
        self,
        peer: PeerID,
        service_id: ServiceID,
        arguments: Sequence[bytes],
        decode: Callable[[bytes], Pin],
        compared: Sequence[str],
    ) -> Comparison:
        own = absent = pinset_of(self._consensus)
        result = Comparison(compared)
        async with self._client.stream(
            peer, service_id, arguments, timeout_s=limits.PINSET_REPLY_S
        ) as replies:
            async for reply in replies:
                pin = decode(reply)
                absent = absent.apply([LogOp.unpin(pin)])
                # The state has a form of its own, for example whole seconds.
                here, there = own.get(pin.cid), PinState([pin]).get(pin.cid)
                if here is None:
                    result.add(Difference(None, there))
                elif differing := [n for n in compared if _value(here, n) != _value(there, n)]:
                    result.add(Difference(here, there, tuple(differing)))
        for count, pin in enumerate(absent.list(), 1):
            result.add(Difference(pin, None))
            if count % limits.MAX_STREAM_CHUNK_PINS == 0:
                await trio.lowlevel.checkpoint()
        return result


def _pin_in_status(data: bytes) -> Pin:
    info = decode_pin_info(data)
    return info.pin.replace(cid=info.cid)


def _value(pin: Pin | None, name: str) -> object:
    """Return a field's value; empty ones are the same in all their forms."""
    return getattr(pin, name) or None
