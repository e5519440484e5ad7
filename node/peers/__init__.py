"""Keeps this peer in its cluster, and knows the other members.

- ``join``: asks members to add this peer.
- ``founders``, ``founder_calls``, ``places``, ``replacing``: found or find a cluster by a list of peers.
  A member removes the silent peer whose address a new peer has taken.
- ``leaving``, ``returning``, ``absence_note``, ``removal_proof``: leave the cluster, and join it again.
- ``clones``: keeps a copy of this peer's folder from running beside it.
- ``directory``: the names, versions and IPFS daemons of the members.
- ``address_sync``, ``discovery``, ``configured_peers``, ``go_dials``: keep the members connected.
- ``transfer``, ``leader_placement``: move the leadership, on request or to a better connected voter.
- ``takeover``: takes the lead from a Go leader.

Invariants:

1. A peer that returns keeps its Raft log only if the cluster continues that log.
2. Answers of other members prove a removal only if a majority of the voters agrees.
"""
