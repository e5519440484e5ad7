"""Asks several members at once, and asks members to describe themselves and each other."""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

import trio

from keys.peer_id import PeerID
from node.rpc.client import RpcClient
from node.rpc.errors import CALL_FAILED, CallTimedOut, RpcError
from node.rpc.limits import DESCRIBE_S
from node.rpc.methods import CLUSTER_ID, CLUSTER_PEERS
from node.rpc.peer_description import PeerDescription, SilentPeer
from raft_over_libp2p.raft.single_error import single_error


async def ask_all[K, R](
    members: Iterable[K], ask: Callable[[K], Awaitable[R]]
) -> dict[K, R | Exception]:
    """Call ``ask`` for all ``members`` at once. Return each result or ``CALL_FAILED``, in their order."""
    asked = dict.fromkeys(members)
    answers: dict[K, R | Exception] = {}

    async def ask_one(member: K) -> None:
        try:
            answers[member] = await ask(member)
        except CALL_FAILED as error:
            answers[member] = error

    async with trio.open_nursery() as nursery:
        for member in asked:
            nursery.start_soon(ask_one, member)
    return {member: answers[member] for member in asked}


def successes[K, R](answers: Mapping[K, R | Exception]) -> dict[K, R]:
    """Return the ``answers`` that are not errors."""
    return {key: answer for key, answer in answers.items() if not isinstance(answer, Exception)}


async def call_each[K, R](function: Callable[[K], Awaitable[R]], arguments: Sequence[K]) -> list[R]:
    """Call ``function`` with all ``arguments`` at once, and return the results in their order.

    An error of ``CALL_FAILED`` cancels no other call. That of the earliest argument is raised at the end.
    """
    with single_error():
        answers = await ask_all(range(len(arguments)), lambda number: function(arguments[number]))
    for answer in answers.values():
        if isinstance(answer, Exception):
            raise answer
    return list(successes(answers).values())


async def ask_description(
    client: RpcClient, peer: PeerID, *, timeout_s: float = DESCRIBE_S, is_brief: bool = False
) -> PeerDescription:
    """Ask ``peer`` for its description. If it does not answer, the result has an ``error``."""
    try:
        return await CLUSTER_ID.call(client, peer, is_brief, timeout_s=timeout_s)
    except RpcError as error:
        kind = SilentPeer if isinstance(error, CallTimedOut) else PeerDescription
        return kind(id=str(peer), error=str(error))


async def ask_members(client: RpcClient, peer: str) -> Sequence[str]:
    """Return the IDs of the members that ``peer`` names, or none if it does not answer."""
    return (await ask_description(client, PeerID.parse(peer))).cluster_peers


async def ask_peers(
    client: RpcClient, member: PeerID, *, timeout_s: float
) -> list[PeerDescription]:
    """Ask ``member`` to describe all members. The description of an unreachable member has an ``error``.

    Raises:
        RpcError: ``member`` gave no list.

    """
    async with CLUSTER_PEERS.stream(client, member, None, timeout_s=timeout_s) as replies:
        return [reply async for reply in replies]
