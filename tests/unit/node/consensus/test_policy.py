"""Who may call what: members may change the cluster, a peer that joins may ask to be added."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from multiaddr import Multiaddr

from keys.identity import Identity
from keys.peer_id import PeerID
from node.consensus.policy import policy_of
from node.rpc.client import RpcClient
from node.rpc.errors import RemoteError
from node.rpc.methods import CLUSTER_PEER_ADD
from node.rpc.server import RpcServer
from node.rpc.wire import EMPTY_STRUCT, ErrorType, ServiceID, encode_bytes, encode_service_id
from pinstate.pin_msgpack import encode_pin
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.types import ServerID
from tests.support.node.memory_streams import pair
from tests.support.node.world import PEERS, World, a_world, pin, three_peers
from tests.support.paths import VECTORS

MEMBER = PEERS[0]
STRANGER, OTHER = (Identity(bytes([n]) * 32).peer_id for n in (8, 9))


def address_of(peer: PeerID) -> bytes:
    return encode_bytes(Multiaddr(f"/ip4/127.0.0.1/tcp/9096/p2p/{peer}").to_bytes())


CHANGES = {
    "LogPin": encode_pin(pin("a")),
    "LogUnpin": encode_pin(pin("a")),
    "AddPeer": encode_bytes(OTHER.multihash),
    "RmPeer": encode_bytes(PEERS[2].multihash),
    "LogAddPeer": address_of(OTHER),
    "LogRmPeer": encode_bytes(PEERS[2].multihash),
}


async def call(world: World, caller: PeerID, method: str, argument: bytes) -> bytes:
    client = RpcClient(world.swarm.host(caller))
    leader = world.leader.peer_id
    return await client.call(leader, ServiceID("Consensus", method), argument, timeout_s=30)


@pytest.mark.slow
@pytest.mark.parametrize("method", CHANGES)
async def test_rpc_from_a_peer_outside_the_cluster_changes_nothing(
    autojump_clock, method: str
) -> None:
    async with three_peers() as three:
        with pytest.raises(RemoteError, match=f"permissions to call Consensus.{method}") as caught:
            await call(three, STRANGER, method, CHANGES[method])

        assert ErrorType.AUTHORISATION is caught.value.error_type
        assert sorted(PEERS) == three.leader.peers()


@pytest.mark.slow
async def test_member_may_pin_by_rpc(autojump_clock) -> None:
    async with three_peers() as three:
        follower = three.followers[0].peer_id

        assert EMPTY_STRUCT == await call(three, follower, "LogPin", CHANGES["LogPin"])


@pytest.mark.slow
async def test_go_peer_may_repeat_a_removal_when_it_missed_the_answer(autojump_clock) -> None:
    async with three_peers() as three:
        follower, removed = (peer.peer_id for peer in three.followers)
        argument = encode_bytes(removed.multihash)

        for _ in range(2):
            assert EMPTY_STRUCT == await call(three, follower, "RmPeer", argument)

        assert removed not in three.leader.peers()


@pytest.mark.slow
async def test_rpc_from_a_removed_member_changes_nothing(autojump_clock) -> None:
    async with three_peers() as three:
        removed = three.followers[0].peer_id
        await three.leader.rm_peer(removed)

        with pytest.raises(RemoteError, match="permissions"):
            await call(three, removed, "LogPin", CHANGES["LogPin"])


@asynccontextmanager
async def a_peer_that_trusts(peer: PeerID) -> AsyncIterator[World]:
    raft = RaftConfig(trusted_peers=frozenset({ServerID(str(peer))}))
    async with a_world() as world, world.peer(MEMBER, [], raft=raft) as alone:
        await alone.ready(timeout_s=30)
        yield world


async def test_trusted_peer_outside_the_cluster_may_pin_by_rpc(autojump_clock) -> None:
    async with a_peer_that_trusts(STRANGER) as world:
        assert EMPTY_STRUCT == await call(world, STRANGER, "LogPin", CHANGES["LogPin"])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "argument"),
    [("AddPeer", encode_bytes(STRANGER.multihash)), ("LogAddPeer", address_of(STRANGER))],
)
async def test_peer_outside_the_cluster_may_ask_to_be_added_itself(
    autojump_clock, method: str, argument: bytes
) -> None:
    async with three_peers() as three:
        with pytest.raises(RemoteError, match="does not answer"):  # it was tried
            await call(three, STRANGER, method, argument)


@pytest.mark.slow
@pytest.mark.parametrize("method", ["AddPeer", "LogAddPeer"])
async def test_malformed_request_to_be_added_is_refused(autojump_clock, method: str) -> None:
    async with three_peers() as three:
        with pytest.raises(RemoteError, match="permissions"):
            await call(three, STRANGER, method, b"\x05")


async def test_rpc_refusal_is_byte_for_byte_that_of_gorpc() -> None:
    captures = json.loads((VECTORS / "fixtures/ipfs-cluster/rpc-captures.json").read_text())
    capture = next(c for c in captures if c["method"] == "PinTracker.Track" and c["response"])
    near, far = pair()

    async def track(_caller: PeerID, _argument: bytes) -> bytes:
        raise AssertionError("it was called")

    server = RpcServer({"PinTracker.Track": track}, lambda *_: False)
    await near.write(bytes.fromhex(capture["request"]), 1)
    await server.handle(far, STRANGER)

    assert capture["response"] == (await near.read()).hex()


GO_POLICY = json.loads((VECTORS / "rpc-policy.json").read_text())
"""Who may call which method in IPFS Cluster 1.1.6 (``rpc_policy.go``)."""


class _Trusting:
    """A consensus component that trusts one peer."""

    def is_trusted(self, peer: PeerID) -> bool:
        return peer == MEMBER

    def peers(self) -> list[PeerID]:
        return [MEMBER]


@pytest.mark.parametrize("method", GO_POLICY)
async def test_rpc_methods_are_open_to_the_same_peers_as_in_go(method: str) -> None:
    async def serve(_caller: PeerID, _argument: bytes) -> bytes:
        return EMPTY_STRUCT

    served = {name: serve for name, level in GO_POLICY.items() if level != "closed"}
    server = RpcServer(served, policy_of(_Trusting()))  # type: ignore[arg-type]
    allowed = []
    for caller in (MEMBER, STRANGER):
        near, far = pair()
        await near.write(encode_service_id(ServiceID(*method.split("."))), 1)
        await near.write(encode_bytes(STRANGER.multihash), 1)
        await server.handle(far, caller)
        if b"permissions" not in await near.read():
            allowed.append(caller)

    expected = {"closed": [], "trusted": [MEMBER], "open": [MEMBER, STRANGER]}[GO_POLICY[method]]
    # A peer may ask to be added itself by this method, too.
    assert ([MEMBER, STRANGER] if method == "Consensus.AddPeer" else expected) == allowed


async def test_joining_peer_may_not_have_another_peer_added_by_a_go_call() -> None:
    authorise = policy_of(_Trusting())  # type: ignore[arg-type]

    assert not authorise(STRANGER, CLUSTER_PEER_ADD, encode_bytes(OTHER.multihash))
