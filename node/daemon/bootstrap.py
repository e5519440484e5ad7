"""``daemon --bootstrap``: the addresses of members, on a command line that is the same at every start.

With this flag, Go moves its Raft log to a backup at every start. Here the flag only acts like
``init --join``, and never changes a log. ``node.embedding.own_membership`` decides whether the peer joins.
"""

from collections.abc import Collection, Sequence
from itertools import filterfalse

from keys.peer_id import PeerID
from node.errors import ConfigError
from node.swarm.addresses import Peerstore
from raft_over_libp2p.host.endpoint import why_cannot_dial


def bootstrap_variables(addresses: Sequence[str], own: PeerID) -> dict[str, str]:
    """Return the environment variables of a peer that joins through ``addresses``.

    The peer's own addresses do not count, so the first pod can name itself and found the cluster.
    A peer that names any other peer founds none, even if that peer is down.

    Raises:
        ConfigError: an address is malformed, or this peer can dial none of them.

    """
    others = _others(addresses, own).lines()
    if not others:
        return {}
    if all(map(why_cannot_dial, others)):
        raise ConfigError(
            "command line", "--bootstrap", f"{others[0]}: {why_cannot_dial(others[0])}"
        )
    return {
        "CLUSTER_RAFTNODE_BOOTSTRAP": "false",
        "CLUSTER_RAFT_INITPEERSET": "",
        "CLUSTER_RAFTNODE_JOINMULTIADDRESSES": ",".join(filterfalse(why_cannot_dial, others)),
    }


def _others(addresses: Sequence[str], own: PeerID) -> Peerstore:
    return Peerstore.of(addresses, source="--bootstrap").without(str(own))


def why_not_joined(addresses: Sequence[str], own: PeerID, members: Collection[PeerID]) -> str:
    """Return a warning if ``--bootstrap`` unexpectedly does not make this peer join, else ""."""
    named = _others(addresses, own)
    if not named.lines() or not members:
        return ""
    if own not in members:
        return (
            "--bootstrap does not add a peer again that an operator removed. Run `raft-node peers "
            "add` on a member"
        )
    if not named.cluster_names and named.addresses.keys().isdisjoint(map(str, members)):
        return (
            "--bootstrap names no member of this peer's cluster, and this peer keeps its log. If the "
            "named peers have left, they return by themselves and need this log. Only to give up this "
            "peer's pinset for that of another cluster, stop it and run `raft-node state cleanup`"
        )
    return ""
