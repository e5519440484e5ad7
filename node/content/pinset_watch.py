"""Finds what no index of the pinset knows: unfinished handovers, and holders that are no members.

The watch reads the whole pinset once when the peer starts. From then on it reads only the changes. It reads
the pinset again only if it missed changes, or found more than it can remember. So these invariants hold
while no such read is due:

1. ``holders`` has every peer that a pin is allocated to.
2. ``Handovers`` watches every pin that has surplus holders or a successor.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from node import limits
from node.consensus.interface import pinset_of
from node.content.handovers import Handovers
from node.content.placements import PacedPages, placement_in
from node.content.replacing import may_be_marked
from pinstate.log_op import LogOpType
from pinstate.pin_protobuf import decode_pin
from raft_over_libp2p.errors import ProposalRefused, RaftError

if TYPE_CHECKING:
    from node.consensus import Consensus

logger = logging.getLogger(__name__)

MAX_HOLDERS: Final = 1024
"""Members and former members that the watch remembers. A later read finds the others."""


class PinsetWatch:
    """Follows the pinset for the duties."""

    def __init__(self, consensus: Consensus, handovers: Handovers, interval_s: float) -> None:
        """``interval_s`` is the pause before a read that looks for what did not fit into memory."""
        self.holders: set[bytes] = set()
        """The multihashes of the peers that pins are, or were, allocated to."""
        self._consensus = consensus
        self._handovers = handovers
        self._interval_s = interval_s
        self._has_missed_changes = False
        self._has_forgotten = False

    async def run(self) -> None:
        """Follow the pinset until cancelled, or until ``consensus`` shuts down."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._read_when_due)
            with suppress(ProposalRefused):  # This peer is shut down.
                async for change in self._consensus.changes():
                    self._has_missed_changes |= change.ops is None
                    for op in change.ops or ():
                        if op.type == LogOpType.PIN:
                            self._add_holders(op.subject.allocations or ())
                            self._has_forgotten |= not self._handovers.notice(op.subject)
            nursery.cancel_scope.cancel()

    def _add_holders(self, holders: Iterable[bytes]) -> None:
        if len(self.holders) < MAX_HOLDERS:
            self.holders.update(holders)
        else:
            self._has_forgotten = True

    async def _read_when_due(self) -> None:
        read_at = trio.current_time()
        while True:
            await trio.sleep(min(self._interval_s, limits.LIVE_MEMBERS_CHECK_S))
            is_rested = trio.current_time() - read_at >= self._interval_s
            if self._has_missed_changes or (self._has_forgotten and is_rested):
                self._has_missed_changes = self._has_forgotten = False
                try:
                    await self._read()
                except RaftError as error:
                    logger.debug("the pinset was not searched for handovers: %s", error)
                    self._has_forgotten = True
                read_at = trio.current_time()

    async def _read(self) -> None:
        if len(self.holders) >= MAX_HOLDERS:
            self.holders.clear()
        unwatched: list[bytes] = []
        async for page in PacedPages(pinset_of(self._consensus)):
            for cid, value in page:
                placement = placement_in(value)
                self._add_holders(placement.allocations)
                may_be_open = placement.has_surplus or may_be_marked(value)
                if may_be_open and not self._handovers.notice(decode_pin(value, cid)):
                    self._has_forgotten = True
                    unwatched.append(cid)
                # The watched handovers may be stuck. They must not hold up the others.
                if len(unwatched) == limits.DUTIES_BATCH_PINS:
                    await self._handovers.finish(unwatched)
                    unwatched = []
        if unwatched:
            await self._handovers.finish(unwatched)
