"""Hosts connect by WebSocket, also through a proxy with TLS. Web pages get no connection."""

import os
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from pathlib import Path

import pytest
import trio
from libp2p.io.exceptions import ConnectionClosedError
from multiaddr import Multiaddr
from wsproto.frame_protocol import FrameProtocol

from keys.cluster_secret import ClusterSecret
from keys.identity import Identity
from raft_over_libp2p.host import limits
from raft_over_libp2p.host.errors import DialFailed, ListenFailed
from raft_over_libp2p.host.host import PeerSwarm, open_swarm
from raft_over_libp2p.host.websocket import WebSocketConnection
from tests.support.node.certificates import REFUSALS, from_private_authority, self_signed
from tests.support.raft.connections import UPGRADE, refusing
from tests.support.raft.pipes import Pipe, pipe_pair

WEBSOCKET = Multiaddr("/ip4/127.0.0.1/tcp/0/ws")
OLD, NEW = ClusterSecret.generate(), ClusterSecret.generate()


def port_of(swarm: PeerSwarm) -> int:
    return int(swarm.listen_addrs[0].value_for_protocol("tcp"))


async def assert_echoes(one: PeerSwarm, other: PeerSwarm) -> None:
    """Send more than a socket takes at once, and get it back."""
    sent, received = os.urandom(600_000), bytearray()

    async def echo(stream) -> None:
        count = 0
        while count < len(sent):
            piece = await stream.read(65536)
            count += len(piece)
            await stream.write(piece)

    other.host.set_stream_handler("/echo", echo)
    stream = await one.host.new_stream(other.host.get_id(), ["/echo"])
    async with trio.open_nursery() as nursery:
        nursery.start_soon(stream.write, sent)
        while len(received) < len(sent):
            received += await stream.read(65536)
    assert sent == received


@pytest.mark.slow
@pytest.mark.parametrize(
    ("ours", "our_previous", "theirs", "their_previous"),
    [(None, None, None, None), (NEW, None, NEW, None), (NEW, OLD, OLD, None), (OLD, None, NEW, OLD)],
)  # fmt: skip
async def test_hosts_exchange_data(ours, our_previous, theirs, their_previous) -> None:
    async with (
        open_swarm(Identity.generate(), ours, previous_secret=our_previous) as one,
        open_swarm(Identity.generate(), theirs, [WEBSOCKET], previous_secret=their_previous) as two,
    ):
        assert [f"/ip4/127.0.0.1/tcp/{port_of(two)}/ws"] == list(map(str, two.listen_addrs))
        await one.connect(two.peer_id, two.listen_addrs, timeout_s=20)

        await assert_echoes(one, two)


async def test_wrong_secret_is_named() -> None:
    async with (
        open_swarm(Identity.generate(), OLD) as one,
        open_swarm(Identity.generate(), NEW, [WEBSOCKET]) as two,
    ):
        with pytest.raises(DialFailed, match="same cluster secret"):
            await one.connect(two.peer_id, two.listen_addrs, timeout_s=20)


async def test_listening_with_tls_is_refused_with_advice() -> None:
    with pytest.raises(ListenFailed, match="listen on /ws behind a proxy"):
        async with open_swarm(Identity.generate(), None, [Multiaddr("/ip4/127.0.0.1/tcp/0/wss")]):
            pass


async def test_a_second_address_with_the_same_port_is_skipped(caplog) -> None:
    first = refusing()
    async with open_swarm(Identity.generate(), None, [first, Multiaddr(f"{first}/ws")]) as swarm:
        assert (first,) == swarm.listen_addrs

    assert f"not listening on {first}/ws" in caplog.text


@dataclass
class Proxy:
    port: int
    server_names: list[str | None] = field(default_factory=list)
    requests: list[bytes] = field(default_factory=list)


def server_for(folder: Path, name: str) -> ssl.SSLContext:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(*self_signed(folder, name))
    return context


