"""Floodsub between members in memory: among themselves, and against peers that the tests play."""

import json
from collections import Counter
from collections.abc import Iterable

import pytest
import trio
from libp2p.crypto.ed25519 import create_new_key_pair
from libp2p.crypto.keys import PrivateKey
from libp2p.peer.id import ID
from libp2p.pubsub.pb.rpc_pb2 import RPC, Message

from keys.identity import Identity
from keys.peer_id import PeerID
from node.swarm import limits
from node.swarm.delimited import delimited, read_delimited
from node.swarm.floodsub import PROTOCOL_ID, Floodsub
from raft_over_libp2p.transport.streams import StreamBroken
from tests.support.cluster_vectors import FIXTURES
from tests.support.node.memory_streams import MemoryStream, MemorySwarm
from tests.support.other_key_types import go_identity, rsa_identity, rsa_key, secp256k1_identity

TOPIC = "monitor.metrics"
A, B, C, D = (Identity(bytes([n]) * 32) for n in range(1, 5))
SUBSCRIBE, UNSUBSCRIBE = (
    RPC(subscriptions=[RPC.SubOpts(subscribe=value, topicid=TOPIC)]) for value in (True, False)
)


def signed(
    publisher: Identity,
    data: bytes = b"data",
    seqno: bytes = bytes(8),
    signer: PrivateKey | None = None,
    **changes: object,
) -> Message:
    """Return a message with ``changes``, signed by ``publisher`` or another ``signer``."""
    fields = {"from_id": publisher.peer_id.multihash, "topicIDs": [TOPIC]}
    message = Message(data=data, seqno=seqno, **fields | changes)
    signer = signer or create_new_key_pair(publisher.reveal_seed()).private_key
    message.signature = signer.sign(b"libp2p-pubsub:" + message.SerializeToString())
    return message


class Peer:
    """A peer with the floodsub under test, which collects what it receives."""

    def __init__(
        self,
        swarm: MemorySwarm,
        identity: Identity,
        members: list[PeerID],
        *,
        is_voter: bool = True,
    ) -> None:
        self.floodsub = Floodsub(
            swarm.host(identity.peer_id),
            identity,
            TOPIC,
            lambda: members,
            is_voter=lambda: is_voter,
        )
        self.received: list[tuple[PeerID, bytes]] = []
        self._running = trio.CancelScope()
        swarm.nursery.start_soon(self._run)

    async def _run(self) -> None:
        with self._running:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.floodsub.run)
                async for message in self.floodsub.messages:
                    self.received.append(message)

    def stop(self) -> None:
        self._running.cancel()


class PlayedPeer:
    """A peer that a test plays. It collects the messages that arrive, unless it is frozen."""

    def __init__(self, swarm: MemorySwarm, identity: Identity, *, is_frozen: bool = False) -> None:
        self._host = swarm.host(identity.peer_id)
        self._host.serve(PROTOCOL_ID, self._serve)
        self._is_frozen = is_frozen
        self.streams = 0
        self.received: list[bytes] = []

    async def _serve(self, stream: MemoryStream, peer: PeerID) -> None:
        self.streams += 1
        buffer = bytearray()
        while not self._is_frozen:
            try:
                rpc = RPC.FromString(await read_delimited(stream, buffer, 100_000))
            except StreamBroken:
                return
            self.received += [message.data for message in rpc.publish]

    async def open(self, peer: Identity) -> PlayedStream:
        return PlayedStream(await self._host.open_stream(peer.peer_id, PROTOCOL_ID))


class PlayedStream:
    def __init__(self, stream: MemoryStream) -> None:
        self._stream = stream

    async def send(self, *rpcs: RPC | Message) -> None:
        for rpc in rpcs:
            whole = rpc if isinstance(rpc, RPC) else RPC(publish=[rpc])
            await self.send_bytes(delimited(whole.SerializeToString()))

    async def send_bytes(self, data: bytes) -> None:
        await self._stream.write(data, 60)


