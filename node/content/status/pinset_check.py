"""Compares this peer's pinset with those of other members.

A Python peer sends its whole pins. A Go peer tells other members only some fields of each pin, in
``PinTracker.StatusAll``, and in no fixed order. So the CIDs that a member sent, and the differences, go
into a scratch database.
"""

from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import trio

from keys.peer_id import PeerID
from node import limits
from node.consensus import Consensus
from node.consensus.interface import pinset_of
from node.consensus.loading import until_loaded
from node.content.members.go_services import STATUS_ALL
from node.content.members.member_lag import is_lagging
from node.content.members.member_trackers import SILENCE_PER_PIN_S
from node.pinset.scratch_tables import ScratchTables
from node.pinset.stored_state import look_up, pages_of, reading
from node.rpc.client import RpcClient
from node.rpc.errors import MethodMissing
from node.rpc.methods import PINSET
from node.rpc.remote_method import RemoteMethod
from node.tracker.interface import PinInfo
from pinstate import pin_protobuf
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import NotReady

_FIELDS: Final = tuple(
    name for name in Pin.__struct_fields__ if name not in {"cid", "user_allocations"}
)
"""The state does not hold ``user_allocations``."""
_FIELDS_OF_GO: Final = ("name", "metadata", "origins", "allocations", "timestamp")
_TABLES: Final = """
    CREATE TABLE seen (cid BLOB PRIMARY KEY) WITHOUT ROWID;
    CREATE TABLE differences (cid BLOB, there BLOB);
"""


@dataclass(frozen=True, slots=True)
class Difference:
    """A pin that is not the same on both peers; None where it does not exist."""

    here: Pin | None
    there: Pin | None
    fields: tuple[str, ...] = ()
    """The fields that differ, if both peers have the pin."""


class Comparison:
    """The result for one member."""

    def __init__(self, own: PinState, fields: Sequence[str], scratch: ScratchTables) -> None:
        self.fields = fields
        """The fields that were compared."""
        self.count = 0
        """The number of pins that differ."""
        self._own = own
        self._scratch = scratch

    def differences(self) -> AsyncIterator[list[Difference]]:
        """Yield all differences in pages. Raises ``StorageError``."""
        return reading(self._own, self._pages())

    def _pages(self) -> Iterator[list[Difference]]:
        query = "SELECT cid, there FROM differences WHERE rowid > ? ORDER BY rowid LIMIT ?"
        for start in range(0, self.count, limits.MAX_STREAM_CHUNK_PINS):
            rows = self._scratch.read(query, start, limits.MAX_STREAM_CHUNK_PINS)
            yield [self._difference(cid, value) for cid, value in rows]

    async def add(self, pins: Sequence[Pin]) -> None:
        """Compare some ``pins`` of the member."""
        await look_up(self._own, [pin.cid for pin in pins])
        # The state has a form of its own, for example whole seconds.
        values = [(pin.cid, pin_protobuf.encode_pin(pin)) for pin in pins]
        self._scratch.write("INSERT OR IGNORE INTO seen VALUES (?)", [(pin.cid,) for pin in pins])
        self._record([each for each in values if self._differs(*each)])

    async def add_absent(self) -> None:
        """Add the pins that the member did not send."""
        query = "SELECT 1 FROM seen WHERE cid = ?"
        async for page in pages_of(self._own):
            self._record([(cid, None) for cid, _ in page if not self._scratch.read(query, cid)])
            await trio.lowlevel.checkpoint()

    def _record(self, rows: Sequence[tuple[bytes, bytes | None]]) -> None:
        self._scratch.write("INSERT INTO differences VALUES (?, ?)", rows)
        self.count += len(rows)

    def _differs(self, cid: bytes, value: bytes) -> bool:
        found = self._difference(cid, value)
        return found.here is None or bool(found.fields)

    def _difference(self, cid: bytes, value: bytes | None) -> Difference:
        here = self._own.get(cid)
        there = None if value is None else pin_protobuf.decode_pin(value, cid)
        if here is None or there is None or here == there:
            return Difference(here, there)
        differing = (name for name in self.fields if _value(here, name) != _value(there, name))
        return Difference(here, there, tuple(differing))


class PinsetCheck:
    """Compares this peer's pinset with that of another member."""

    def __init__(self, consensus: Consensus, client: RpcClient, folder: Path | None) -> None:
        """``folder`` takes the scratch databases."""
        self._consensus = consensus
        self._client = client
        self._folder = folder

    @asynccontextmanager
    async def compare(self, peer: PeerID) -> AsyncIterator[Comparison]:
        """Compare the pinset of ``peer`` with this peer's. The result can be read during the block.

        Pins that change meanwhile may differ. Compare again to find those that really do.

        Raises:
            RpcError, ValueError: the pinset of ``peer`` could not be read.
            StorageError: the scratch database cannot be written.
            NotReady: this peer still loads its pinset, or ``peer`` is a Go peer that lags.

        """
        await until_loaded(self._consensus)
        async with aclosing(ScratchTables(_TABLES, self._folder)) as scratch:
            applied = self._consensus.raft.applied_index
            own = pinset_of(self._consensus)
            result = Comparison(own, _FIELDS, scratch)
            try:
                await self._read(peer, PINSET, applied, result)
            except MethodMissing:
                if result.count:
                    raise
                # ``check --repair`` would take a new name for a mix-up, and erase it.
                if await is_lagging(peer, self._consensus, self._client):
                    raise NotReady("it lags behind the leader; see `raft-node status`") from None
                result = Comparison(own, _FIELDS_OF_GO, scratch)
                await self._read(peer, STATUS_ALL, 0, result)
            await result.add_absent()
            yield result

    async def _read(
        self,
        peer: PeerID,
        method: RemoteMethod[int, Pin] | RemoteMethod[int, PinInfo],
        argument: int,
        result: Comparison,
    ) -> None:
        timeout_s = limits.PINSET_REPLY_S + len(pinset_of(self._consensus)) * SILENCE_PER_PIN_S
        pins = []
        async with method.stream(self._client, peer, argument, timeout_s=timeout_s) as replies:
            async for reply in replies:
                pins.append(reply if isinstance(reply, Pin) else reply.pin.replace(cid=reply.cid))
                if len(pins) == limits.MAX_STREAM_CHUNK_PINS:
                    await result.add(pins)
                    pins = []
        await result.add(pins)


def _value(pin: Pin, name: str) -> object:
    """Return a field's value; empty ones are the same in all their forms."""
    return getattr(pin, name) or None
