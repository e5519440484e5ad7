"""Ready-made state machines: a dictionary, counters, locks, and a store with all three.

Pass one to ``Raft.serve``, and its operations to ``propose``. They are also the examples to copy
when you write your own.
"""

from raft_over_libp2p.replicated.counters import Add, Counters
from raft_over_libp2p.replicated.dictionary import CompareAndSet, Delete, Dictionary, Put
from raft_over_libp2p.replicated.locks import Acquire, Lease, Locks, Release
from raft_over_libp2p.replicated.store import Store

__all__ = [
    "Acquire",
    "Add",
    "CompareAndSet",
    "Counters",
    "Delete",
    "Dictionary",
    "Lease",
    "Locks",
    "Put",
    "Release",
    "Store",
]