@pytest.fixture
def swarm(nursery: trio.Nursery) -> MemorySwarm:
    return MemorySwarm(nursery)


def ids(*identities: Identity) -> list[PeerID]:
    return [identity.peer_id for identity in identities]


def data_of(received: Iterable[tuple[PeerID, bytes]]) -> list[bytes]:
    return [data for _, data in received]


async def test_published_message_reaches_every_other_member_once(
    autojump_clock, swarm: MemorySwarm
) -> None:
    members = ids(A, B, C, D)
    peers = [Peer(swarm, identity, members) for identity in (A, B, C, D)]
    await trio.sleep(2)

    peers[0].floodsub.publish(b"hello")
    await trio.sleep(1)

    assert [[], *[[(A.peer_id, b"hello")]] * 3] == [peer.received for peer in peers]


async def test_message_of_a_member_is_passed_on_to_the_others_only(
    autojump_clock, swarm: MemorySwarm
) -> None:
    Peer(swarm, A, ids(A, B, C, D))
    sender, publisher, other = (PlayedPeer(swarm, identity) for identity in (B, C, D))
    stream = await sender.open(A)
    await trio.sleep(2)

    await stream.send(signed(C, b"news"))
    await trio.sleep(1)

    assert ([], [], [b"news"]) == (sender.received, publisher.received, other.received)


async def test_non_voter_publishes_and_receives_but_passes_nothing_on(
    autojump_clock, swarm: MemorySwarm
) -> None:
    peer = Peer(swarm, A, ids(A, B, C), is_voter=False)
    publisher, other = (PlayedPeer(swarm, identity) for identity in (B, C))
    stream = await publisher.open(A)
    await trio.sleep(2)

    await stream.send(signed(B))
    peer.floodsub.publish(b"own")
    await trio.sleep(1)

    assert ([b"data"], [b"own"]) == (data_of(peer.received), other.received)


async def test_messages_recorded_from_go_peers_are_received(
    autojump_clock, swarm: MemorySwarm
) -> None:
    frames = [
        bytes.fromhex(record["frame"])
        for record in json.loads((FIXTURES / "pubsub-frames.json").read_bytes())
    ]
    sent = {(m.from_id, m.seqno): m.data for f in frames for m in RPC.FromString(f).publish}
    members = [*ids(A, B), *(PeerID(publisher) for publisher, _ in sent)]
    peer = Peer(swarm, A, members)
    await trio.sleep(2)

    stream = await PlayedPeer(swarm, B).open(A)
    for frame in frames:
        await stream.send_bytes(delimited(frame))
    await trio.sleep(1)

    assert len(sent) > 5
    assert Counter(sent.values()) == Counter(data_of(peer.received))


def altered(message: Message, **changes: object) -> Message:
    """Return ``message`` with ``changes`` that its signature does not cover."""
    fields = {field.name: getattr(message, field.name) for field, _ in message.ListFields()}
    return Message(**fields | changes)


@pytest.mark.parametrize(
    "message",
    [
        pytest.param(altered(signed(C), data=b"forged"), id="changed data"),
        pytest.param(altered(signed(C), signature=b""), id="no signature"),
        pytest.param(signed(B, from_id=C.peer_id.multihash), id="signed by another member"),
        pytest.param(signed(D), id="published by a stranger"),
        pytest.param(signed(A), id="published by the receiver"),
        pytest.param(signed(C, from_id=b""), id="no publisher"),
        pytest.param(signed(C, topicIDs=["other"]), id="another topic"),
        pytest.param(signed(C, topicIDs=[]), id="no topic"),
        pytest.param(signed(C, seqno=bytes(9)), id="long sequence number"),
    ],
)
async def test_wrong_pubsub_message_is_neither_received_nor_passed_on(
    autojump_clock, swarm: MemorySwarm, message: Message
) -> None:
    peer, other = Peer(swarm, A, ids(A, B, C)), PlayedPeer(swarm, C)
    stream = await PlayedPeer(swarm, B).open(A)
    await trio.sleep(2)

    await stream.send(message, signed(B, b"right"))
    await trio.sleep(1)

    assert ([b"right"], [b"right"]) == (data_of(peer.received), other.received)


