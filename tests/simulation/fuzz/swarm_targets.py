"""Fuzz targets of libp2p connections: /dnsaddr, WebSocket, private network, muxer, negotiation and relays."""

from contextlib import suppress
from types import SimpleNamespace

import trio
from libp2p.io.exceptions import ConnectionClosedError
from libp2p.relay.circuit_v2.pb.circuit_pb2 import HopMessage, Status, StopMessage
from libp2p.stream_muxer.exceptions import MuxedStreamError
from libp2p.utils.varint import decode_varint_from_bytes
from trio.testing import MockClock

from raft_over_libp2p.host import limits
from raft_over_libp2p.host.circuit_wire import (
    STOP_PROTOCOL,
    InvalidRelayMessage,
    encode,
    named_peer,
    receive,
)
from raft_over_libp2p.host.dnsaddr import parse_record
from raft_over_libp2p.host.endpoint import (
    SwarmEndpoint,
    why_cannot_dial,
    why_cannot_listen,
    without_peer_id,
)
from raft_over_libp2p.host.private_network import NotInThisNetwork, PrivateConnection
from raft_over_libp2p.host.relay import Relay
from raft_over_libp2p.host.websocket import WebSocketConnection
from raft_over_libp2p.host.xsalsa20 import XSalsa20
from raft_over_libp2p.host.yamux import (
    YAMUX_PROTOCOL,
    BareProtocols,
    ProtocolViolation,
    YamuxConnection,
    YamuxStream,
)
from raft_over_libp2p.transport.negotiation import preamble
from tests.simulation.fuzz.target import Target, cuts
from tests.support.cluster_vectors import VECTORS
from tests.support.raft.connections import UPGRADE
from tests.support.raft.pipes import PlainSession, peer_id, pipe_pair

_RAFT = "/raft/1.0.0/rpc"
_HEADER_BYTES = 12


async def _muxer(pieces: list[bytes]) -> tuple[object, ...]:
    """Pass data to a connection that is not running, and return the state of its streams."""
    ours, _theirs = pipe_pair()
    conn = YamuxConnection(
        PlainSession(ours, peer_id(1), peer_id(2), is_initiator=True), peer_id(2)
    )
    await conn.open_stream()
    problem: ProtocolViolation | None = None
    try:
        for piece in pieces:
            if not conn._parse(piece):
                break
    except ProtocolViolation as error:
        problem = error
    held = sum(stream._buffered_bytes for stream in conn._streams.values())
    assert held <= limits.MAX_WINDOWS_BYTES
    assert len(conn._streams) <= limits.MAX_STREAMS
    assert conn._windows_bytes == sum(s.window_bytes for s in conn._streams.values())
    assert len(conn._partial_header) < _HEADER_BYTES
    seen = tuple(
        (number, stream._buffered_bytes, stream._is_read_closed, stream._reset_reason)
        for number, stream in conn._streams.items()
    )
    conn._end("the test is over")
    if problem is not None:
        raise problem
    return seen


async def _both_ways(data: bytes) -> tuple[object, object]:
    found: list[object] = []
    for pieces in ([data], list(cuts(data))):
        try:
            found.append(await _muxer(pieces))
        except ProtocolViolation as error:
            found.append(str(error))
    return found[0], found[1]


def muxer(data: bytes) -> None:
    """The state of the streams does not depend on how the data is cut."""
    whole, pieces = trio.run(_both_ways, data)
    assert whole == pieces
    if isinstance(whole, str):
        raise ProtocolViolation(whole)


def _frames() -> list[bytes]:
    def frame(kind: int, flags: int, stream: int, length: int, body: bytes = b"") -> bytes:
        head = bytes((0, kind)) + flags.to_bytes(2) + stream.to_bytes(4) + length.to_bytes(4)
        return head + body

    opened = frame(1, 1, 2, 0)
    return [
        opened + frame(0, 0, 2, 5, b"hello") + frame(0, 4, 2, 0),
        opened + frame(1, 8, 2, 0) + frame(1, 1, 4, 1024),
        frame(0, 1, 2, 3, b"abc") + frame(1, 2, 1, 0) + frame(0, 4, 1, 2, b"ok"),
        frame(2, 1, 0, 7) + frame(2, 2, 0, 7) + frame(3, 0, 0, 0),
        opened + frame(0, 0, 2, 0xFFFFFFFF, b"x" * 64),
    ]


