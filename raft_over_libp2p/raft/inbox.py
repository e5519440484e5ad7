"""The events that wait for the driver's next turn.

Invariants
----------
- The driver gets events in the order of their arrival. ``has_work`` is set while an event waits.
- A peer's request is in ``unanswered`` from its arrival until it is answered or refused. So it can
  still be refused when the core that took it is dropped, and the peer need not wait for its timeout.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.core.events import Event, RequestReceived
from raft_over_libp2p.raft.single_error import single_error
from raft_over_libp2p.types import CallID


class Inbox:
    """Queues events for the driver. ``send_errors`` answers requests with the text of an error."""

    def __init__(self, send_errors: Callable[[list[CallID], str], None]) -> None:
        self._send_errors = send_errors
        self.events: list[Event] = []
        self.unanswered: set[CallID] = set()
        self.has_work = trio.Event()

    def deliver(self, event: Event) -> None:
        """Queue an event for the next turn (``transport.interface.Deliver``)."""
        if isinstance(event, RequestReceived):
            self.unanswered.add(event.call)
        self.events.append(event)
        self.wake()

    def wake(self) -> None:
        """Have the driver make a turn soon."""
        self.has_work.set()

    def take(self) -> list[Event]:
        """Remove and return the waiting events."""
        events, self.events, self.has_work = self.events, [], trio.Event()
        return events

    def refuse(self, calls: list[CallID], why: str) -> None:
        """Answer the requests ``calls`` with the error ``why``."""
        self._send_errors(calls, why)
        self.unanswered.difference_update(calls)

    def clear(self, why: str) -> None:
        """Discard the waiting events, and refuse all unanswered requests."""
        self.events.clear()
        self.refuse(list(self.unanswered), why)

    @asynccontextmanager
    async def refusing_requests(self, why: str) -> AsyncIterator[None]:
        """Keep the requests of peers from piling up while the block waits for the disk."""

        async def refuse() -> None:
            while True:
                await trio.sleep(limits.MAX_REQUEST_WAIT_S)
                events = self.events
                self.events = [e for e in events if not isinstance(e, RequestReceived)]
                self.refuse([e.call for e in events if isinstance(e, RequestReceived)], why)

        with single_error():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(refuse)
                yield
                nursery.cancel_scope.cancel()