@pytest.mark.slow
async def test_malformed_key_of_a_member_with_an_rsa_key_is_ignored(
    autojump_clock, swarm: MemorySwarm
) -> None:
    key = rsa_key()
    peer_id = ID.from_pubkey(key.get_public_key()).to_bytes()
    peer = Peer(swarm, A, [*ids(A, B), PeerID(peer_id)])
    stream = await PlayedPeer(swarm, B).open(A)
    await trio.sleep(2)
    message = signed(B, signer=key, from_id=peer_id)
    encoded = key.get_public_key().serialize()

    for key_bytes in (b"?", encoded[:-1], b"\x08\x03" + encoded[2:], encoded):
        await stream.send(altered(message, key=key_bytes))
    await trio.sleep(1)

    assert [(PeerID(peer_id), b"data")] == peer.received


@pytest.mark.slow
async def test_members_with_each_type_of_key_accept_each_others_messages(
    autojump_clock, swarm: MemorySwarm
) -> None:
    identities = [A, rsa_identity(), secp256k1_identity(), go_identity("P-256")]
    peers = [Peer(swarm, identity, ids(*identities)) for identity in identities]
    await trio.sleep(2)

    for peer in peers:
        peer.floodsub.publish(b"data")
    await trio.sleep(1)

    assert [3, 3, 3, 3] == [len(peer.received) for peer in peers]


async def test_repeated_pubsub_message_is_ignored(autojump_clock, swarm: MemorySwarm) -> None:
    peer = Peer(swarm, A, ids(A, B, C))
    streams = [await PlayedPeer(swarm, identity).open(A) for identity in (B, C)]
    await trio.sleep(2)

    for stream in streams:
        await stream.send(signed(C, b"once"), signed(C, b"once"))
    await trio.sleep(1)

    assert [b"once"] == data_of(peer.received)


async def test_remembered_messages_are_bounded(
    autojump_clock, swarm: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "MAX_SEEN_PER_MEMBER", 3)
    peer = Peer(swarm, A, ids(A, B))
    stream = await PlayedPeer(swarm, B).open(A)
    await trio.sleep(2)

    await stream.send(*(signed(B, b"%d" % n, n.to_bytes(8)) for n in (0, 1, 2, 3, 3, 1, 0)))
    await trio.sleep(1)

    assert [b"0", b"1", b"2", b"3", b"0"] == data_of(peer.received)


async def test_unsubscribed_member_gets_no_messages_until_it_subscribes(
    autojump_clock, swarm: MemorySwarm
) -> None:
    floodsub, member = Peer(swarm, A, ids(A, B)).floodsub, PlayedPeer(swarm, B)
    stream = await member.open(A)
    await trio.sleep(2)

    for number, rpc in enumerate((UNSUBSCRIBE, SUBSCRIBE)):
        await stream.send(rpc)
        await trio.sleep(1)
        floodsub.publish(b"%d" % number)
        await trio.sleep(1)

    assert [b"1"] == member.received


# -- strangers, floods, slow peers


async def test_messages_of_a_stranger_count_only_after_it_became_a_member(
    autojump_clock,
    swarm: MemorySwarm,
) -> None:
    members = ids(A, C)
    peer = Peer(swarm, A, members)
    stream = await PlayedPeer(swarm, B).open(A)
    await trio.sleep(2)

    await stream.send(signed(B, b"stranger"), signed(C, b"passed on"))
    await trio.sleep(3)
    members += ids(B)
    await trio.sleep(2)
    await stream.send(signed(B, b"member"))
    await trio.sleep(1)

    assert [b"member"] == data_of(peer.received)


