"""``Consensus`` without ``Member``, on real hosts: what it serves, and when."""

import time
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, nullcontext
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
import trio
from libp2p.abc import IHost, INetStream
from libp2p.peer.peerinfo import PeerInfo
from libp2p.pubsub.gossipsub import GossipSub
from libp2p.pubsub.pubsub import Pubsub
from libp2p.tools.anyio_service import background_trio_service

from keys.cluster_secret import ClusterSecret
from keys.identity import Identity
from keys.peer_id import PeerID
from node.consensus import Consensus
from node.consensus.services import consensus_methods
from node.consensus_config import ConsensusConfig
from node.content.placement.copy_rules import is_without_ipfs
from node.rpc import methods
from node.rpc.asking import ask_description
from node.rpc.client import RpcClient
from node.rpc.errors import CallNotSent, RemoteError
from node.rpc.methods import CLUSTER_ID, PEER_REPORT
from node.rpc.peer_description import PeerDescription, encode_description
from node.rpc.pin_status import decode_pin_info
from node.rpc.server import RpcServer
from node.rpc.unusual import ANSWER, QUESTION, Closing, Question
from node.rpc.wire import EMPTY_STRUCT, PROTOCOL_ID, ErrorType, ServiceID, encode_bytes
from node.swarm.stream_host import SwarmStreams
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate import go_msgpack
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin, PinType
from pinstate.pin_msgpack import decode_pin, encode_pin
from raft_over_libp2p.host.host import PeerSwarm, open_swarm
from tests.support.raft.stock_peers import stock_host
from tests.unit.node.swarm.swarms import ANY, FAST, trusting, two_swarms

PIN = Pin.of(raw_sha256_cid(b"a"), name="a", timestamp=10**18, metadata={"k": "v"})
ROOT = Pin.of(raw_sha256_cid(b"root")).replace(type=PinType.META)
OWN_METHOD = ServiceID("Program", "Own")


@dataclass
class Pair:
    """The host of a ``Consensus``, and another one that calls it."""

    served: PeerSwarm
    calling: PeerSwarm
    folder: Path

    def __post_init__(self) -> None:
        self.calling.remember(self.served.peer_id, self.served.listen_addrs)
        self.client = RpcClient(SwarmStreams(self.calling.host, self.calling.dial))

    def open(
        self, *, is_trusted: bool = True, first: list[PeerID] | None = None, serves_rpc: bool = True
    ) -> AbstractAsyncContextManager[Consensus]:
        trusted = frozenset({str(self.calling.peer_id)} if is_trusted else ())
        config = ConsensusConfig(raft=replace(FAST.raft, trusted_peers=trusted))
        return Consensus.open(
            first, self.served.host, self.folder / "raft", config=config, serves_rpc=serves_rpc
        )

    async def call(self, method: ServiceID, argument: bytes = EMPTY_STRUCT) -> bytes:
        return await self.client.call(self.served.peer_id, method, argument, timeout_s=20)

    async def stream(self, method: ServiceID, *arguments: bytes) -> list[bytes]:
        async with self.client.stream(
            self.served.peer_id, method, arguments, timeout_s=20
        ) as replies:
            return [reply async for reply in replies]

    async def status(self, cid: bytes) -> PinInfo:
        return decode_pin_info(await self.call(methods.PIN_TRACKER_STATUS, encode_bytes(cid)))

    async def listed(self, wanted: int) -> dict[bytes, TrackerStatus]:
        replies = await self.stream(methods.PIN_TRACKER_STATUS_ALL, go_msgpack.pack_int(wanted))
        return {info.cid: info.status for info in map(decode_pin_info, replies)}

    def serve_own_method(self, consensus: Consensus | None = None) -> None:
        async def own(_caller: PeerID, _argument: bytes) -> bytes:
            return encode_bytes(b"own")

        served = {str(OWN_METHOD): own} | (consensus_methods(consensus) if consensus else {})
        SwarmStreams(self.served.host).serve(PROTOCOL_ID, RpcServer(served).handle)


@pytest.fixture
async def pair(tmp_path: Path) -> AsyncIterator[Pair]:
    async with two_swarms() as swarms:
        yield Pair(*swarms, tmp_path)


