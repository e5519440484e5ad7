"""The role, the leader and the members as callers see them, and the ways to wait for their changes.

The core is ahead of this state during a turn, and a dropped core may still claim to lead. So callers read
this state, which changes only when the driver publishes an observation.

Invariants
----------
- The state shows an observation before any observer receives it.
- ``members`` has the servers of the latest and of the committed configuration. So a server stays a member
  until its removal is committed.
- ``leader_changed`` is a new object for each contact with a leader, even with the same leader in the same
  term. Callers compare it by identity to notice that the contact was interrupted.
- After ``end``, the state is that of a follower without a leader. Each wait returns at once, and each
  observer ends. The driver publishes nothing more.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

import trio

from raft_over_libp2p.core.ready import (
    ConfigurationChanged,
    LeaderChanged,
    Observation,
    Role,
    RoleChanged,
)
from raft_over_libp2p.raft.observers import Observed, Observer, peer_changes
from raft_over_libp2p.types import NO_TERM, Configuration, ServerID, Term


class PublishedState:
    """What a server has published about itself, and the tasks that observe it."""

    obstacle = ""
    """Why this server can have no leader: a founder is missing, or it does not trust the leader."""
    end_reason = ""
    """Why the server ended; empty while it runs."""

    def __init__(self) -> None:
        self._observers: list[Observer] = []
        self._changed = trio.Event()
        self._observed = trio.Event()
        self.restart(NO_TERM, Configuration())

    def restart(self, term: Term, configuration: Configuration) -> None:
        """Show a new core, which starts as a follower. This wakes waiters, but notifies no observer."""
        self.role_changed = RoleChanged(Role.FOLLOWER, term)
        self.leader_changed = LeaderChanged(None, term)
        self.latest_configuration = self._committed_configuration = configuration
        self.members = set(configuration.ids)
        self._announce_observation()
        self.announce_change()

    @property
    def role(self) -> Role:
        return self.role_changed.role

    @property
    def leader(self) -> ServerID | None:
        return self.leader_changed.leader

    def publish(self, observation: Observation) -> None:
        """Update the state, notify the observers, and wake the callers of :meth:`observed`."""
        events: list[Observed] = [observation]
        if isinstance(observation, RoleChanged):
            self.role_changed = observation
        elif isinstance(observation, LeaderChanged):
            self.leader_changed, self.obstacle = observation, ""
        elif isinstance(observation, ConfigurationChanged):
            events[:0] = peer_changes(self.latest_configuration, observation.configuration)
            self.latest_configuration = observation.configuration
            if observation.committed:
                self._committed_configuration = observation.configuration
            self.members = {*self.latest_configuration.ids, *self._committed_configuration.ids}
        self._announce_observation()
        for event in events:
            for observer in self._observers:
                observer.notify(event)

    def end(self, why: str) -> None:
        """Show a stopped server, and end all waits and observers."""
        self.end_reason = why
        self.role_changed = RoleChanged(Role.FOLLOWER, self.role_changed.term)
        self.leader_changed = LeaderChanged(None, self.leader_changed.term)
        self._observed.set()
        self._changed.set()
        for observer in self._observers:
            observer.end()

    @contextmanager
    def observe(self, is_wanted: Callable[[Observed], bool]) -> Iterator[Observer]:
        """Return an observer that receives the wanted events until the block ends."""
        observer = Observer(is_wanted)
        self._observers.append(observer)
        if self.end_reason:
            observer.end()
        try:
            yield observer
        finally:
            self._observers.remove(observer)
            observer.end()

    async def changed(self) -> None:
        """Wait for the next change that callers may wait for, such as an applied entry."""
        await self._changed.wait()

    async def observed(self) -> None:
        """As :meth:`changed`, but sleep through applied entries: wait for a role, a leader or members."""
        await self._observed.wait()

    def announce_change(self) -> None:
        """Wake the callers of :meth:`changed`. The driver calls this once for a batch of changes."""
        if not self.end_reason:
            self._changed.set()
            self._changed = trio.Event()

    def _announce_observation(self) -> None:
        if not self.end_reason:
            self._observed.set()
            self._observed = trio.Event()
