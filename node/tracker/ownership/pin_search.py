"""Finds by their name the pins of this peer that the record lacks. Otherwise nobody would unpin them."""

from collections.abc import Sequence
from dataclasses import dataclass

from node.ipfs.commands import suppress_unless_outage
from node.ipfs.daemon import IPFSDaemon
from node.pinlist.owner_mark import OWNER_MARK
from node.tracker.ownership.record_tables import RecordTables
from node.tracker.ownership.verdicts import Verdicts


@dataclass(eq=False, repr=False)
class PinSearch:
    """Gets Kubo's pins from the comparisons. Methods raise ``StorageError``."""

    _ipfs: IPFSDaemon
    _tables: RecordTables
    _verdicts: Verdicts
    _pin_name: str

    @property
    def must_search(self) -> bool:
        """Whether :meth:`search` has yet to see all of Kubo's pins.

        That happens once in each history, and not at each start, because ``ipfs pin update`` copies the
        name to the operator's pin.
        """
        return not self._tables.record.is_searched

    async def search(self, named_pins: Sequence[tuple[bytes, str]]) -> None:
        """Record those of a page of Kubo's pins that have this peer's name."""
        await self._add_found([cid for cid, name in named_pins if self._is_own_name(name)])

    async def search_forgotten(self, cids: Sequence[bytes]) -> None:
        """Record those of a page of Kubo's pins that this peer had removed, and that have its name.

        Such pins return with an older copy of the repository. Raises ``IPFSUnavailable``, too.
        """
        for (cid,) in self._tables.record.read_among("SELECT cid FROM forgotten", cids):
            held = None
            # A denylist that names this CID must not end the search.
            with suppress_unless_outage():
                held = await self._ipfs.held(cid)  # Kubo's list may be older than the removal.
            if held and self._is_own_name(held.name):
                await self._add_found([cid])
            elif held:  # The pin is the operator's, so the next comparison need not ask again.
                await self._tables.record.write("DELETE FROM forgotten WHERE cid = ?", (cid,))

    def _is_own_name(self, name: str | None) -> bool:
        """Tell whether this peer gave ``name`` to a pin, perhaps under an earlier identity.

        Peers of several clusters may share an ordinary Kubo. A managed Kubo serves only one peer, so
        another peer ID in a name is from before a restore or a new identity.
        """
        return name == self._pin_name or bool(OWNER_MARK.fullmatch(name or "") and self._ipfs.kubo)

    async def _add_found(self, cids: Sequence[bytes]) -> None:
        await self._verdicts.mark_unrecorded(cids)
        await self._tables.record.add_found(cids)
        self._tables.found.send(cids)
