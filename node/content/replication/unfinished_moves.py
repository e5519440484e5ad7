"""Finishes moves and replacements as soon as the new content is stored and verified.

Every Python member watches them all, because a Go member does not. The nearest one looks first.

A member reads the whole pinset once when it starts, and from then on only the changes. It reads the pinset
again if it missed changes, or if there were more moves than it can watch.
"""

import math
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import trio

from node import limits
from node.consensus import Consensus
from node.consensus.interface import pinset_of
from node.content.cluster_pins import ClusterPins
from node.content.moves import rest
from node.content.placement.allocation import nearest_peers
from node.content.placement.pin_placement import has_surplus, placement_in
from node.content.placement.replaced_pins import may_be_marked, replaced_views
from node.content.replication.reconciler import Reconciler
from node.pinset.stored_state import look_up, pages_of
from node.work.backoff import Backoff
from node.work.bursts import gather_after
from node.work.pace import Pace
from node.work.queue import WorkQueue
from node.work.worker import Worker
from pinstate.log_op import LogOpType
from pinstate.pin import Pin
from pinstate.pin_pb2 import PinColumns
from pinstate.pin_protobuf import decode_pin
from raft_over_libp2p.errors import ProposalRefused, RaftError

MAX_WATCHED_MOVES: Final = 20_000
"""Unfinished moves that a member keeps in memory, at about 400 bytes each."""
_WAITING_PIN_S: Final = 0.008
"""If a batch has finished no move, each of its pins adds this to the pause. A holder asks its IPFS daemon
about each queued pin, which slows down the fetches that the moves wait for."""
_ERRORS: Final = (RaftError, ValueError)


@dataclass(eq=False, repr=False)
class UnfinishedMoves:
    """The pins that have surplus holders or a successor."""

    _consensus: Consensus
    _pins: ClusterPins
    _reconciler: Reconciler
    _interval_s: float
    """The pause between two searches for the moves that are not watched."""

    def __post_init__(self) -> None:
        self._watched = WorkQueue(
            "moves",
            self._finish_watched,
            errors=_ERRORS,
            max_keys=MAX_WATCHED_MOVES,
            batch_keys=limits.BACKGROUND_BATCH_PINS,
        )
        poll_s = min(self._interval_s, limits.LIVE_MEMBERS_CHECK_S)
        search = Worker(
            "move-search",
            self._search_if_due,
            errors=_ERRORS,
            interval_s=poll_s,
            delay_s=poll_s,
            retry=Backoff(poll_s, self._interval_s),
        )
        self.tasks = self._watched, search
        self._searched_at = -math.inf
        self._began: dict[bytes, float] = {}
        """When this peer saw the latest write of each watched pin. Only later verifications count."""
        self._unwatched_since = 0.0
        """The same for all other pins."""
        self._has_missed_changes = False
        self._has_unwatched = False

    async def follow_pinset(self) -> None:
        """Queue each pin that begins a move or a replacement, until cancelled."""
        with suppress(ProposalRefused):  # This peer is shut down.
            async for change in self._consensus.changes():
                now = trio.current_time()
                if change.ops is None:
                    self._has_missed_changes, self._unwatched_since = True, now
                    self._began.clear()
                for op in change.ops or ():
                    if op.type == LogOpType.PIN and not self._notice(op.subject, now):
                        self._unwatched_since = now
                    old = op.subject.pin_update
                    if op.type == LogOpType.UNPIN and old and old in self._watched:
                        # The successor is gone, so unmark the replaced pin now. Otherwise it would
                        # be removed when a user pins the successor again.
                        self._watched.end_pause(old)
                        self._watched.add(old)
                if not self._watched.queue_length:  # A watched move must see each write at once.
                    await gather_after(change.ops)

    def _notice(self, pin: Pin, began: float) -> bool:
        """Watch ``pin`` if it is being moved or replaced. Return False if too many are watched already."""
        if not _is_open(pin):
            return True
        own = self._consensus.peer_id.multihash
        members = {own, *(peer.multihash for peer in self._consensus.peers())}
        turn = 1 + nearest_peers(pin.cid, members).index(own)
        self._watched.discard(pin.cid)
        if not self._watched.add(pin.cid, after_s=turn * limits.MOVE_TURN_S):
            self._has_unwatched = True
            return False
        self._began[pin.cid] = began
        return True

    async def _search_if_due(self) -> None:
        if self._consensus.index.defers_scans():
            return
        is_rested = trio.current_time() - self._searched_at >= self._interval_s
        if self._has_missed_changes or (self._has_unwatched and is_rested):
            self._has_missed_changes = self._has_unwatched = False
            try:
                await self._search()
            except _ERRORS:
                self._has_missed_changes = True
                raise
            self._searched_at = trio.current_time()

    async def _search(self) -> None:
        """Watch all moves. Try once those that do not fit, because the watched ones may be stuck."""
        unwatched, pace = list[bytes](), Pace(self._consensus.raft)
        async for page in pages_of(pinset_of(self._consensus)):
            joined = b"".join([value for _, value in page])
            has_candidates = may_be_marked(joined) or PinColumns.FromString(joined).allocations
            for cid, value in page if has_candidates else ():
                may_be_open = has_surplus(placement_in(value)) or may_be_marked(value)
                began = self._began.get(cid, self._unwatched_since)
                if may_be_open and not self._notice(decode_pin(value, cid), began):
                    unwatched.append(cid)
                if len(unwatched) == limits.BACKGROUND_BATCH_PINS:
                    await self._finish(unwatched)
                    unwatched = []
            await pace.rest()
        if unwatched:
            await self._finish(unwatched)

    async def _finish_watched(self, cids: list[bytes]) -> None:
        await self._finish(cids)
        for cid in cids:
            self._watched.retry(cid)

    async def _finish(self, cids: list[bytes]) -> None:
        """Finish those moves of ``cids`` whose new content is stored, and pause."""
        started, state = trio.current_time(), await self._pins.latest_state()
        await look_up(state, cids)
        pins = [pin for pin in map(state.get, cids) if pin and _is_open(pin)]
        for cid in set(cids).difference(pin.cid for pin in pins):
            self._watched.discard(cid)
            self._began.pop(cid, None)
        began = {pin.cid: self._began.get(pin.cid, self._unwatched_since) for pin in pins}
        if await self._reconciler.finish(pins, state, began):
            await rest(started)
        else:
            await trio.sleep(limits.BACKGROUND_PAUSE_S + len(pins) * _WAITING_PIN_S)


def _is_open(pin: Pin) -> bool:
    return has_surplus(pin) or bool(replaced_views(pin))
