"""Tells programs about changes of the pins, their status, the members and the leader.

Invariants:

1. A watch gets each pin and unpin that this peer applies after the watch began, in the order of the log.
   ``EventsMissed`` stands in for changes that the watch cannot deliver. It also stands in for the log
   entries that a peer replays after a restart or a join. Those are old: a pin that they remove may exist.
2. The last ``LeaderChanged`` and ``MembersChanged`` of a watch are what this peer knows. They wait up to
   ``NAME_WAIT_S`` for the name of a new leader or member.
3. A watch that is not read delays nothing, and takes limited memory. Without a watch, no work is done.

Members publish no statuses. So this peer asks for the status of each changed pin, after growing pauses,
until all members have done what the pinset says.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, Final
from weakref import WeakSet

import trio

from keys.peer_id import PeerID
from node import limits
from node.api.events import (
    Event,
    EventsMissed,
    LeaderChanged,
    MembersChanged,
    PinAdded,
    PinRemoved,
    StatusChanged,
)
from node.api.results import PinStatus
from node.content.status.api_results import pin_status_of
from node.content.status.cluster_status import ClusterStatus
from node.monitoring.events import NAME_WAIT_S
from node.rpc.asking import call_each
from node.rpc.errors import CALL_FAILED
from node.tracker.interface import TrackerStatus
from node.work.backoff import Backoff
from node.work.queue import WorkQueue
from node.work.worker import Worker
from pinstate.log_op import LogOp, LogOpType
from pinstate.state import PinState
from raft_over_libp2p.changes import Change, Changes
from raft_over_libp2p.errors import ProposalRefused

if TYPE_CHECKING:
    from node.consensus import Consensus
    from node.peers.directory import Directory


MAX_WATCHES: Final = 64
"""Open watches of one peer."""
MAX_WAITING_EVENTS: Final = 16_384
"""Unread events of one watch. Beyond this they are replaced by ``EventsMissed``."""
MAX_FOLLOWED_PINS: Final = 4096
"""Unfinished pins and unpins whose status is asked for."""
SURVEY_EVERY_S: Final = 30.0
"""How often the members are asked for running and failed pins that are not followed yet."""
NOT_A_MEMBER: Final = EventsMissed("this peer is not a member, so it learns of no changes")
_IDLE_CHECK_S: Final = 1.0
_UNFINISHED: Final = TrackerStatus.PINNING | TrackerStatus.PIN_ERROR | TrackerStatus.UNPIN_ERROR
_STORED: Final = frozenset({"pinned", "sharded"})


class Watch(AsyncIterator[Event]):
    """An async iterator over events. It loses none if a wait for the next one is cancelled."""

    def __init__(self, first: Iterable[Event]) -> None:
        self.is_closed = False
        self._events = deque(first)
        self._arrived = trio.Event()

    def put(self, event: Event) -> bool:
        """Add ``event``. If the watch is full, drop all its events and return False."""
        if len(self._events) >= MAX_WAITING_EVENTS:
            self._events.clear()
            return False
        self._events.append(event)
        self._arrived.set()
        return True

    def close(self) -> None:
        """End the iteration after the events that have arrived."""
        self.is_closed = True
        self._arrived.set()

    async def __anext__(self) -> Event:
        await trio.lowlevel.checkpoint()
        while not self._events:
            if self.is_closed:
                raise StopAsyncIteration
            if self._arrived.is_set():
                self._arrived = trio.Event()
            await self._arrived.wait()
        return self._events.popleft()


class Watches:
    """The open watches of this peer, and the tasks that feed them."""

    def __init__(self, consensus: Consensus, pins: ClusterStatus, directory: Directory) -> None:
        self._consensus = consensus
        self._pins = pins
        self._directory = directory
        self._watches: WeakSet[Watch] = WeakSet()
        self._changes: Changes[PinState, LogOp] | None = None
        """None while nobody watches."""
        self._is_wanted = trio.Event()
        self._has_ended = False
        self._known: tuple[Event, ...] = ()
        self._followed: dict[bytes, PinStatus | None] = {}
        """The last reported status of each unfinished CID."""
        self._checks = WorkQueue(
            "watch-statuses",
            self._check,
            errors=CALL_FAILED,
            max_keys=MAX_FOLLOWED_PINS,
            batch_keys=limits.MAX_CONCURRENT_STATUSES,
        )
        retry = Backoff(SURVEY_EVERY_S, SURVEY_EVERY_S)
        self._search = Worker("watch-search", self._find_unfinished, retry=retry)
        self._searching = trio.CancelScope()
        self.tasks = self._checks, self._search
        self._is_overrun = False
        self._is_replaying = False
        """True until the watches have passed the entries that this peer replays after a restart or a join."""

    @property
    def is_member(self) -> bool:
        """Whether this peer is in the latest configuration that it knows."""
        return str(self._consensus.peer_id) in self._consensus.raft.configuration().ids

    def open(self) -> Watch:
        """Begin a watch. Its first events name the leader and the members. To end it, close or drop it.

        Raises:
            ProposalRefused: the peer has stopped, or has too many watches.

        """
        if self._has_ended:
            raise ProposalRefused("this peer has stopped")
        if len(self._open_watches()) >= MAX_WATCHES:
            raise ProposalRefused(f"this peer has {MAX_WATCHES} open watches; close one")
        self._report_raft()
        if self._changes is None:
            self._changes = self._consensus.changes().including_replay()
            self._changes.take()  # The first change is the current pinset.
            self._is_wanted.set()
            self._search.wake()
        self._report_applied()
        watch = Watch(self._known)
        self._watches.add(watch)
        return watch

    def close_all(self) -> None:
        """End the open watches."""
        for watch in self._open_watches():
            watch.close()

    async def run(self) -> None:
        """Feed the watches until cancelled."""
        try:
            async with trio.open_nursery() as nursery:
                # This task also runs while no watch is open, so that an earlier failure gets cleared.
                nursery.start_soon(self._search.run)
                while True:
                    await self._is_wanted.wait()
                    await self._feed_while_watched()
        finally:
            self._has_ended = True
            self.close_all()

    async def _feed_while_watched(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._follow_pinset)
            nursery.start_soon(self._follow_raft)
            nursery.start_soon(self._checks.run)
            while self._open_watches():  # noqa: ASYNC110 - a dropped watch gives no signal
                await trio.sleep(_IDLE_CHECK_S)
            nursery.cancel_scope.cancel()
            self._searching.cancel()
            self._changes, self._is_wanted = None, trio.Event()
            while self._followed:
                self._checks.discard(self._followed.popitem()[0])

    def _open_watches(self) -> list[Watch]:
        return [watch for watch in self._watches if not watch.is_closed]

    def _publish(self, events: Iterable[Event]) -> None:
        watches = self._open_watches()
        for event in events:
            for watch in watches:
                if not watch.put(event):
                    for first in (EventsMissed("the watch was read too slowly"), *self._known):
                        watch.put(first)

    # -- the leader and the members

    async def _follow_raft(self) -> None:
        with suppress(ProposalRefused):  # This peer is shut down.
            while True:
                if self._raft_events() != self._known:
                    with trio.move_on_after(NAME_WAIT_S):
                        while unnamed := self._unnamed_newcomers():
                            await self._directory.learn_names(unnamed)
                    self._report_raft()
                # A replay can begin or end without a change of the pinset, so check it here, too.
                if self._is_replaying or not self._consensus.raft.replay.is_over:
                    self._report_applied()
                await self._consensus.raft.changed()

    def _raft_events(self) -> tuple[Event, ...]:
        """Return the events that tell the current state. They lack names, which events do not compare."""
        raft = self._consensus.raft
        members = tuple(sorted(raft.configuration().ids))
        events = LeaderChanged(raft.leader()), MembersChanged(members)
        return events if self.is_member else (*events, NOT_A_MEMBER)

    def _unnamed_newcomers(self) -> list[PeerID]:
        """Return a new leader and the new members, if their names are not known."""
        leader = self._consensus.raft.leader()
        listed = {i for e in self._known if isinstance(e, MembersChanged) for i in e.peer_ids}
        if LeaderChanged(leader) not in self._known:
            listed -= {leader}
        return [peer for peer in self._directory.unnamed() if str(peer) not in listed]

    def _report_raft(self) -> None:
        before, self._known = self._known, tuple(map(self._with_names, self._raft_events()))
        self._publish([event for event in self._known if event not in before])

    def _with_names(self, event: Event) -> Event:
        name_of = self._directory.with_names
        match event:
            case LeaderChanged(str(leader)):
                return LeaderChanged(leader, name=name_of(leader))
            case MembersChanged(members):
                return MembersChanged(members, names={peer: name_of(peer) for peer in members})
        return event

    # -- the pinset

    async def _follow_pinset(self) -> None:
        if self._changes is not None:
            async for change in self._changes:
                self._report_change(change)

    def _report_applied(self) -> None:
        """Report now what this peer has applied since the last report."""
        if self._changes is not None and (change := self._changes.take()):
            self._report_change(change)
        self._is_replaying = not self._consensus.raft.replay.is_over

    def _report_change(self, change: Change[PinState, LogOp]) -> None:
        if self._is_replaying:
            self._is_replaying = not self._consensus.raft.replay.is_over
            self._publish(
                [EventsMissed("this peer has applied old entries after a restart or a join")]
            )
        elif change.ops is None:
            self._publish(
                [EventsMissed("this peer has applied a snapshot, or many changes at once")]
            )
        else:
            self._publish(self._events_of(change.ops))

    def _events_of(self, ops: Iterable[LogOp]) -> Iterator[Event]:
        for op in ops:
            if op.type in {LogOpType.PIN, LogOpType.UNPIN}:
                pin = op.subject
                yield PinAdded(pin) if op.type == LogOpType.PIN else PinRemoved(pin.cid_text)
                if self._follow(pin.cid):
                    self._is_overrun = False
                elif not self._is_overrun:
                    self._is_overrun = True
                    yield EventsMissed("too many pins are unfinished to follow the status of each")

    # -- statuses

    def _follow(self, cid: bytes) -> bool:
        """Ask for the status of ``cid`` soon. Return False if too many others are followed."""
        if not self._checks.add(cid):
            return False
        self._followed[cid] = None
        self._checks.end_pause(cid)
        return True

    async def _find_unfinished(self) -> float:
        if self._changes is None:
            return math.inf
        with trio.CancelScope() as self._searching:
            async with aclosing(
                self._pins.status_all(_UNFINISHED, most=MAX_FOLLOWED_PINS)
            ) as pages:
                async for _, page in pages:
                    new = (info.cid for info in page.reported if info.cid not in self._followed)
                    if not all(map(self._follow, new)):
                        break
        return SURVEY_EVERY_S

    async def _check(self, cids: list[bytes]) -> None:
        for cid in cids:
            self._checks.retry(cid)
        await call_each(self._check_one, cids)

    async def _check_one(self, cid: bytes) -> None:
        pin = self._pins.find(cid)
        status = pin_status_of(await self._pins.status(cid))
        await trio.lowlevel.checkpoint_if_cancelled()
        self._report_applied()  # A status never comes before the event of its pin.
        if self._pins.find(cid) != pin:
            return
        if status != self._followed[cid]:
            self._followed[cid] = status
            self._publish([StatusChanged(status)])
        if all(p.status in (_STORED if pin else {"unpinned"}) for p in status.holders.values()):
            del self._followed[cid]
            self._checks.discard(cid)
