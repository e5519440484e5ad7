"""Asks the members whether this peer was removed. A removed peer may never get that entry itself."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

import trio

from keys.peer_id import PeerID
from node.rpc.client import CallNotSent, CallOutcomeUnknown, RemoteError, RpcClient
from node.rpc.methods import NON_VOTERS
from node.rpc.peer_description import PeerDescription, ask_description
from node.rpc.wire import EMPTY_STRUCT, decode_object, read_map, read_text
from raft_over_libp2p.errors import MalformedMessage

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
        async with trio.open_nursery() as nursery:
            for member in members:
                nursery.start_soon(ask, member)
    return all(
        len(agreeing - non_voters) > len(members - non_voters) / 2
        for non_voters in views or {frozenset()}
    )


async def non_voters_of(client: RpcClient, peer: PeerID) -> frozenset[str] | None:
    """Return the members that do not vote, as ``peer`` knows them; None if it does not tell."""
    with suppress(CallNotSent, CallOutcomeUnknown, RemoteError, MalformedMessage, ValueError):
        reply = await client.call(peer, NON_VOTERS, EMPTY_STRUCT, timeout_s=_CALL_S)
        if isinstance(ids := read_map(decode_object(reply)).get("ids"), list):
            return frozenset(map(read_text, ids))
    return None
