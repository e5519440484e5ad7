"""The DHT's question where a peer is: asked, answered, and abused."""

from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field

import pytest
import trio
from libp2p.kad_dht.pb.kademlia_pb2 import Message
from multiaddr import Multiaddr

from keys.identity import Identity
from keys.peer_id import PeerID
from node.swarm import limits
from node.swarm.delimited import delimited, read_delimited
from node.swarm.dht import DHT, LAN_PROTOCOL, WAN_PROTOCOL, addresses_in
from node.swarm.stream_host import SwarmStreams
from raft_over_libp2p.host.host import open_swarm
from raft_over_libp2p.host.limits import MAX_ADDRESSES_PER_PEER
from raft_over_libp2p.transport.streams import StreamBroken
from tests.support.node.memory_streams import MemoryStream, MemoryStreamHost, MemorySwarm

OWN, OTHER, NEW, STRANGER = (Identity(bytes([n]) * 32).peer_id for n in (1, 2, 3, 4))
LOOPBACK = Multiaddr("/ip4/127.0.0.1/tcp/0")
CIRCUIT = Multiaddr(f"/ip4/10.0.0.1/tcp/1/p2p/{OWN}/p2p-circuit")


def address_of(peer: PeerID) -> Multiaddr:
    return Multiaddr(f"/ip4/10.0.0.1/tcp/{1 + [OWN, OTHER, NEW, STRANGER].index(peer)}")


@dataclass
class Addresses:
    """Knows where every peer is."""

    peer_id: PeerID = OWN
    unknown: set[PeerID] = field(default_factory=set)
    relayed: set[PeerID] = field(default_factory=set)

    def addresses(self, peer: PeerID) -> Sequence[Multiaddr]:
        return () if peer in self.unknown else (address_of(peer),)

    def circuit_addresses(self, peer: PeerID) -> Sequence[Multiaddr]:
        return (CIRCUIT,) if peer in self.relayed else ()


class Streams(MemoryStreamHost):
    def is_connected(self, peer: PeerID) -> bool:
        return peer not in self._swarm.down


@dataclass
class Caller:
    """Another peer with one stream to the DHT of ``OWN``."""

    stream: MemoryStream
    buffer: bytearray = field(default_factory=bytearray)

    async def ask(self, question: Message) -> Message:
        await self.stream.write(delimited(question.SerializeToString()), 1)
        return Message.FromString(await read_delimited(self.stream, self.buffer, 100_000))


@pytest.fixture
async def swarm(nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch) -> MemorySwarm:
    monkeypatch.setattr(MemoryStream, "peer", "peer", raising=False)
    return MemorySwarm(nursery)


@pytest.fixture
async def dht(swarm: MemorySwarm) -> DHT:
    return DHT(Addresses(), Streams(swarm, OWN), lambda: [OWN, OTHER])


@pytest.fixture
async def caller(dht: DHT, swarm: MemorySwarm) -> Caller:
    return Caller(await swarm.host(STRANGER).open_stream(OWN, LAN_PROTOCOL))


def find_node(key: bytes) -> Message:
    return Message(type=Message.FIND_NODE, key=key)


def peers_in(answer: Message) -> list[PeerID]:
    return [PeerID.from_bytes(peer.id) for peer in answer.closerPeers]


async def test_answer_names_the_circuit_of_the_wanted_peer_only(swarm: MemorySwarm) -> None:
    DHT(Addresses(unknown={NEW}, relayed={NEW, OTHER}), Streams(swarm, OWN), lambda: [OTHER])
    caller = Caller(await swarm.host(STRANGER).open_stream(OWN, LAN_PROTOCOL))

    answer = await caller.ask(find_node(NEW.multihash))

    assert [[CIRCUIT], [address_of(OTHER)]] == [
        list(map(Multiaddr, peer.addrs)) for peer in answer.closerPeers
    ]


