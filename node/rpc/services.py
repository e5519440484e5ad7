"""A deprecated import path of ``consensus_methods``."""

from raft_over_libp2p.deprecation import moved_names

__getattr__ = moved_names(__name__, {"node.consensus.services": "consensus_methods"})