async def test_flood_of_a_stranger_is_read_slowly(autojump_clock, swarm: MemorySwarm) -> None:
    Peer(swarm, A, ids(A))
    stream = await PlayedPeer(swarm, B).open(A)

    with trio.move_on_after(60):
        for sent in range(1000):  # noqa: B007 - used below
            await stream.send(SUBSCRIBE)

    assert sent < 60 / limits.MEMBERS_REFRESH_S + 70, "the stream itself holds 64 messages"


async def test_flood_of_a_member_is_read_at_the_allowed_rate(
    autojump_clock, swarm: MemorySwarm
) -> None:
    peer = Peer(swarm, A, ids(A, B))
    stream = await PlayedPeer(swarm, B).open(A)
    await trio.sleep(2)
    surplus = 5 * limits.PUBSUB_ITEMS_PER_S
    flood = [Message()] * (limits.PUBSUB_ITEMS_BURST + surplus)

    await stream.send(RPC(publish=flood), signed(B, b"after the flood"))
    await trio.sleep(4.9)
    assert not peer.received
    await trio.sleep(0.2)
    assert [b"after the flood"] == data_of(peer.received)


@pytest.mark.parametrize("data", [b"\xff\xff\xff\x7f", b"\x02\xff\xff"])
async def test_stream_with_a_malformed_pubsub_message_is_reset(
    autojump_clock, swarm: MemorySwarm, data: bytes
) -> None:
    Peer(swarm, A, ids(A, B))
    stream = await PlayedPeer(swarm, B).open(A)
    await trio.sleep(2)

    await stream.send_bytes(data)
    await trio.sleep(1)

    with pytest.raises(StreamBroken):
        await stream.send_bytes(b"more")


@pytest.mark.slow
async def test_frozen_member_does_not_delay_messages_to_others(
    autojump_clock, swarm: MemorySwarm
) -> None:
    floodsub = Peer(swarm, A, ids(A, B, C)).floodsub
    frozen, member = PlayedPeer(swarm, B, is_frozen=True), PlayedPeer(swarm, C)
    await trio.sleep(2)
    messages = [b"%d" % number for number in range(2 * limits.MAX_PUBSUB_QUEUE)]

    for message in messages:
        floodsub.publish(message)
        await trio.sleep(0.01)
    assert messages == member.received
    assert frozen.streams == 1

    await trio.sleep(limits.PUBSUB_WRITE_S + 2)
    assert frozen.streams == 2, "the stream is opened again after a write has failed"


# -- streams that end, restarts, membership


@pytest.mark.slow
async def test_restarted_member_gets_messages_again_when_it_subscribes(
    autojump_clock, swarm: MemorySwarm
) -> None:
    floodsub = Peer(swarm, A, ids(A, B)).floodsub
    swarm.down.update(ids(B))
    await trio.sleep(600)

    swarm.down.clear()
    member = PlayedPeer(swarm, B)
    await (await member.open(A)).send(SUBSCRIBE)
    with trio.fail_after(1):
        await floodsub.next_subscriber.wait()
    floodsub.publish(b"welcome")
    await trio.sleep(0.1)

    assert [b"welcome"] == member.received


async def test_messages_after_a_restart_are_no_repetitions(
    autojump_clock, swarm: MemorySwarm
) -> None:
    """Other peers remember the numbers of the messages before the restart."""
    members = ids(A, B)
    other = Peer(swarm, B, members)

    for message in (b"before", b"after"):
        peer = Peer(swarm, A, members)
        await trio.sleep(2)
        peer.floodsub.publish(message)
        await trio.sleep(1)
        peer.stop()
        await trio.sleep(1)

    assert [b"before", b"after"] == data_of(other.received)


@pytest.mark.slow
async def test_member_without_pubsub_is_asked_rarely(autojump_clock, swarm: MemorySwarm) -> None:
    asked: list[float] = []

    class CountingHost:
        def serve(self, *_: object) -> None:
            pass

        async def open_stream(self, peer: PeerID, protocol_id: str) -> MemoryStream:
            asked.append(trio.current_time())
            return await swarm.host(A.peer_id).open_stream(peer, protocol_id)

    floodsub = Floodsub(CountingHost(), A, TOPIC, lambda: ids(A, B))
    swarm.nursery.start_soon(floodsub.run)
    await trio.sleep(600)

    assert 15 < len(asked) < 30


