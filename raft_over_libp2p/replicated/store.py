"""Several state machines in one log."""

from typing import Any

from msgspec import field

from raft_over_libp2p.json_state import JSONState
from raft_over_libp2p.replicated.counters import Add, Counters
from raft_over_libp2p.replicated.dictionary import CompareAndSet, Delete, Dictionary, Put
from raft_over_libp2p.replicated.locks import Acquire, Locks, Release


class Store(JSONState):
    """A dictionary, counters and locks. Keep no reference to a part: a snapshot replaces it."""

    dictionary: Dictionary = field(default_factory=Dictionary)
    counters: Counters = field(default_factory=Counters)
    locks: Locks = field(default_factory=Locks)

    def apply(
        self, op: Put | Delete | CompareAndSet | Add | Acquire | Release, now_s: float
    ) -> Any:
        match op:
            case Add():
                return self.counters.apply(op, now_s)
            case Acquire() | Release():
                return self.locks.apply(op, now_s)
            case _:
                return self.dictionary.apply(op, now_s)
