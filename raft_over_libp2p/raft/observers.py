"""Subscriptions to the events of a server. Queues are bounded: a slow observer loses events."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeAlias

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.core.ready import Observation
from raft_over_libp2p.deprecation import warn_deprecated
from raft_over_libp2p.types import Configuration, Server


@dataclass(frozen=True, slots=True)
class PeerChanged:
    """A server was added to or removed from the latest configuration (``PeerObservation``).

    Every server reports this, for every member. In hashicorp/raft only the leader does, and not for
    itself.
    """

    peer: Server
    removed: bool


Observed: TypeAlias = Observation | PeerChanged
"""An event that an observer can receive."""


class Observer:
    """An async iterator over events, from its registration on (hashicorp/raft ``Observer``).

    An observer never delays Raft. It queues up to ``MAX_OBSERVATIONS_QUEUED`` events, and drops and
    counts further ones. The iteration ends when the server shuts down.
    """

    def __init__(self, is_wanted: Callable[[Observed], bool]) -> None:
        self._send, self._receive = trio.open_memory_channel[Observed](
            limits.MAX_OBSERVATIONS_QUEUED
        )
        self._is_wanted = is_wanted
        self.observed = 0
        """Number of queued events, past ones included (``GetNumObserved``)."""
        self.dropped = 0
        """Number of events dropped because the queue was full (``GetNumDropped``)."""

    def notify(self, observation: Observed) -> None:
        """Queue ``observation`` if the observer wants it and the queue is not full."""
        if self._is_wanted(observation):
            try:
                self._send.send_nowait(observation)
            except trio.WouldBlock:
                self.dropped += 1
            else:
                self.observed += 1

    def tell(self, observation: Observed) -> None:
        """Call :meth:`notify`; deprecated."""
        warn_deprecated("Observer.tell", "Observer.notify")
        self.notify(observation)

    def end(self) -> None:
        """End the iteration after the queued events."""
        self._send.close()

    def __aiter__(self) -> Observer:
        return self

    async def __anext__(self) -> Observed:
        return await anext(self._receive)


def peer_changes(before: Configuration, after: Configuration) -> list[PeerChanged]:
    """Return the servers that were added and removed between two configurations."""
    added = [PeerChanged(s, removed=False) for s in after.servers if not before.has(s.id)]
    return added + [PeerChanged(s, removed=True) for s in before.servers if not after.has(s.id)]
