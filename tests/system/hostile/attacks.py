"""Attacks by peers that have the cluster secret. Each attack releases its own resources."""

import contextlib
import socket
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, field, replace
from pathlib import Path

import trio
from libp2p.abc import IMuxedStream, INetStream
from libp2p.custom_types import TProtocol
from libp2p.kad_dht.pb.kademlia_pb2 import Message as DHTMessage
from libp2p.network.stream.exceptions import StreamError
from libp2p.stream_muxer.exceptions import MuxedConnUnavailable, MuxedStreamError, MuxedStreamReset
from multiaddr import Multiaddr
from zeroconf import DNSOutgoing, DNSPointer, DNSText

from keys.identity import Identity
from keys.peer_id import PeerID
from node.peers.discovery import MemberFinder
from node.rpc.limits import MAX_CONCURRENT_STREAMS_SERVED, MAX_RPC_MESSAGE_BYTES
from node.rpc.methods import BLOCK_STREAM
from node.rpc.wire import ServiceID, encode_bytes, encode_service_id
from node.swarm.addresses import Peerstore, SwarmAddresses
from node.swarm.delimited import delimited
from node.swarm.dht import LAN_PROTOCOL
from node.swarm.mdns import SERVICE, discover, encode_txt
from pinstate.cid import raw_sha256_cid
from raft_over_libp2p import limits
from raft_over_libp2p.core.messages import ErrorResponse, Request, Response
from raft_over_libp2p.host import limits as host_limits
from raft_over_libp2p.host.host import PeerSwarm, open_swarm
from raft_over_libp2p.transport.negotiation import preamble
from raft_over_libp2p.types import Index, ServerID, Term
from raft_over_libp2p.wire.protocols import FORWARD, OLD_FORWARD, READ_INDEX, protocol_of
from raft_over_libp2p.wire.requests import encode_request
from tests.support.node.socket_world import RAFT, RPC, Victim, World, answer, open_stream
from tests.support.waiting import eventually
from tests.system.hostile.messages import (
    every_request,
    leaders_requests,
    snapshot_request,
    vote_requests,
)

DHT = preamble(LAN_PROTOCOL)
_PROGRAMS = TProtocol("/program/1.0.0")
_OLD_TERM = Term(1)
_LAST_TERM = Term(2**64 - 1)
_GUST = 10
"""Number of streams to open before other tasks get CPU time."""
_MDNS_RESPONSE = 0x8400
_GIANT = b"\xff\xff\xff\xff"
_ADDR = b"\x00\x81\xa4Addr"
_ENTRIES = b"\x00\x81\xa7Entries"
_DATA = _ENTRIES + b"\x91\x81\xa4Data"
_NEW = b"\x00\x81\xa3New"

BROKEN_FRAMES = {
    "a string of 4 GiB": _ADDR + b"\xdb" + _GIANT,
    "an entry of 4 GiB": _DATA + b"\xc6" + _GIANT,
    "4 G entries": _ENTRIES + b"\xdd" + _GIANT,
    "a map of 4 G keys": b"\x00\xdf" + _GIANT,
    "an unknown field of 4 G elements": _NEW + b"\xdd" + _GIANT,
    "an extension of 4 GiB": _NEW + b"\xc9" + _GIANT,
    "100 000 nested arrays": _NEW + b"\x91" * 100_000,
    "100 000 nested maps": _NEW + b"\x81\xa1k" * 100_000,
    "a million tiny arrays": _NEW + b"\x91" * 5 + b"\xdd\x00\x0f\x42\x40" + b"\x90" * 1_000_000,
    "a vote of 80 MiB": b"\x01\x81\xa3New\xdb\x05\x00\x00\x00",
    "no RPC type": b"\x09\x80",
    "no msgpack": b"\x00\xc1\xff",
}


async def _shout(swarm: PeerSwarm, victim: Victim, requests: list[bytes]) -> list[bytes]:
    """Send each request on a stream of its own. Return the responses without the protocol proposal."""
    answers: list[bytes] = []
    for request in requests:
        received = await answer(swarm, victim, RAFT + request, within_s=0.1)
        answers.append(received.removeprefix(RAFT))
    return answers


