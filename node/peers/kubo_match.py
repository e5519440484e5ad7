"""Refuses to join a cluster with which this peer's Kubo could not share content."""

from collections.abc import Sequence

from keys.peer_id import PeerID
from node import limits
from node.config.settings import ALLOW_PUBLIC_KUBOS
from node.errors import ConfigError
from node.rpc.asking import ask_description, call_each
from node.rpc.client import RpcClient
from node.rpc.errors import MethodMissing, RpcError
from node.rpc.ipfs_network import IPFS_NETWORK, IPFSNetwork
from node.rpc.peer_description import PeerDescription


async def check_kubos(own: IPFSNetwork, client: RpcClient, members: Sequence[PeerID]) -> None:
    """Raise ConfigError if a peer with the Kubo ``own`` could get no content from ``members``.

    A member that does not answer is left out. ``node.blocks.private_content`` protects the
    content in any case, so this check only turns a useless member into a clear error.
    """

    async def ask(member: PeerID) -> IPFSNetwork | None:
        try:
            return await IPFS_NETWORK.call(client, member, None, timeout_s=limits.CONFIRM_S)
        except MethodMissing:
            return _network_in(await ask_description(client, member))
        except RpcError:
            return None

    is_default = own.withholds and not own.is_chosen
    if not (is_default or own.kubo == "other"):
        return
    holders = [each for each in await call_each(ask, members) if each and each.kubo != "none"]
    if holders and is_default and all(each.kubo == "other" for each in holders):
        problem = (
            "this peer has the default, a private Kubo, but the members' Kubos are not in its network, so "
            "it could fetch nothing. Repeat `raft-node init` with --force, and with --ipfs ADDRESS for "
            "your own Kubo, or --ipfs-network public for a managed one. In Python, pass ipfs="
        )
    elif holders and own.kubo == "other" and all(each.withholds for each in holders):
        problem = (
            "the members keep their content in a private IPFS network, and this peer's Kubo may publish "
            "it. Repeat `raft-node init` with --force and --ipfs managed, and without --ipfs-network. "
            f'In Python, pass ipfs="managed". To allow this Kubo, set {ALLOW_PUBLIC_KUBOS} on the members'
        )
    else:
        return
    raise ConfigError("cannot join", "", problem)


def _network_in(member: PeerDescription) -> IPFSNetwork | None:
    """Return the network of a member that lacks the method, as far as its description shows that."""
    if member.error or not member.ipfs.id:
        return None
    is_go = member.version.startswith("1.")
    has_quic = any("/udp/" in address for address in member.ipfs.addresses)  # No private Kubo has.
    # A member of release 0.8 may have a private Kubo, and gives its content to every member.
    return IPFSNetwork("other" if is_go or has_quic else "private", allows_public_kubos=True)
