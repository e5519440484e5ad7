"""The latest events of this peer, such as elections, lost peers and full disks.

The text of an event has the IDs of members. They are replaced with names when the event is shown,
because a member that has just joined has not told its name yet. Invariants:

1. ``latest`` has an event as soon as it is added.
2. The log gets each event once, in order, with the time at which it was added.
3. Only an event of the level ``info`` waits for a name, and for at most ``NAME_WAIT_S``.
"""

import logging
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final, Literal, Protocol, TypeAlias

import trio

from keys.peer_id import PeerID
from node import limits
from pinstate.pin import NANOSECONDS_PER_S
from raft_over_libp2p.errors import ProposalRefused

Level: TypeAlias = Literal["info", "warning", "error"]

NAME_WAIT_S: Final = 2.0
"""An event waits this long for the name of a member. One whose Kubo hangs answers after a second."""
EVENT_TIME: Final = "event_time"
"""The attribute of a log record with the time of its event, in seconds since 1970."""
_LEVELS: Final = {"info": logging.INFO, "warning": logging.WARNING, "error": logging.ERROR}


@dataclass(frozen=True, slots=True)
class Event:
    """One event. ``time_ns`` is in nanoseconds since 1970 UTC."""

    time_ns: int
    level: Level
    component: str
    """The part of the program that it is about, such as ``raft``, ``disk`` or ``ipfs``."""
    text: str


class Names(Protocol):
    """The names of the members (``Directory``). The methods raise ``ProposalRefused`` after a shutdown."""

    def with_names(self, text: str) -> str: ...
    def unnamed(self) -> list[PeerID]: ...
    async def learn_names(self, peers: Iterable[PeerID]) -> None: ...


class Events:
    """Keeps the latest events in memory, and writes each to the log."""

    def __init__(
        self,
        names: Names | None = None,
        earlier: Events | None = None,
        *,
        clock: Callable[[], int] = time.time_ns,
    ) -> None:
        """Without ``names``, events show IDs. ``clock`` returns nanoseconds since 1970 UTC.

        A peer has events before it can know any name, such as the warnings at its start. They must not be
        lost, so this object shares the list of the ``earlier`` one.
        """
        self._names = names
        self._clock = clock
        self.kept: deque[Event] = earlier.kept if earlier else deque(maxlen=limits.MAX_EVENTS)
        """The latest events, with IDs in place of names."""
        self._unlogged: list[Event] = []
        self._is_name_wanted: trio.Event | None = None
        """None unless :meth:`run` runs."""

    def add(self, level: Level, component: str, text: str) -> None:
        """Keep an event that happened now, and write it to the log of ``component``."""
        event = Event(self._clock(), level, component, text)
        self.kept.append(event)
        self._unlogged.append(event)
        may_wait = level == "info" and len(self._unlogged) < limits.MAX_EVENTS
        if may_wait and self._is_name_wanted is not None and self._missing_names():
            self._is_name_wanted.set()
        else:
            self._write_log()

    def latest(self, count: int = limits.MAX_EVENTS) -> Sequence[Event]:
        """Return the latest ``count`` events, newest last."""
        events = tuple(self.kept)[-count:]
        return tuple(replace(event, text=self.with_names(event.text)) for event in events)

    def with_names(self, text: str) -> str:
        """Replace the IDs of members in ``text`` with their names."""
        with suppress(ProposalRefused):
            return self._names.with_names(text) if self._names else text
        return text

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Ask for the names that the log waits for, until cancelled."""
        task_status.started()
        try:
            while self._names:
                self._is_name_wanted = trio.Event()
                await self._is_name_wanted.wait()
                with trio.move_on_after(NAME_WAIT_S):
                    while missing := self._missing_names():
                        await self._names.learn_names(missing)
                self._write_log()
        finally:
            self._is_name_wanted = None
            self._write_log()

    def _missing_names(self) -> list[PeerID]:
        with suppress(ProposalRefused):
            unnamed = self._names.unnamed() if self._names else ()
            return [peer for peer in unnamed if any(str(peer) in e.text for e in self._unlogged)]
        return []

    def _write_log(self) -> None:
        events, self._unlogged = self._unlogged, []
        for event in events:
            logging.getLogger(f"node.{event.component}").log(
                _LEVELS[event.level],
                "%s",
                self.with_names(event.text),
                extra={EVENT_TIME: event.time_ns / NANOSECONDS_PER_S},
            )