async def forged_headers(world: World) -> None:
    """A member and a nonmember send requests in the name of other members. They get no response."""
    liar, other = world.followers
    claims = [(world.leader, other), (other, world.leader)]
    for claimed, victim in claims:
        name = ServerID(str(claimed.id))
        frames = [encode_request(request, name) for request in every_request(name)]
        answers = await _shout(liar.swarm, victim, frames)
        assert answers == [b""] * len(frames)
    async with world.stranger() as stranger:
        for victim in world.victims:
            name = ServerID(str(world.leader.id))
            frames = [encode_request(request, name) for request in every_request(name)]
            answers = await _shout(stranger, victim, frames)
            assert answers == [b""] * len(frames)


async def leadership_claimed_by_nonmembers(world: World) -> None:
    """A nonmember and a removed member send a leader's requests, in possible and impossible terms."""
    _, term = world.standing
    # An earlier attack may have used up the stranger's rate of new streams. Raft would then get no request.
    await trio.sleep(1)
    async with world.stranger() as stranger, world.removed_member() as removed:
        for swarm in (stranger, removed):
            name = ServerID(str(swarm.peer_id))
            for claimed in (term, term + 1, term + limits.MAX_AHEAD, _LAST_TERM):
                requests = list(leaders_requests(name, Term(claimed)))
                await _have_refused(swarm, world.victims, requests)


async def impossible_numbers_of_a_member(world: World) -> None:
    """A member sends terms and indexes that no peer can have reached."""
    _, term = world.standing
    liar, other = world.followers
    name = ServerID(str(liar.id))
    far = Index(2**64 - 1)
    requests = [
        *leaders_requests(name, _LAST_TERM),
        replace(snapshot_request(name, term=Term(term), size_bytes=0), last_log_index=far),
    ]
    for request in requests:
        await _have_refused(liar.swarm, [other, world.leader], [request])
    votes = [encode_request(request, name) for request in vote_requests(name, _LAST_TERM)]
    for victim in (other, world.leader):
        await _shout(liar.swarm, victim, votes)


async def _have_refused(swarm: PeerSwarm, victims: list[Victim], requests: list[Request]) -> None:
    """Send ``requests`` to each victim on one stream, and check that each gets an error response."""
    frames = b"".join(encode_request(request, ServerID(str(swarm.peer_id))) for request in requests)
    for victim in victims:
        received = await answer(
            swarm,
            victim,
            RAFT + frames,
            is_complete=lambda data: len(_responses(data, requests)) == len(requests),
        )
        responses = _responses(received, requests)
        assert [ErrorResponse] * len(requests) == list(map(type, responses)), responses


def _responses(received: bytes, requests: list[Request]) -> list[Response]:
    reader = protocol_of(requests[0]).new_response_reader()
    for request in requests:
        reader.expect(request)
    return [decoded.response for decoded in reader.feed(received.removeprefix(RAFT))]


async def higher_terms_of_a_stranger(world: World) -> None:
    """A nonmember asks for votes in a much higher term. Peers that have a leader do not adopt it."""
    async with world.stranger() as stranger:
        await ask_for_votes(world, stranger)


async def higher_terms_of_a_removed_member(world: World) -> None:
    async with world.removed_member() as removed:
        await ask_for_votes(world, removed)


async def ask_for_votes(world: World, swarm: PeerSwarm) -> None:
    name = ServerID(str(swarm.peer_id))
    frames = [encode_request(request, name) for request in vote_requests(name)]
    for victim in world.victims:
        await _shout(swarm, victim, frames)


async def timeout_now_of_who_does_not_lead(world: World) -> None:
    """Only the leader may send TimeoutNow."""
    one, other = world.followers
    await tell_to_campaign(one.swarm, [other, world.leader])
    async with world.stranger() as stranger:
        await tell_to_campaign(stranger, world.victims)
    async with world.removed_member() as removed:
        await tell_to_campaign(removed, world.victims)


async def tell_to_campaign(swarm: PeerSwarm, victims: list[Victim]) -> None:
    name = ServerID(str(swarm.peer_id))
    [*_, timeout_now] = every_request(name)
    for victim in victims:
        await _shout(swarm, victim, [encode_request(timeout_now, name)] * 2)


async def a_flood_of_streams(world: World) -> None:
    """Open 500 streams to each peer, with a complete, an incomplete or no protocol proposal.

    ``_flood`` pauses regularly, because attackers and victims share one event loop.
    """
    async with world.stranger() as stranger, trio.open_nursery() as nursery:
        for victim in world.victims:
            nursery.start_soon(flood, stranger, victim, (RAFT, RPC, RAFT[:9], b""), 500)


