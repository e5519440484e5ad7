"""Lists the pins allocated to this peer whose content the operator had already pinned on Kubo.

A holder makes no pin of content that its operator has pinned. It uses the operator's pin, but does not own
it. With this list, it can take such a pin back after an absence (``node.tracker.pinning.absences``).
Invariants:

1. No CID is both here and in the table ``pins``. So this list never allows an unpin.
2. A CID enters the list only if this peer is a holder, and is not leaving in a move.
3. When the pin is moved or removed, the CID gets an unpin operation. ``UnpinEvidence`` ends that operation
   with :meth:`NotOwnedPins.remove`, unless this peer may take the pin back.
4. If a CID cannot be written, its pin still succeeds. The next comparison with Kubo adds the CID.
"""

from collections.abc import Callable, Container, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import trio

from keys.peer_id import PeerID
from node.pinset.holders import stays_holder_in
from node.pinset.stored_state import look_up
from node.tracker.ownership.pin_record import PinRecord, for_each
from node.tracker.share import Share
from raft_over_libp2p.errors import StorageError

_ADD: Final = (
    "INSERT OR IGNORE INTO borrowed SELECT column1 FROM ({cids}) "
    "WHERE NOT EXISTS (SELECT * FROM pins WHERE cid = column1)"
)
_REMOVE: Final = "DELETE FROM borrowed WHERE cid IN ({cids})"


@dataclass(eq=False, repr=False)
class NotOwnedPins:
    """The table ``borrowed`` in the record of pins."""

    _record: Callable[[], PinRecord]
    _share: Share
    _own: PeerID

    def __contains__(self, cid: bytes) -> bool:
        with suppress(StorageError):
            return bool(self._record().read("SELECT 1 FROM borrowed WHERE cid = ?", cid))
        return False

    async def add(self, cids: Sequence[bytes]) -> list[bytes]:
        """List those of ``cids`` that this peer holds without a pin of its own. Return the new entries.

        Kubo has pinned all of ``cids``.
        """
        with suppress(StorageError):
            known = self._record().copies_among(cids)
            if new := await self._staying([cid for cid in cids if cid not in known]):
                await self._record().write(*for_each(_ADD, (), new))
                # A user may have allocated a pin to other members during the write. If that pin stayed
                # in this list, this peer could take it back after a restart.
                with trio.CancelScope(shield=True):
                    staying = set(await self._staying(new))
                    await self.remove([cid for cid in new if cid not in staying])
                    return [cid for cid in new if cid in staying]
        return []

    async def _staying(self, cids: Sequence[bytes]) -> list[bytes]:
        """Return those of a page of ``cids`` that this peer holds, and is not leaving."""
        await look_up(self._share.catch_up(), cids)
        encoded = self._share.catch_up().encoded
        return [cid for cid in cids if (pin := encoded(cid)) and stays_holder_in(self._own, pin)]

    def among(self, cids: Sequence[bytes]) -> list[bytes]:
        """Return those of a page of ``cids`` that are in this list. Raises ``StorageError``."""
        return [cid for (cid,) in self._record().read_among("SELECT cid FROM borrowed", cids)]

    async def remove(self, cids: Sequence[bytes]) -> None:
        """Delete the rows of ``cids``, and end their unpin operations. Raises ``StorageError``."""
        await self._record().write_each(_REMOVE, (), cids)
        for cid in cids:
            self._share.review(cid)

    async def review(self, after: bytes, last: bytes, wanted: Container[bytes]) -> None:
        """Plan an unpin operation for each listed CID above ``after`` and up to ``last``.

        CIDs in ``wanted`` are left out, because this peer holds them. Raises ``StorageError``.
        """
        for page in self._record().cid_pages("borrowed", after, last):
            for cid in page:
                if cid not in wanted:
                    self._share.review(cid)
            await trio.lowlevel.checkpoint()
