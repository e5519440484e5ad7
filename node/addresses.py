"""A deprecated import path of the addresses that released programs pass to ``node.member.Member``."""

from raft_over_libp2p.deprecation import moved_names

__getattr__ = moved_names(
    __name__, {"node.swarm.addresses": "Peerstore SwarmAddresses own_addresses"}
)