async def a_flood_by_a_member(world: World) -> None:
    """A member opens and resets streams, more at a time than it may have."""
    liar, other = world.followers
    async with trio.open_nursery() as nursery:
        for victim in (other, world.leader):
            nursery.start_soon(open_and_drop, liar.swarm, victim, 1000)


async def open_and_drop(swarm: PeerSwarm, victim: Victim, count: int) -> None:
    for _ in range(count // 50):
        opened = []
        for _ in range(50):
            # The victim may refuse a stream while its first bytes wait for the connection.
            with contextlib.suppress(MuxedStreamReset):
                opened.append(await open_stream(swarm, victim, RAFT))
        for stream in opened:
            await stream.reset()


async def flood(
    swarm: PeerSwarm, victim: Victim, beginnings: tuple[bytes, ...], count: int
) -> list[IMuxedStream]:
    """Try to open and write to ``count`` streams. Return the streams that raised no error."""
    opened = []
    for number in range(count):
        try:
            opened.append(await open_stream(swarm, victim, beginnings[number % len(beginnings)]))
        except MuxedConnUnavailable, MuxedStreamError:
            await trio.sleep(0.001)
        if number % _GUST == 0:
            await trio.sleep(0.02)
    return opened


@dataclass
class _Program:
    """A program on a victim's host. It answers the request ``?``, and never answers another one."""

    answered: int = 0
    waiting: int = 0
    ended: trio.Event = field(default_factory=trio.Event)

    async def serve(self, stream: INetStream) -> None:
        with contextlib.suppress(StreamError):
            if await stream.read(1) == b"?":
                await stream.write(b"!")
                self.answered += 1
            else:
                self.waiting += 1
                await self.ended.wait()
        await stream.reset()


@contextlib.asynccontextmanager
async def _program_under_attack(
    world: World, strangers: int
) -> AsyncIterator[tuple[_Program, list[PeerSwarm]]]:
    """Run a program on the leader. Yield it with the hosts of connected strangers."""
    program, leader = _Program(), world.leader.swarm
    leader.host.set_stream_handler(_PROGRAMS, program.serve)
    async with contextlib.AsyncExitStack() as stack:
        stack.callback(program.ended.set)
        swarms = []
        for _ in range(strangers):
            swarms.append(
                await stack.enter_async_context(open_swarm(Identity.generate(), world.secret))
            )
            await swarms[-1].connect(leader.peer_id, leader.listen_addrs, timeout_s=20)
        yield program, swarms


async def a_flood_of_calls_to_a_program(world: World) -> None:
    """A member and many strangers call a program's protocol without a pause. No rate slows them down."""
    leader = world.leader

    async def call_on(swarm: PeerSwarm) -> None:
        while program.answered < 4000:
            await answer(swarm, leader, preamble(_PROGRAMS) + b"?")

    async with _program_under_attack(world, 16) as (program, strangers):
        with trio.fail_after(40):
            async with trio.open_nursery() as nursery:
                for swarm in [world.followers[0].swarm, *strangers] * 64:
                    nursery.start_soon(call_on, swarm)
                    await trio.lowlevel.checkpoint()


async def streams_of_a_program_held_open(world: World) -> None:
    """A member and strangers open more streams than they may have, with data that nobody reads."""
    leader, member = world.leader, world.followers[0]
    begun = preamble(_PROGRAMS) + bytes(32 * 1024)
    per_peer = host_limits.MAX_PROGRAM_STREAMS_PER_PEER
    opened: list[IMuxedStream] = []

    async def hold_open(swarm: PeerSwarm) -> None:
        opened.extend(await flood(swarm, leader, (begun,), 2 * per_peer))

    async with _program_under_attack(world, 4) as (program, (bystander, *strangers)):
        async with trio.open_nursery() as nursery:
            for swarm in (member.swarm, *strangers):
                nursery.start_soon(hold_open, swarm)
        # The leader accepts one stream per round of trio's scheduler, so some may still be queued.
        # ``program.waiting`` is final once each stream has reached the handler or was reset.
        await eventually(
            lambda: sum(not stream.is_closed for stream in opened),
            lambda still_open: still_open == program.waiting,
            within_s=20,
            explain=lambda: f"{program.waiting} streams have reached the program",
        )

        # A stranger that starts late still gets its first streams.
        beyond = program.waiting - per_peer - host_limits.MAX_PROGRAM_STREAMS
        assert 0 <= beyond <= host_limits.FIRST_PROGRAM_STREAMS, program.waiting
        for swarm in (world.followers[1].swarm, bystander):
            await answer(swarm, leader, preamble(_PROGRAMS) + b"?")
        assert 2 == program.answered


async def half_frames_held_open(world: World) -> None:
    """Open more streams than allowed, each with a large incomplete frame."""
    begun = RAFT + _DATA + b"\xdb\x00\x0f\x00\x00" + bytes(256 * 1024)
    async with world.stranger() as stranger, trio.open_nursery() as nursery:
        for victim in world.victims:
            for _ in range(40):
                nursery.start_soon(_write_only, stranger, victim, begun)
        await trio.sleep(1)
        nursery.cancel_scope.cancel()


async def _write_only(swarm: PeerSwarm, victim: Victim, data: bytes) -> IMuxedStream | None:
    with contextlib.suppress(MuxedConnUnavailable, MuxedStreamError):
        return await open_stream(swarm, victim, data)
    return None


async def giant_lengths_and_deep_nesting(world: World) -> None:
    """Each broken frame ends only its own stream, without a response."""
    async with world.stranger() as stranger:
        for victim in world.victims:
            for what, frame in BROKEN_FRAMES.items():
                received = await answer(stranger, victim, RAFT + frame, within_s=1)
                assert received in (RAFT, b""), what


async def snapshots_that_lie_about_their_size(world: World) -> None:
    """Send snapshots whose announced size is too large, too small, negative or absurd. None is installed."""
    async with world.stranger() as stranger, trio.open_nursery() as nursery:
        name = ServerID(str(stranger.peer_id))

        def sent(size_bytes: int, contents: bytes) -> bytes:
            request = snapshot_request(name, term=_OLD_TERM, size_bytes=size_bytes)
            return RAFT + encode_request(request, name) + contents

        lies = [
            sent(1000, b"ten bytes."),
            sent(10, b"more than the ten bytes that were announced" * 100),
            sent(-1, b"x"),
            sent(1 << 62, b"x"),
            sent(limits.MAX_SNAPSHOT_BYTES, bytes(64 * 1024)),
            sent(1 << 20, bytes(1 << 20)),
        ]
        for victim in world.victims:
            for lie in lies:
                nursery.start_soon(answer, stranger, victim, lie, 1.5)


async def own_protocols_abused(world: World) -> None:
    """A nonmember and a removed member send incomplete and oversized requests of our own protocols."""
    async with world.stranger() as stranger, world.removed_member() as removed:
        for swarm in (stranger, removed):
            frames = {
                READ_INDEX.protocol_id: [bytes(8), b"\xff" * 8, b"\xff" * 5, bytes(7) + b"\x01"],
                FORWARD.protocol_id: [
                    b"\x02\xa0\x91\xa1a\x90",
                    b"\x02\xa0\x91\xa1a\x91\xdb" + _GIANT,
                ],
                OLD_FORWARD.protocol_id: [
                    b"\x02\xa0\x91\xa1a",
                    b"\x02\xa0\x91\xdb" + _GIANT,
                    b"\x02",
                ],
            }
            async with trio.open_nursery() as nursery:
                for victim in world.victims:
                    for protocol, sent in frames.items():
                        for frame in sent:
                            begun = preamble(protocol) + frame
                            nursery.start_soon(answer, swarm, victim, begun, 1)


async def a_flood_of_calls(world: World) -> None:
    """Send hundreds of gorpc calls that are incomplete, oversized or invalid."""
    log_pin = encode_service_id(ServiceID("Consensus", "LogPin"))
    calls = [
        RPC + log_pin + b"\xda\xff\xff" + bytes(4096),
        RPC + log_pin + b"\xdb\x00\x10\x00\x00" + bytes(MAX_RPC_MESSAGE_BYTES),
        RPC + b"\x81\x90\xc0" + b"\x80",
        RPC + log_pin + b"\x81\x90\xc0",
        RPC + b"\xdd" + _GIANT,
        RPC + b"\x91" * 100_000,
        RPC + encode_service_id(ServiceID("Consensus", "Nothing")) + b"\x80",
        RPC + log_pin,
    ]
    async with world.stranger() as stranger:
        for _ in range(20):
            async with trio.open_nursery() as nursery:
                for victim in world.victims:
                    for call in calls:
                        # The responses do not matter, so the wait is short.
                        nursery.start_soon(answer, stranger, victim, call, 0.05)


async def streaming_calls_that_never_end(world: World) -> None:
    """Send incomplete large blocks, endless streams of blocks, and more calls than are served at once."""
    put_blocks = RPC + encode_service_id(BLOCK_STREAM)
    half = put_blocks + b"\x82\xa1d\xdb\x00\x1f\xff\xff" + bytes(1024 * 1024)
    a_block = b"\x82\xa1d\xa1x\xa1c" + encode_bytes(raw_sha256_cid(b"x"))

    async def put_without_end(victim: Victim) -> None:
        stream = await open_stream(stranger, victim, put_blocks)
        with contextlib.suppress(MuxedStreamError):
            while True:
                await stream.write(a_block * 100)
                await trio.sleep(0.01)

    async with world.stranger() as stranger, trio.open_nursery() as nursery:
        for victim in world.victims:
            nursery.start_soon(put_without_end, victim)
            for _ in range(MAX_CONCURRENT_STREAMS_SERVED // 2):
                nursery.start_soon(_write_only, stranger, victim, half)
        await trio.sleep(1)
        for victim in world.victims:
            await flood(stranger, victim, (put_blocks, put_blocks + a_block), 500)
        nursery.cancel_scope.cancel()


async def a_flood_of_dht_questions(world: World) -> None:
    """Open hundreds of DHT streams with more requests than are answered, or with an incomplete one."""
    question = DHTMessage(type=DHTMessage.FIND_NODE, key=world.leader.id.multihash)
    questions = 100 * delimited(question.SerializeToString())
    beginnings = (DHT + questions, DHT + questions[:20], DHT + b"\xff" * 4, DHT)
    async with world.stranger() as stranger, trio.open_nursery() as nursery:
        for victim in world.victims:
            nursery.start_soon(flood, stranger, victim, beginnings, 500)


async def forged_announcements(world: World) -> None:
    """An attacker on the local network announces false addresses of the members."""
    with tempfile.TemporaryDirectory() as folder:
        books = {
            victim.id: SwarmAddresses(victim.swarm, Peerstore({}), Path(folder) / str(victim.id))
            for victim in world.victims
        }
        async with trio.open_nursery() as nursery:
            for victim in world.victims:
                finder = MemberFinder(victim.consensus, books[victim.id], victim.dht)
                listening = [str(address) for address in victim.swarm.listen_addrs]
                nursery.start_soon(finder.run)
                nursery.start_soon(discover, [], listening, finder.announced)
            await _announce(list(books), 5000)
            nursery.cancel_scope.cancel()
    for victim in world.victims:
        for other in world.victims:
            if other is not victim:
                true = Multiaddr(f"{other.swarm.listen_addrs[0]}/p2p/{other.id}")
                assert true.to_bytes() == books[victim.id].known(other.id)


async def _announce(peers: list[PeerID], count: int) -> None:
    """Send ``count`` false announcements for ``peers`` over the loopback interface."""
    with trio.socket.socket(trio.socket.AF_INET, trio.socket.SOCK_DGRAM) as sender:
        loopback = socket.inet_aton("127.0.0.1")
        sender.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, loopback)
        for number in range(count):
            lines = [f"/ip4/127.0.0.1/tcp/{1 + number % 999}/p2p/{peer}" for peer in peers]
            name = f"{number}.{SERVICE}"
            packet = DNSOutgoing(_MDNS_RESPONSE)
            packet.add_answer_at_time(DNSPointer(SERVICE, 12, 1, 4500, name), 0)
            packet.add_answer_at_time(DNSText(name, 16, 1, 4500, encode_txt(lines)), 0)
            await sender.sendto(packet.packets()[0], ("224.0.0.251", 5353))
            if number % _GUST == 0:
                await trio.sleep(0.005)


ATTACKS: dict[str, tuple[Callable[[World], Awaitable[None]], ...]] = {
    "lies": (
        forged_headers,
        leadership_claimed_by_nonmembers,
        impossible_numbers_of_a_member,
        higher_terms_of_a_stranger,
        higher_terms_of_a_removed_member,
        timeout_now_of_who_does_not_lead,
    ),
    "bytes": (
        giant_lengths_and_deep_nesting,
        half_frames_held_open,
        snapshots_that_lie_about_their_size,
        own_protocols_abused,
    ),
    "floods": (a_flood_of_streams, a_flood_by_a_member, a_flood_of_calls),
    "program": (a_flood_of_calls_to_a_program, streams_of_a_program_held_open),
    "streaming": (streaming_calls_that_never_end,),
    "discovery": (a_flood_of_dht_questions, forged_announcements),
}