@asynccontextmanager
async def tls_proxy(context: ssl.SSLContext, to_port: int) -> AsyncIterator[Proxy]:
    """Serve TLS, and pass the bytes on to a local port."""
    listeners = await trio.open_ssl_over_tcp_listeners(0, context, host="127.0.0.1")
    proxy = Proxy(listeners[0].transport_listener.socket.getsockname()[1])
    context.sni_callback = lambda _socket, asked, _context: proxy.server_names.append(asked)

    async def copy(source: trio.abc.Stream, sink: trio.abc.Stream, scope: trio.CancelScope) -> None:
        with suppress(trio.BrokenResourceError):
            async for data in source:
                if data.startswith(b"GET "):
                    proxy.requests.append(data)
                await sink.send_all(data)
        scope.cancel()

    async def serve(outer: trio.abc.Stream) -> None:
        inner = await trio.open_tcp_stream("127.0.0.1", to_port)
        async with inner, trio.open_nursery() as both:
            both.start_soon(copy, outer, inner, both.cancel_scope)
            both.start_soon(copy, inner, outer, both.cancel_scope)

    async with trio.open_nursery() as nursery:
        await nursery.start(trio.serve_listeners, serve, listeners)
        yield proxy
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("address", "name"),
    [
        ("/dns4/localhost/tcp/{}/wss", "localhost"),
        ("/dns4/localhost/tcp/{}/tls/ws", "localhost"),
        ("/ip4/127.0.0.1/tcp/{}/tls/sni/a.test/ws", "a.test"),
    ],
)
async def test_dial_with_tls_sends_the_name(tmp_path: Path, monkeypatch, address, name) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "cert.pem"))
    async with (
        open_swarm(Identity.generate(), NEW) as one,
        open_swarm(Identity.generate(), NEW, [WEBSOCKET]) as two,
        tls_proxy(server_for(tmp_path, name), port_of(two)) as proxy,
    ):
        await one.connect(two.peer_id, [Multiaddr(address.format(proxy.port))], timeout_s=20)
        await assert_echoes(one, two)

    assert [name] == proxy.server_names
    assert f"\r\nHost: {name}:{proxy.port}\r\n".encode() in proxy.requests[0]


@pytest.mark.parametrize(
    ("is_trusted", "name", "reason"),
    [(False, "a.test", "self.signed"), (True, "b.test", "Hostname mismatch")],
)
async def test_invalid_certificate_is_refused(
    tmp_path: Path, monkeypatch, is_trusted: bool, name: str, reason: str
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / ("cert.pem" if is_trusted else "none")))
    async with (
        open_swarm(Identity.generate()) as one,
        open_swarm(Identity.generate(), None, [WEBSOCKET]) as two,
        tls_proxy(server_for(tmp_path, name), port_of(two)) as proxy,
    ):
        address = Multiaddr(f"/ip4/127.0.0.1/tcp/{proxy.port}/tls/sni/a.test/ws")
        with pytest.raises(DialFailed, match=f"the certificate is not valid for a.test: {reason}"):
            await one.connect(two.peer_id, [address], timeout_s=20)

    assert [] == proxy.requests


@pytest.mark.parametrize("fault", ["", *REFUSALS])
async def test_private_authority_is_accepted_and_its_certificates_are_checked(
    tmp_path: Path, monkeypatch, fault: str
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "authority.pem"))
    async with (
        open_swarm(Identity.generate()) as one,
        open_swarm(Identity.generate(), None, [WEBSOCKET]) as two,
        tls_proxy(from_private_authority(tmp_path, fault), port_of(two)) as proxy,
    ):
        address = Multiaddr(f"/ip4/127.0.0.1/tcp/{proxy.port}/wss")
        with pytest.raises(DialFailed, match=REFUSALS[fault]) if fault else nullcontext():
            await one.connect(two.peer_id, [address], timeout_s=20)


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (b"HTTP/1.1 502 Bad Gateway\r\n\r\n", "the server answered with HTTP status 502"),
        (b"\x13/multistream/1.0.0\n", "the other side speaks another protocol"),
        (b"", "the other side closed the connection"),
    ],
)
async def test_dial_names_what_another_server_answers(nursery, answer: bytes, reason: str) -> None:
    async def serve(stream: trio.SocketStream) -> None:
        await stream.receive_some()
        await stream.send_all(answer)

    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    await nursery.start(trio.serve_listeners, serve, listeners)
    address = Multiaddr(f"/ip4/127.0.0.1/tcp/{listeners[0].socket.getsockname()[1]}/ws")
    async with open_swarm(Identity.generate(), NEW, previous_secret=OLD) as one:
        with pytest.raises(DialFailed, match=f"no WebSocket connection: {reason}"):
            await one.connect(Identity.generate().peer_id, [address], timeout_s=20)


