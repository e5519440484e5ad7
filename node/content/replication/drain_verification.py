"""Has the other members verify the pins that a drained member does not hold, each pin once.

A holder remembers only its latest results, and a round ends well only if it finds all pins verified. So
these invariants let a drain end, however large the pinset is:

1. A round sets long verifications aside, so that they delay no other pin. When they fill a batch, and at
   the end of a pass, it waits while they advance. So it collects the results before the holder forgets them.
2. The verified copies are kept in a scratch table for the later rounds. Such a copy counts only while
   its holder reports it, and only for the same version of the pin. A lost table costs only time.
"""

import math
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing, suppress
from hashlib import blake2b
from pathlib import Path
from typing import Final, NamedTuple

import trio

from keys.peer_id import PeerID
from node.content.members.holders import Holders
from node.content.members.member_trackers import MemberTrackers
from node.pinset.scratch_tables import ScratchFailed, ScratchTables
from node.tracker.verification import Finding
from pinstate.pin import Pin
from pinstate.pin_protobuf import encode_pin

PATIENCE_S: Final = 30.0
"""A round goes on when no verification of its batch has ended for this time."""
_SCHEMA: Final = """CREATE TABLE verified (
    cid BLOB, member BLOB, version BLOB, PRIMARY KEY (cid, member)) WITHOUT ROWID"""


class Stored(NamedTuple):
    """A pin of which other members report enough copies."""

    pin: Pin
    copies: frozenset[bytes]
    needed: int


class DrainVerification:
    """Remembers which copies were verified during one drain, across its passes over the pinset."""

    def __init__(
        self, holders: Holders, trackers: MemberTrackers, scratch: Path | None, began: float
    ) -> None:
        """Only verifications since ``began`` count."""
        self.began = began
        self._holders = holders
        self._trackers = trackers
        self._table = ScratchTables(_SCHEMA, scratch)

    def unverified(self, batch: Sequence[Stored]) -> list[Stored]:
        """Return the pins of ``batch`` of which too few copies were verified in earlier rounds."""
        query = "SELECT member FROM verified WHERE cid = ? AND version = ?"

        def is_verified(each: Stored) -> bool:
            rows = self._table.read(query, each.pin.cid, _version(each.pin))
            return sum(member in each.copies for (member,) in rows) >= each.needed

        with suppress(ScratchFailed):
            return [each for each in batch if not is_verified(each)]
        return list(batch)

    async def wait(self, batch: Sequence[Stored]) -> AsyncGenerator[None]:
        """Have the holders verify ``batch``, and yield about once a second while that advances."""
        asked: dict[PeerID, list[bytes]] = {}
        for each in batch:
            for member in each.copies:
                asked.setdefault(PeerID(member), []).append(each.pin.cid)
        fewest, until = math.inf, math.inf
        async with aclosing(self._trackers.verifications(asked, self.began)) as rounds:
            async for found in rounds:
                pending = sum(each.finding is Finding.PENDING for each in found.values())
                if pending < fewest:
                    fewest, until = pending, trio.current_time() + PATIENCE_S
                if not pending or trio.current_time() >= until:
                    return
                yield

    async def collect(self, batch: Sequence[Stored]) -> list[Stored]:
        """Note the verified copies of ``batch``, and return the pins that have too few of them."""
        staying = {each.pin.cid: each.copies for each in batch}
        found = await self._holders.verified(
            [each.pin for each in batch], dict.fromkeys(staying, self.began), staying=staying
        )
        done = [each.pin for each in batch if len(found[each.pin.cid]) >= each.needed]
        with suppress(ScratchFailed):
            # Rows of different rounds could name two members that share an IPFS daemon.
            self._table.write("DELETE FROM verified WHERE cid = ?", [(pin.cid,) for pin in done])
            rows = [(p.cid, member, _version(p)) for p in done for member in found[p.cid]]
            self._table.write("INSERT INTO verified VALUES (?, ?, ?)", rows)
        return [each for each in batch if len(found[each.pin.cid]) < each.needed]


def _version(pin: Pin) -> bytes:
    """Return a hash of the whole pin, because a list can change a pin and keep its timestamp."""
    return blake2b(encode_pin(pin), digest_size=8).digest()