async def test_answer_names_the_wanted_newcomer_first_and_then_the_members(caller: Caller) -> None:
    answer = await caller.ask(find_node(NEW.multihash))

    assert [NEW, OWN, OTHER] == peers_in(answer)
    assert [address_of(NEW).to_bytes()] == list(answer.closerPeers[0].addrs)


async def test_answer_names_no_peer_that_is_neither_wanted_nor_a_member(caller: Caller) -> None:
    assert [OTHER, OWN] == peers_in(await caller.ask(find_node(OTHER.multihash)))


async def test_peer_without_a_known_address_is_left_out(swarm: MemorySwarm) -> None:
    DHT(Addresses(unknown={NEW}), Streams(swarm, OWN), lambda: [OWN])
    caller = Caller(await swarm.host(OTHER).open_stream(OWN, WAN_PROTOCOL))

    assert [OWN] == peers_in(await caller.ask(find_node(NEW.multihash)))


async def test_key_that_is_no_peer_id_is_answered_with_the_members(caller: Caller) -> None:
    """IPFS Cluster looks for relays with the text of its peer ID, and drops peers that do not answer."""
    assert [OWN, OTHER] == peers_in(await caller.ask(find_node(str(STRANGER).encode())))


async def test_ping_is_echoed(caller: Caller) -> None:
    question = Message(type=Message.PING, clusterLevelRaw=3)

    assert question == await caller.ask(question)


async def test_one_stream_serves_many_questions(caller: Caller) -> None:
    for _ in range(3):
        assert NEW in peers_in(await caller.ask(find_node(NEW.multihash)))


@pytest.mark.parametrize(
    "data",
    [
        delimited(Message(type=Message.PUT_VALUE, key=b"key").SerializeToString()),
        delimited(b"\xff\xff\xff"),
        delimited(b"x" * (limits.MAX_DHT_QUESTION_BYTES + 1)),
        b"\xff" * 10,
    ],
    ids=["another service", "no protobuf", "too long", "endless length"],
)
async def test_stream_with_an_unserved_question_is_reset(caller: Caller, data: bytes) -> None:
    await caller.stream.write(data, 1)

    with pytest.raises(StreamBroken):
        await read_delimited(caller.stream, bytearray(), 100)


async def test_idle_stream_is_reset(caller: Caller, autojump_clock) -> None:
    started = trio.current_time()

    with pytest.raises(StreamBroken):
        await read_delimited(caller.stream, bytearray(), 100)

    assert limits.DHT_IDLE_S == pytest.approx(trio.current_time() - started)


async def test_many_questions_at_once_are_answered_slowly(caller: Caller, autojump_clock) -> None:
    started = trio.current_time()

    await caller.stream.write(50 * delimited(find_node(NEW.multihash).SerializeToString()), 1)
    for _ in range(50):
        await read_delimited(caller.stream, caller.buffer, 100_000)

    assert 50 * limits.DHT_ANSWER_EVERY_S <= trio.current_time() - started


async def test_questions_of_strangers_do_not_delay_a_member(
    caller: Caller, swarm: MemorySwarm, autojump_clock
) -> None:
    await caller.stream.write(50 * delimited(find_node(NEW.multihash).SerializeToString()), 1)
    member = Caller(await swarm.host(OTHER).open_stream(OWN, LAN_PROTOCOL))
    started = trio.current_time()

    await member.ask(find_node(NEW.multihash))

    assert trio.current_time() - started < 2 * limits.DHT_ANSWER_EVERY_S


def serve(swarm: MemorySwarm, peer: PeerID, answer: bytes) -> None:
    """Have ``peer`` answer each question with ``answer``."""

    async def handle(stream: MemoryStream, _caller: PeerID) -> None:
        await stream.read()
        await stream.write(answer, 1)

    swarm.host(peer).serve(LAN_PROTOCOL, handle)


