"""Agrees on the pinset with the other members.

- ``component``, ``arguments``, ``interface``: ``Consensus``, the counterpart of IPFS Cluster's component.
- ``forwarding``: runs an operation on the leader, which may be a Go peer.
- ``pin_writes``: reads, lets the caller decide, and chooses how a pin reaches the log.
- ``conditional``, ``write_groups``, ``rollback``: changes of pins that depend on the current pinset.
- ``membership``, ``voters``, ``member_addresses``: change the members and their addresses.
- ``majority_rule``, ``voter_survey``, ``topology``: refuse a change of voters that would stop the writes.
- ``history``, ``lineage``, ``digests``: identify a pinset, so that members can compare theirs.
- ``loading``, ``readiness``: whether this peer can answer about pins, and another one can apply entries.
- ``services``, ``bare_member``, ``policy``: the RPC methods, and which peer may call them.
- ``first_pinset``: stores the pinset with which a cluster is founded.
- ``event_log``, ``unstored_pins``: log leaders and members, and pins whose content nobody stores.

To add a peer, the leader connects to it, checks the majority rule, logs its address, and adds it as a
learner. A Go leader has no learners, so the asked member removes the peer again if it does not follow.

Invariants:

1. Only an operation that was definitely not done is retried.
2. Raft's configuration alone says who is a member. The addresses in the log only say where members are.
3. A peer does not answer "not pinned" for a pin that it has not loaded yet.
"""

from node.consensus.component import Consensus

__all__ = ["Consensus"]
