"""Keeps a pin on the managed Kubo from counting until its blocks are durable, also after a power failure.

Kubo syncs its record of a pin before this peer syncs the blocks (``node.kubo.durability``). So Kubo can list
a pin whose blocks are lost. Invariants:

1. A pin gets a suspect mark before it is made. Only the sync after that pin, or a verification,
   removes the mark. A call that fails or is cancelled leaves it, and so does a kill.
2. The mark is synced, and with it the pin's entry, which was written before. Otherwise a power failure could
   leave an incomplete pin that nobody removes, and Kubo could never collect garbage again.
3. A pin that the record lacks does not count. The operator may have made it just before a power failure,
   or the record may be lost. It gets a synced mark before it is recorded, and counts after a verification.
4. A direct pin shows only that its root is durable, but an upload or the operator can make Kubo's pin
   recursive. So the CID enters the table ``root_only`` before a direct pin or its verification removes a
   mark. A recursive pin of such a CID is treated as in 3. The row leaves only after that pin has its mark.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from node.ipfs.daemon import IPFSDaemon
from node.tracker.ownership.damage_marks import DamageMarks
from node.tracker.ownership.pin_record import PinRecord
from node.tracker.scratch import CidTable
from pinstate.state import PinState
from raft_over_libp2p.errors import StorageError


class UnsyncedPins:
    """Does nothing for other daemons than a managed Kubo. The coroutines raise ``StorageError``."""

    def __init__(
        self,
        ipfs: IPFSDaemon,
        damage: DamageMarks,
        record: Callable[[], PinRecord],
        pinset: Callable[[], PinState],
        scratch: Path,
    ) -> None:
        self._ipfs = ipfs
        self._damage = damage
        self._record = record
        self._pinset = pinset
        self._found = CidTable(scratch, on_loss=lambda _error: None)
        """The pins that got their mark by invariant 3. Some get no entry, such as the operator's pin at a
        holder that is leaving. Losing this table only adds verifications."""

    async def mark(self, cids: Sequence[bytes]) -> None:
        """Mark a page of CIDs as suspect until their blocks are synced, because a power cut could tear them.

        Call this after the CIDs are in the record of pins, and before Kubo pins them.
        """
        if self._is_needed and cids:
            await self._damage.suspect_until_synced(cids)
            await self._forget_root_only(self._outgrown(cids))

    async def note_root_only(self, cid: bytes) -> None:
        """Call this before a direct pin gets its mark, and before its verification removes one."""
        if self._is_needed:
            await self._record().write("INSERT OR IGNORE INTO root_only VALUES (?)", (cid,))

    def _outgrown(self, cids: Sequence[bytes]) -> list[bytes]:
        """Return those of a page of CIDs that are in ``root_only``, and are recursive in the pinset."""
        rows = self._record().read_among("SELECT cid FROM root_only", cids)
        return [cid for (cid,) in rows if (pin := self._pinset().get(cid)) and pin.max_depth]

    async def _forget_root_only(self, cids: Sequence[bytes]) -> None:
        await self._record().write_each("DELETE FROM root_only WHERE cid IN ({cids})", (), cids)

    def unknown_among(self, cids: Sequence[bytes]) -> list[bytes]:
        """Return those of a page of the daemon's pins that need :meth:`mark_unknown`."""
        if not (self._is_needed and cids):
            return []
        known = self._record().copies_among(cids)
        unrecorded = [cid for cid in cids if cid not in known]
        found = self._found.among(unrecorded)
        unknown = [cid for cid in unrecorded if cid not in found]
        return list(dict.fromkeys(unknown + self._outgrown(cids)))

    async def mark_unknown(self, cids: Sequence[bytes]) -> None:
        """Call this with a page of the daemon's pins before they count or are recorded."""
        if unknown := self.unknown_among(cids):
            outgrown = self._outgrown(unknown)
            await self._damage.suspect(unknown)
            self._found.add(unknown)
            await self._forget_root_only(outgrown)

    def may_count(self, cid: bytes) -> bool:
        """Tell whether the daemon's pin of ``cid`` counts unless it has a mark."""
        with suppress(StorageError):
            return not self.unknown_among([cid])
        return True  # A status reports by itself that the record is not open, or cannot be read.

    @property
    def _is_needed(self) -> bool:
        return self._ipfs.durability is not None and not self._ipfs.is_store

    async def aclose(self) -> None:
        """Forget the found pins, also if the caller is cancelled."""
        await self._found.aclose()
