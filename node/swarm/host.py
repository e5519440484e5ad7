"""The import path of the host in released programs. New programs use ``raft_over_libp2p.host``."""

from raft_over_libp2p.host import ListenFailed, PeerSwarm, open_host, open_swarm

__all__ = ["ListenFailed", "PeerSwarm", "open_host", "open_swarm"]