@pytest.mark.parametrize(
    ("request_bytes", "status"),
    [
        (UPGRADE + b"Origin: https://page.test\r\n\r\n", b"403 Forbidden"),
        (UPGRADE + b"origin: null\r\n\r\n", b"403 Forbidden"),
        (b"GET / HTTP/1.1\r\nHost: a.test\r\n\r\n", b"400 Bad Request"),
        ((UPGRADE + b"Long: ").ljust(limits.MAX_WEBSOCKET_HANDSHAKE_BYTES, b"x"), b"400 Bad Request"),
    ],
    ids=["page", "local file", "no upgrade", "too long"],
)  # fmt: skip
async def test_listener_refuses_and_hangs_up(request_bytes: bytes, status: bytes) -> None:
    async with (
        open_swarm(Identity.generate(), None, [WEBSOCKET]) as swarm,
        await trio.open_tcp_stream("127.0.0.1", port_of(swarm)) as client,
    ):
        await client.send_all(request_bytes)
        answer = b"".join([piece async for piece in client])

    assert b"HTTP/1.1 %s\r\nContent-Length: 0\r\nConnection: close\r\n\r\n" % status == answer


async def test_listener_hangs_up_on_a_silent_client(mock_clock) -> None:
    mock_clock.rate = 1
    async with (
        open_swarm(Identity.generate(), None, [WEBSOCKET]) as swarm,
        await trio.open_tcp_stream("127.0.0.1", port_of(swarm)) as client,
    ):
        mock_clock.autojump_threshold = 0.02
        with trio.fail_after(15):
            assert b"" == await client.receive_some()


async def accepted() -> tuple[WebSocketConnection, Pipe, FrameProtocol]:
    """Return a listener's connection after the handshake, with the client's pipe and framing."""
    ours, theirs = pipe_pair()
    connection = WebSocketConnection(ours, is_dialled=False)
    await theirs.write(UPGRADE + b"Sec-WebSocket-Extensions: permessage-deflate\r\n\r\n")
    await connection.write(b"")
    answer = await theirs.read()
    assert answer.startswith(b"HTTP/1.1 101 ")
    assert b"deflate" not in answer
    return connection, theirs, FrameProtocol(client=True, extensions=[])


async def test_bytes_of_an_endless_message_are_passed_on() -> None:
    connection, client, _ = await accepted()
    await client.write(b"\x82\xff" + (1 << 62).to_bytes(8) + bytes(4) + b"first")

    assert [b"fi", b"rst"] == [await connection.read(2), await connection.read()]


async def test_only_the_latest_of_many_pings_is_answered() -> None:
    connection, client, frames = await accepted()
    pings = b"".join(frames.ping(b"%d" % number) for number in range(1000))
    await client.write(pings + frames.send_data(b"in"))

    assert b"in" == await connection.read()
    await connection.write(b"out")
    frames.receive_bytes(await client.read())
    assert [b"999", b"out"] == [frame.payload for frame in frames.received_frames()]


@pytest.mark.parametrize("end", [b"\x88\x80\0\0\0\0", b"\x81\x81\0\0\0\0x", b"\x82\x01x"])
async def test_close_text_or_a_malformed_frame_ends_the_connection(end: bytes) -> None:
    connection, client, frames = await accepted()
    await client.write(frames.send_data(b"last") + end + frames.send_data(b"more"))

    assert [b"last", b""] == [await connection.read(), await connection.read()]
    assert not connection.write_nowait(b"late")
    with pytest.raises(ConnectionClosedError):
        await connection.write(b"")