class _Bytes:
    """A stream with given data."""

    def __init__(self, pieces: list[bytes]) -> None:
        self.pieces = pieces
        self.written = b""

    async def read(self, _n: int | None = None) -> bytes:
        if not self.pieces:
            raise MuxedStreamError("the end")
        return self.pieces.pop(0)

    def confirm(self, data: bytes) -> None:
        self.written += data

    def unread(self, data: bytes) -> None:
        if data:
            self.pieces.insert(0, data)


def accepting(data: bytes) -> None:
    """A known protocol is accepted however its proposal is cut. Other data is not consumed."""

    async def accept(pieces: list[bytes]) -> tuple[bool, bytes, bytes]:
        async def served(_stream: object) -> None:
            pass

        protocols = BareProtocols()
        protocols.set(_RAFT, served)
        protocols.set("/ipfscluster/1.0/rpc", served)
        stream = _Bytes(pieces)
        handler = await protocols.negotiate(stream)  # type: ignore[arg-type]
        return handler is not None, b"".join(stream.pieces), stream.written

    async def both_ways() -> tuple[tuple[bool, bytes, bytes], tuple[bool, bytes, bytes]]:
        return await accept([data] if data else []), await accept(list(cuts(data)))

    whole, pieces = trio.run(both_ways)
    assert whole == pieces
    is_ours, rest, written = whole
    assert data == (written + rest if is_ours else rest)


def _proposals() -> list[bytes]:
    return [
        preamble(_RAFT) + b"request",
        preamble("/ipfscluster/1.0/rpc") + b"call",
        preamble(str(YAMUX_PROTOCOL)),
    ]


class _Wire:
    """The connection below the private network or WebSocket, with given data."""

    def __init__(self, pieces: list[bytes]) -> None:
        self._pieces = pieces

    async def write(self, data: bytes) -> None:
        pass

    async def read(self, n: int | None = None) -> bytes:
        if not self._pieces:
            return b""
        piece = self._pieces.pop(0)
        if n is not None and len(piece) > n:
            self._pieces.insert(0, piece[n:])
            piece = piece[:n]
        return piece


def private_network(data: bytes) -> None:
    """Decrypted data does not depend on how the stream is cut."""
    secret = bytes(range(32))

    async def opened(pieces: list[bytes]) -> bytes:
        connection = PrivateConnection(_Wire(pieces), secret)  # type: ignore[arg-type]
        found = b""
        while piece := await connection.read(4096):
            found += piece
        return found

    expected = XSalsa20(secret, data[:24]).xor(data[24:]) if len(data) >= 24 else b""
    assert expected == trio.run(opened, list(cuts(data)))


def _private() -> list[bytes]:
    secret, nonce = bytes(range(32)), bytes(24)
    sealed = XSalsa20(secret, nonce).xor(preamble("/noise") + b"rest")
    return [bytes.fromhex(v["wire"]) for v in VECTORS["psk"]] + [nonce + sealed]


async def _websocket_bytes(pieces: list[bytes]) -> bytes:
    connection = WebSocketConnection(_Wire(pieces), is_dialled=False)  # type: ignore[arg-type]
    found = b""
    while piece := await connection.read(100):
        found += piece
    return found


def websocket_frames(data: bytes) -> None:
    """The bytes of the messages do not depend on how the stream is cut."""
    whole = trio.run(_websocket_bytes, [UPGRADE + b"\r\n", data])
    assert whole == trio.run(_websocket_bytes, [UPGRADE + b"\r\n", *cuts(data)])


def _websocket_frames() -> list[bytes]:
    mask = b"mask"
    parts = b"\x02\x82" + mask + b"ab" + b"\x89\x81" + mask + b"p" + b"\x80\x81" + mask + b"c"
    return [parts, b"\x82\xfe\x00\x80" + mask + bytes(128) + b"\x88\x80" + mask]


def websocket_request(data: bytes) -> None:
    """A request with an origin is never accepted."""
    trio.run(_websocket_bytes, list(cuts(data)))
    head = data.replace(b"\r", b"").partition(b"\n\n")[0]
    assert b"\norigin:" not in head.lower()


def websocket_answer(data: bytes) -> None:
    """No given answer is accepted, because it cannot know the random key of the request."""
    connection = WebSocketConnection(_Wire(list(cuts(data))), is_dialled=True)  # type: ignore[arg-type]
    try:
        trio.run(connection.upgrade, SwarmEndpoint("a.test", 1))
    except ConnectionClosedError:
        return
    raise AssertionError("the answer was accepted")