@pytest.mark.slow
async def test_bare_member_commits_pins_of_others_and_says_that_it_stores_none(pair: Pair) -> None:
    async with pair.open(first=[]):
        before_ns = time.time_ns()
        absent = await pair.status(PIN.cid)
        for pin in (PIN, ROOT):
            await pair.call(methods.LOG_PIN, encode_pin(pin))
        pinned = await pair.status(PIN.cid)
        listed = [await pair.listed(wanted) for wanted in (0, TrackerStatus.SHARDED, 16 | 4096)]
        pinset = await pair.stream(methods.PINSET, go_msgpack.pack_int(1))
        recovered = await pair.stream(methods.RECOVER_ALL_LOCAL)
        unusual = await pair.stream(methods.PIN_TRACKER_UNUSUAL, QUESTION.encode(Question()))

    opening, closing = map(ANSWER.decode, unusual)
    assert (False, Closing(opening.applied_index)) == (opening.has_ipfs, closing)
    assert TrackerStatus.UNPINNED is absent.status
    assert before_ns <= absent.since <= time.time_ns()
    assert is_without_ipfs(pinned)
    assert ("a", 10**18, pair.served.peer_id) == (
        pinned.pin.name,
        pinned.pin.timestamp,
        pinned.peer,
    )
    sharded = {ROOT.cid: TrackerStatus.SHARDED}
    assert [sharded | {PIN.cid: TrackerStatus.REMOTE}, sharded, {}] == listed
    assert {PIN.cid, ROOT.cid} == {decode_pin(reply).cid for reply in pinset}
    assert [] == recovered


@pytest.mark.slow
async def test_bare_member_describes_itself_as_a_peer_without_ipfs(pair: Pair) -> None:
    own = str(pair.served.peer_id)
    async with pair.open(first=[]):
        described = await ask_description(pair.client, pair.served.peer_id)
        streamed = await pair.stream(methods.CLUSTER_ID_STREAM)
        streamed += await pair.stream(methods.CLUSTER_PEERS)
        report = PEER_REPORT.reply.decode(await pair.call(methods.PEER_REPORT))
        for method in (methods.REPO_STAT, methods.SWARM_PEERS, methods.REPO_GC_LOCAL):
            with pytest.raises(RemoteError, match="this peer has no IPFS daemon"):
                await pair.call(method)
        with pytest.raises(RemoteError, match="this peer has no IPFS daemon"):
            await pair.stream(methods.BLOCK_STREAM)

    assert (f"{pair.served.listen_addrs[0]}/p2p/{own}",) == described.addresses
    assert ((own,), "", "") == (described.cluster_peers, described.error, described.ipfs.id)
    assert "no IPFS daemon" in described.ipfs.error
    assert [described] * 2 == list(map(CLUSTER_ID.reply.decode, streamed))
    assert not report.has_ipfs


@pytest.mark.slow
async def test_bare_member_serves_every_method_and_only_open_ones_to_strangers(pair: Pair) -> None:
    names = {value for value in vars(methods).values() if isinstance(value, ServiceID)}
    open_ones = {
        methods.CLUSTER_ID,
        methods.CLUSTER_ID_STREAM,
        methods.CLUSTER_VERSION,
        methods.NON_VOTERS,  # A new peer asks this before it joins.
        methods.WAIT_FOR_SYNC,
    }
    only_with_founders = {methods.FOUNDER_REPORT, methods.TAKE_PLACE, methods.REACHES}
    about_copies = {methods.PIN_TRACKER_VERIFY, methods.PIN_TRACKER_STATUSES}  # It has none.
    unserved = only_with_founders | about_copies | {methods.CLAIM_LEAD}  # It leaves Go the lead.
    expected = dict.fromkeys(names - open_ones, ErrorType.AUTHORISATION)
    refusals = {}
    async with pair.open(is_trusted=False, first=[]):
        for name in names:
            try:
                await pair.call(name)
            except RemoteError as error:
                refusals[name] = error.error_type

    assert expected | dict.fromkeys(unserved, ErrorType.SERVER) == refusals


@pytest.mark.slow
@pytest.mark.parametrize("secret", [None, ClusterSecret(bytes(32))])
@pytest.mark.parametrize("is_trusted", [False, True])
async def test_waiting_bare_member_connects_to_the_leader_that_it_is_told_except_by_anybody(
    tmp_path: Path, secret: ClusterSecret | None, *, is_trusted: bool
) -> None:
    async with (
        open_swarm(Identity.generate(), secret, [ANY]) as served,
        open_swarm(Identity.generate(), secret, [ANY]) as calling,
        open_swarm(Identity.generate(), secret, [ANY]) as leader,
    ):
        config = trusting((calling if is_trusted else leader).peer_id)
        line = f"{leader.listen_addrs[0]}/p2p/{leader.peer_id}"
        described = encode_description(PeerDescription(id=str(leader.peer_id), addresses=(line,)))
        obeys = is_trusted or secret is not None

        async with Consensus.open(None, served.host, tmp_path / "raft", config=config):
            with nullcontext() if obeys else pytest.raises(RemoteError):
                await Pair(served, calling, tmp_path).call(methods.CONNECT_TO, described)

            assert obeys == served.dialler.is_connected(leader.host.get_id())


