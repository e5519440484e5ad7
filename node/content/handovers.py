"""Finishes moves and replacements as soon as the new content is stored.

Every Python member watches them all, because a Go member does not. The nearest one looks first.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import trio

from node import limits
from node.content.allocation import nearest_peers
from node.content.cluster_pins import ClusterPins
from node.content.moves import has_surplus
from node.content.replacing import successor_of
from node.tracker.backlog import Backlog
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import RaftError

if TYPE_CHECKING:
    from node.consensus import Consensus

logger = logging.getLogger(__name__)

MAX_WATCHED_HANDOVERS: Final = 20_000
"""Unfinished handovers that a member keeps in memory, at about 300 bytes each."""


class Handovers:
    """The pins that have surplus holders or a successor."""

    def __init__(self, consensus: Consensus, pins: ClusterPins) -> None:
        self._consensus = consensus
        self._pins = pins
        self._backlog = Backlog()

    async def run(self) -> None:
        """Finish the watched handovers until cancelled."""
        await self._backlog.run(self.finish, limits.DUTIES_BATCH_PINS)

    def notice(self, pin: Pin) -> bool:
        """Watch ``pin`` if it is being handed over. Return False if too many are watched already."""
        if _is_open(pin):
            if len(self._backlog) >= MAX_WATCHED_HANDOVERS:
                return pin.cid in self._backlog
            own = self._consensus.peer_id.multihash
            members = {own, *(peer.multihash for peer in self._consensus.peers())}
            turn = 1 + nearest_peers(pin.cid, members).index(own)
            self._backlog.add(pin.cid, after_s=turn * limits.HANDOVER_TURN_S)
        return True

    async def finish(self, cids: list[bytes]) -> None:
        """Finish those handovers of ``cids`` whose new content is stored, and pause."""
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