async def test_addresses_of_other_peers_in_an_answer_are_ignored(
    dht: DHT, swarm: MemorySwarm
) -> None:
    answer = Message(type=Message.FIND_NODE)
    for peer in (STRANGER, NEW):
        answer.closerPeers.add(id=peer.multihash, addrs=[address_of(peer).to_bytes()])
    serve(swarm, OTHER, delimited(answer.SerializeToString()))

    assert (str(address_of(NEW)),) == await dht.find(NEW)


async def test_number_of_addresses_in_an_answer_is_limited(dht: DHT, swarm: MemorySwarm) -> None:
    many = [Multiaddr(f"/ip4/10.0.0.1/tcp/{port}").to_bytes() for port in range(1, 1000)]
    answer = Message(type=Message.FIND_NODE)
    answer.closerPeers.add(id=NEW.multihash, addrs=many)
    serve(swarm, OTHER, delimited(answer.SerializeToString()))

    assert MAX_ADDRESSES_PER_PEER == len(await dht.find(NEW))


async def test_false_addresses_of_one_member_do_not_displace_those_of_another(
    swarm: MemorySwarm,
) -> None:
    dht = DHT(Addresses(), Streams(swarm, OWN), lambda: [OWN, OTHER, NEW])
    false = [Multiaddr(f"/ip4/10.0.0.9/tcp/{port}").to_bytes() for port in range(1, 1000)]
    for member, addresses in ((OTHER, false), (NEW, [address_of(STRANGER).to_bytes()])):
        answer = Message(type=Message.FIND_NODE)
        answer.closerPeers.add(id=STRANGER.multihash, addrs=addresses)
        serve(swarm, member, delimited(answer.SerializeToString()))

    assert str(address_of(STRANGER)) in await dht.find(STRANGER)


@pytest.mark.parametrize("answer", [b"", b"\x02a", b"\xff" * 10, delimited(b"\xff\xff")])
async def test_member_that_gives_no_answer_is_skipped(
    dht: DHT, swarm: MemorySwarm, autojump_clock, answer: bytes
) -> None:
    serve(swarm, OTHER, answer)

    assert () == await dht.find(NEW)


async def test_member_without_a_connection_is_not_asked(dht: DHT, swarm: MemorySwarm) -> None:
    swarm.down.add(OTHER)

    assert () == await dht.find(NEW)


@pytest.mark.slow
async def test_members_learn_from_a_third_one_where_they_are() -> None:
    """The third member, the first of them here, knows their addresses only from identify."""
    members: list[PeerID] = []
    async with AsyncExitStack() as stack:
        swarms, dhts = [], []
        for _ in range(3):
            swarm = await stack.enter_async_context(open_swarm(Identity.generate()))
            dhts.append(DHT(swarm, SwarmStreams(swarm.host, swarm.dial), lambda: members))
            await swarm.listen([LOOPBACK])
            if swarms:
                await swarm.connect(swarms[0].peer_id, swarms[0].listen_addrs)
            swarms.append(swarm)
            members.append(swarm.peer_id)

        with trio.fail_after(5):
            while not (found := await dhts[1].find(members[2])):
                await trio.lowlevel.checkpoint()

        assert tuple(map(str, swarms[2].listen_addrs)) == found


def test_addresses_in_an_answer_have_no_peer_id() -> None:
    """Peers with py-libp2p name them with it, and Go peers without."""
    answer = Message(type=Message.FIND_NODE)
    full = Multiaddr(f"{address_of(NEW)}/p2p/{NEW}")
    answer.closerPeers.add(id=NEW.multihash, addrs=[full.to_bytes()])

    assert [str(address_of(NEW))] == addresses_in(answer.SerializeToString(), NEW)


def test_malformed_address_in_an_answer_is_skipped() -> None:
    answer = Message(type=Message.FIND_NODE)
    addresses = [b"\xff\xff", b"", b"\xa2\x02" * 1000, address_of(NEW).to_bytes()]
    answer.closerPeers.add(id=NEW.multihash, addrs=addresses)

    assert str(address_of(NEW)) == addresses_in(answer.SerializeToString(), NEW)[-1]
