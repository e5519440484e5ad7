"""HTTP on streams between two hosts, as ``ipfs-cluster-ctl --host /ip4/.../p2p/ID`` sends it."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
from starlette.requests import Request
from starlette.types import ASGIApp, Receive, Scope, Send

from keys.peer_id import PeerID
from node.http.body import BodyStream
from node.http.server.http_stream import HTTP_PROTOCOL, HTTPStream
from node.http.server.server import APIServer
from node.swarm.stream_host import SwarmStreams
from raft_over_libp2p.transport.streams import RaftStream
from tests.support.node.fakes import api_config
from tests.support.node.http_wire import echo, parse, read_all, respond
from tests.support.raft.connections import swarm_pair

_BODY = bytes(range(256)) * 4096
"""Larger than the initial window of a stream."""


@asynccontextmanager
async def _opened(app: ASGIApp, folder: Path) -> AsyncIterator[tuple[HTTPStream, trio.Event]]:
    """Yield a stream to a host that serves ``app``, and the event that stops its server."""
    server = APIServer.bind(api_config(folder, listen_multiaddrs=()))
    stop = trio.Event()

    async def serve(stream: RaftStream, _: PeerID) -> None:
        await server.serve_stream(HTTPStream(stream), "peer")

    async with swarm_pair() as (one, two), trio.open_nursery() as nursery:
        await nursery.start(server.run, app, stop)
        SwarmStreams(two.host).serve(HTTP_PROTOCOL, serve)
        await one.connect(two.peer_id, two.listen_addrs)
        stream = await SwarmStreams(one.host, one.dial).open_stream(two.peer_id, HTTP_PROTOCOL)
        with trio.fail_after(10):
            yield HTTPStream(stream), stop
        stop.set()


@pytest.mark.slow
async def test_large_bodies_pass_both_ways_and_the_stream_ends_after_the_response(
    tmp_path: Path,
) -> None:
    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        await respond(
            send, b"".join([piece async for piece in BodyStream(Request(scope, receive))])
        )

    async with _opened(app, tmp_path) as (stream, _):
        head = b"POST /a HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: %d\r\n\r\n"
        await stream.send_all(head % len(_BODY) + _BODY)
        [answer] = parse(await read_all(stream))

    assert _BODY == answer.body


async def test_stream_that_the_server_drops_is_reset(tmp_path: Path) -> None:
    """A client must not take an incomplete response for a complete one."""
    async with _opened(echo, tmp_path) as (stream, stop):
        await stream.send_all(b"GET / HTTP/1.1\r\n")
        stop.set()
        with pytest.raises(trio.BrokenResourceError):
            await stream.receive_some()
        with pytest.raises(trio.BrokenResourceError):
            await stream.send_all(b"Host: a\r\n\r\n")


async def test_received_data_is_returned_in_pieces_of_at_most_the_requested_size() -> None:
    class Received:
        async def read(self) -> bytes:
            return b"abcde"

    stream = HTTPStream(Received())  # type: ignore[arg-type]

    assert [b"abc", b"de", b"abcde"] == [await stream.receive_some(size) for size in (3, 3, None)]


async def test_incomplete_response_without_a_length_resets_the_stream(tmp_path: Path) -> None:
    async def app(_scope: Scope, _receive: Receive, send: Send) -> None:
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": b"half", "more_body": True})

    async with _opened(app, tmp_path) as (stream, _):
        await stream.send_all(b"GET / HTTP/1.0\r\n\r\n")
        with pytest.raises(trio.BrokenResourceError):
            b"".join([piece async for piece in stream])
