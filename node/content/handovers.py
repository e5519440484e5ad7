"""Finishes moves and replacements as soon as the new content is stored.

Every Python member watches them all, because a Go member does not. The nearest one looks first.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

import trio

from node import limits
from node.content.allocation import nearest_peers
from node.content.cluster_pins import ClusterPins
from node.content.moves import has_surplus
from node.content.replacing import successor_of
from node.tracker.backlog import Backlog
from pinstate.log_op import LogOpType
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import ProposalRefused, RaftError

if TYPE_CHECKING:
    from node.consensus import Consensus

logger = logging.getLogger(__name__)


class Handovers:
    """The pins that have surplus holders or a successor."""

    def __init__(self, consensus: Consensus, pins: ClusterPins) -> None:
        self.needs_search = False
        """Set if changes were missed. The owner then passes all pins to :meth:`notice`."""
        self._consensus = consensus
        self._pins = pins
        self._backlog = Backlog()

    async def run(self) -> None:
        """Follow the pinset until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._backlog.run, self._finish, limits.DUTIES_BATCH_PINS)
            with suppress(ProposalRefused):  # This peer is shut down.
                async for change in self._consensus.changes():
                    self.needs_search |= change.ops is None
                    for op in change.ops or ():
                        if op.type == LogOpType.PIN:
                            self.notice(op.subject)

    def notice(self, pin: Pin) -> None:
        """Watch ``pin`` if it is being handed over. If too many are, a later search finds it."""
        if _is_open(pin) and len(self._backlog) < limits.MAX_WATCHED_HANDOVERS:
            own = self._consensus.peer_id.multihash
            members = {own, *(peer.multihash for peer in self._consensus.peers())}
            turn = 1 + nearest_peers(pin.cid, members).index(own)
            self._backlog.add(pin.cid, after_s=turn * limits.HANDOVER_TURN_S)

    async def _finish(self, cids: list[bytes]) -> None:
        try:
            state = await self._pins.latest_state()
            pins = [pin for pin in map(state.get, cids) if pin and _is_open(pin)]
            for cid in set(cids).difference(pin.cid for pin in pins):
                self._backlog.discard(cid)
            await self._pins.moves.finish(pins)
            await self._remove_replaced(pins, state)
        except (RaftError, ValueError) as error:
            logger.debug("%d pins were not handed over yet: %s", len(cids), error)
        await trio.sleep(limits.DUTIES_PAUSE_S)

    async def _remove_replaced(self, pins: Sequence[Pin], state: PinState) -> None:
        """Remove the pins whose successor is stored, or was removed itself."""
        pairs = [(pin, state.get(cid)) for pin in pins if (cid := successor_of(pin))]
        # Two pins that replace each other must not both go.
        pairs = [(old, new) for old, new in pairs if not (new and successor_of(new))]
        copies = await self._pins.holders.confirmed([pin for pair in pairs for pin in pair if pin])

        def is_stored(old: Pin, new: Pin) -> bool:
            everywhere = (
                min(limits.EVERYWHERE_COPIES, len(copies[old.cid])) if new.is_everywhere else 0
            )
            return len(copies[new.cid]) >= max(1, new.replication_factor_min, everywhere)

        await self._pins.moves.commit(
            [(old, None) for old, new in pairs if not new or is_stored(old, new)]
        )


def _is_open(pin: Pin) -> bool:
    return has_surplus(pin) or successor_of(pin) is not None