def _websocket_answers() -> list[bytes]:
    return [
        (
            b"HTTP/1.1 101 OK\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
            b"Sec-WebSocket-Protocol: a\r\nSec-WebSocket-Accept: a\r\n\r\n"
        ),
        b"HTTP/1.1 404 No\r\nContent-Length: 2\r\n\r\nno",
    ]


def dnsaddr_record(data: bytes) -> None:
    """An address has no peer ID at its end, can be printed, and can be dialled if it can be listened on."""
    if parsed := parse_record(data):
        address = parsed[0]
        assert address == without_peer_id(address)
        assert address.isprintable()
        assert why_cannot_listen(address) or not why_cannot_dial(address)


def _dnsaddr_records() -> list[bytes]:
    addresses = ("/dnsaddr/a.test", "/ip6/::1/tcp/1/tls/sni/a.test/ws", "/dns/a/udp/1/quic-v1")
    return [f"dnsaddr={address}/p2p/{peer_id(1)}".encode() for address in addresses]


# -- relays


def _stream_with(data: bytes, sender: int = 2) -> YamuxStream:
    """Return a stream whose peer has sent ``data`` in pieces and has closed it."""
    session = PlainSession(pipe_pair()[0], peer_id(1), peer_id(sender), is_initiator=True)
    stream = YamuxConnection(session, peer_id(sender))._add_stream(2)
    for piece in cuts(data[: limits.INITIAL_WINDOW_BYTES]):
        stream.receive(piece)
    stream.receive_fin()
    return stream


def relay_message(data: bytes) -> None:
    """Exactly the bytes of one message are read, because the next ones belong to the circuit."""

    async def read(kind: type[HopMessage | StopMessage]) -> None:
        stream = _stream_with(data)
        message = await receive(stream, kind)
        start = 1 if data[0] < 0x80 else 2
        end = start + decode_varint_from_bytes(data[:start])
        assert message == kind.FromString(data[start:end])
        assert stream._buffered_bytes == len(data[end : limits.INITIAL_WINDOW_BYTES])
        assert named_peer(message).to_bytes() == message.peer.id

    for kind in (HopMessage, StopMessage):
        with suppress(InvalidRelayMessage, MuxedStreamError):
            trio.run(read, kind)


def relay_dialogue(data: bytes) -> None:
    """A relay ends each stream and keeps no circuit, whatever the caller and the target send."""
    request, _, answer = data.partition(b"||")

    async def serve() -> None:
        hop, stop = _stream_with(request), _stream_with(answer, 3)

        async def open_stream() -> YamuxStream:
            return stop

        stop.muxed_conn.open_stream = open_stream
        known = {peer_id(3): [SimpleNamespace(muxed_conn=stop.muxed_conn)]}
        relay = Relay(
            SimpleNamespace(self_id=peer_id(1), get_connections=lambda p: known.get(p, []))
        )
        relay.is_member = lambda _: True
        with trio.fail_after(60):
            await relay.serve(hop)
        assert hop.is_closed
        assert not relay._circuits

    trio.run(serve, clock=MockClock(autojump_threshold=0))


def _relay_messages() -> list[bytes]:
    connect = HopMessage(type=HopMessage.CONNECT, peer={"id": peer_id(3).to_bytes()})
    limited = StopMessage(
        peer={"id": peer_id(3).to_bytes(), "addrs": [bytes(200)]}, limit={"data": 1}
    )
    return [
        encode(each) + b"more" for each in (connect, limited, HopMessage(type=HopMessage.RESERVE))
    ]


def _relay_dialogues() -> list[bytes]:
    accepted = encode(StopMessage(type=StopMessage.STATUS, status=Status.OK))
    return [
        each + b"||" + preamble(STOP_PROTOCOL) + accepted + b"back" for each in _relay_messages()
    ]


TARGETS = (
    Target("relay-message", relay_message, _relay_messages, ()),
    Target("relay-dialogue", relay_dialogue, _relay_dialogues, ()),
    Target("dnsaddr-record", dnsaddr_record, _dnsaddr_records, ()),
    Target("websocket-frames", websocket_frames, _websocket_frames, ()),
    Target(
        "websocket-request",
        websocket_request,
        lambda: [UPGRADE + b"\r\n", UPGRADE + b"Origins: a\r\nContent-Length: 0\r\n\r\n"],
        (ConnectionClosedError,),
    ),
    Target("websocket-answer", websocket_answer, _websocket_answers, ()),
    Target("muxer", muxer, _frames, (ProtocolViolation,)),
    Target("accepting", accepting, _proposals, ()),
    Target("private-network", private_network, _private, (NotInThisNetwork,)),
)
