"""A deprecated import path of ``Raft``."""

from raft_over_libp2p.deprecation import moved_names

__getattr__ = moved_names(__name__, {"raft_over_libp2p": "Raft"})