async def test_removed_member_gets_no_more_messages(autojump_clock, swarm: MemorySwarm) -> None:
    members = ids(A, B, C)
    floodsub = Peer(swarm, A, members).floodsub
    removed, member = PlayedPeer(swarm, B), PlayedPeer(swarm, C)
    await trio.sleep(2)

    members.remove(B.peer_id)
    await trio.sleep(2)
    floodsub.publish(b"secret")
    await trio.sleep(1)

    assert ([], [b"secret"]) == (removed.received, member.received)


async def publish_regularly(peers: Iterable[Peer], rounds: int) -> None:
    for _ in range(rounds):
        for peer in peers:
            peer.floodsub.publish(b"metric")
        await trio.sleep(15)


@pytest.mark.slow
@pytest.mark.parametrize("size", [3, 6, 9])
async def test_each_member_receives_one_copy_of_each_message_of_the_others(
    autojump_clock, swarm: MemorySwarm, monkeypatch: pytest.MonkeyPatch, size: int
) -> None:
    identities = [Identity(bytes([n + 1]) * 32) for n in range(size)]
    peers = [Peer(swarm, identity, ids(*identities)) for identity in identities]
    await trio.sleep(2)
    await publish_regularly(peers, 1)
    items, handle = Counter[Floodsub](), Floodsub._handle

    async def counting(floodsub: Floodsub, rpc: RPC, sender: object) -> None:
        items[floodsub] += len(rpc.publish) + len(rpc.subscriptions)
        await handle(floodsub, rpc, sender)

    monkeypatch.setattr(Floodsub, "_handle", counting)
    await publish_regularly(peers, 3)

    assert [3 * (size - 1)] * size == list(items.values())


@pytest.mark.parametrize("is_noticed", [False, True], ids=["silent", "reset"])
async def test_voter_passes_on_what_a_member_missed_when_its_direct_connection_failed(
    autojump_clock, swarm: MemorySwarm, is_noticed: bool
) -> None:
    members = ids(A, B, C)
    Peer(swarm, A, members)
    receiver, publisher = Peer(swarm, B, members, is_voter=False), PlayedPeer(swarm, C)
    to_voter, to_receiver = await publisher.open(A), await publisher.open(B)
    first, second, third = (signed(C, b"%d" % n, bytes([n]) * 8) for n in range(3))
    await trio.sleep(2)
    await to_receiver.send(first)
    await to_voter.send(first)
    await trio.sleep(15)

    await to_voter.send(second)
    await trio.sleep(1)
    assert [b"0"] == data_of(receiver.received)
    if is_noticed:
        await to_receiver._stream.reset()
    await trio.sleep(1.1 if is_noticed else 5.1)
    assert [b"0", b"1"] == data_of(receiver.received)

    await to_voter.send(third)
    await trio.sleep(0.1)
    assert [b"0", b"1", b"2"] == data_of(receiver.received)


async def test_member_that_subscribes_again_gets_the_messages_of_all_publishers(
    autojump_clock, swarm: MemorySwarm
) -> None:
    Peer(swarm, A, ids(A, B, C))
    receiver, publisher = PlayedPeer(swarm, B), PlayedPeer(swarm, C)
    from_receiver, from_publisher = await receiver.open(A), await publisher.open(A)
    direct = RPC.SubOpts(subscribe=True, topicid=f"{TOPIC}/direct/{C.peer_id}")
    await trio.sleep(2)

    for number, rpc in enumerate([RPC(subscriptions=[direct]), SUBSCRIBE]):
        await from_receiver.send(rpc)
        await trio.sleep(1)
        await from_publisher.send(signed(C, b"%d" % number, bytes([number]) * 8))
        await trio.sleep(1)

    assert [b"1"] == receiver.received
