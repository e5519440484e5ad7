"""Asks the members whether this peer was removed. A removed peer may never get that entry itself."""

from contextlib import suppress
from typing import Final

from keys.peer_id import PeerID
from node.rpc.asking import ask_all, ask_description
from node.rpc.client import RpcClient
from node.rpc.errors import RpcError
from node.rpc.methods import NON_VOTERS
from node.rpc.peer_description import PeerDescription

_DESCRIBE_S: Final = 15.0
_CALL_S: Final = 5.0


async def is_removed(client: RpcClient, own: PeerID, description: PeerDescription) -> bool:
    """Return whether a majority of the voters has the described members, without the peer ``own``.

    Non-voters do not count: they may all have a removal that is not committed.
    """
    members = set(description.cluster_peers)
    agreeing = set()
    views: set[frozenset[str]] = set()

    async def ask(member: str) -> None:
        peer = PeerID.parse(member)
        described = await ask_description(client, peer, timeout_s=_DESCRIBE_S)
        if set(described.cluster_peers) == members:
            if (non_voters := await non_voters_of(client, peer)) is not None:
                views.add(non_voters)
            agreeing.add(member)

    if str(own) not in members:
        await ask_all(members, ask)
    return all(
        len(agreeing - non_voters) > len(members - non_voters) / 2
        for non_voters in views or {frozenset()}
    )


async def non_voters_of(client: RpcClient, peer: PeerID) -> frozenset[str] | None:
    """Return the members that do not vote, as ``peer`` knows them; None if it does not tell."""
    with suppress(RpcError):
        if (ids := (await NON_VOTERS.call(client, peer, None, timeout_s=_CALL_S)).ids) is not None:
            return frozenset(ids)
    return None