@pytest.mark.slow
async def test_rpc_handler_is_removed_when_consensus_shuts_down(pair: Pair) -> None:
    for _ in range(2):  # The next Consensus on the host serves again.
        async with pair.open() as consensus:
            await pair.call(methods.CLUSTER_ID)
            await consensus.shutdown()

            with pytest.raises(CallNotSent):
                await pair.call(methods.CLUSTER_ID)


@pytest.mark.slow
async def test_consensus_that_waits_for_a_member_answers_no_call(pair: Pair) -> None:
    async with pair.open(serves_rpc=False):
        with pytest.raises(CallNotSent):
            await pair.status(PIN.cid)


@pytest.mark.slow
@pytest.mark.parametrize("is_registered_first", [True, False])
async def test_rpc_server_of_the_program_is_kept(pair: Pair, *, is_registered_first: bool) -> None:
    if is_registered_first:
        pair.serve_own_method()
    async with pair.open() as consensus:
        if not is_registered_first:
            pair.serve_own_method(consensus)
        during = await pair.call(OWN_METHOD)

    assert [encode_bytes(b"own")] * 2 == [during, await pair.call(OWN_METHOD)]


@pytest.mark.slow
async def test_handler_that_the_program_gives_to_the_host_itself_is_used(pair: Pair) -> None:
    is_called = trio.Event()

    async def handle(stream: INetStream) -> None:
        is_called.set()
        await stream.reset()

    async with pair.open():
        await pair.call(methods.CLUSTER_ID)
        pair.served.host.set_stream_handler(PROTOCOL_ID, handle)
        await ask_description(pair.client, pair.served.peer_id)

    assert is_called.is_set()


@pytest.mark.slow
@pytest.mark.parametrize("secret", [None, ClusterSecret(bytes(32))])
async def test_stranger_may_add_itself_only_on_a_host_with_a_secret(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, secret: ClusterSecret | None
) -> None:
    monkeypatch.setattr("node.consensus.services.served_timeout_s", lambda _: 0.1)
    async with (
        open_swarm(Identity.generate(), secret, [ANY]) as served,
        open_swarm(Identity.generate(), secret, [ANY]) as calling,
    ):
        pair = Pair(served, calling, tmp_path)
        async with pair.open(is_trusted=False, first=[]):
            with pytest.raises(RemoteError) as refused:  # The stranger runs no Raft server.
                await pair.call(methods.ADD_PEER, encode_bytes(calling.peer_id.multihash))

    assert (secret is None) == (refused.value.error_type is ErrorType.AUTHORISATION)


@asynccontextmanager
async def host_with_gossipsub() -> AsyncIterator[IHost]:
    router = GossipSub(["/meshsub/1.1.0"], 3, 2, 4)
    async with (
        stock_host() as host,
        background_trio_service(Pubsub(host, router)),
        background_trio_service(router),
    ):
        yield host


@pytest.mark.slow
@pytest.mark.parametrize("serves_rpc", [True, False], ids=["today", "without RPC, as released"])
@pytest.mark.parametrize("is_connected_first", [True, False])
async def test_member_on_a_stock_host_with_gossipsub_gets_commits(
    tmp_path: Path, *, serves_rpc: bool, is_connected_first: bool
) -> None:
    """The leader takes no Python peer for a starting Go daemon, which would wait for a minute."""
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        plain, gossiping = await enter(stock_host()), await enter(host_with_gossipsub())
        address = gossiping.get_transport_addrs()[0]
        if is_connected_first:  # Then identify names neither Raft nor the RPC.
            await plain.connect(PeerInfo(gossiping.get_id(), [address]))
        leader = await enter(Consensus.open([], plain, tmp_path / "leader", config=FAST))
        config = trusting(leader.peer_id)
        new = await enter(
            Consensus.open(None, gossiping, tmp_path / "new", config=config, serves_rpc=serves_rpc)
        )

        await leader.log_add_peer(f"{address}/p2p/{new.peer_id}", timeout_s=20)
        await new.ready(timeout_s=20)
        await new.log_pin(PIN, timeout_s=10)

        assert PIN.cid in new.state()


async def test_bare_follower_forwards_a_change_of_members_without_set_client(pair: Pair) -> None:
    config = trusting(pair.served.peer_id)
    other = Consensus.open(None, pair.calling.host, pair.folder / "other", config=config)
    async with pair.open(is_trusted=False, first=[]) as leader, other as follower:
        await leader.log_add_peer(f"{pair.calling.listen_addrs[0]}/p2p/{follower.peer_id}")
        await follower.ready(timeout_s=20)

        await follower.log_rm_peer(follower.peer_id)

        assert [leader.peer_id] == leader.peers()
