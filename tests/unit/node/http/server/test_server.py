"""The API's server on real sockets of 127.0.0.1."""

import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path

import httpx
import pytest
import trio
import trio.testing
from starlette.requests import Request
from starlette.types import ASGIApp, Receive, Scope, Send
from trio.testing import assert_checkpoints, assert_no_checkpoints

from node import limits
from node.errors import ConfigError
from node.http.body import BodyStream
from node.http.rest.app import build_app
from node.http.server.server import APIServer, BatchListener
from pinstate.pin import Pin
from pinstate.state import PinState
from tests.support.node.certificates import self_signed
from tests.support.node.fakes import CID_V0, FakeConsensus, api_config, fake_backend
from tests.support.node.http_wire import HOST, echo, parse, read_all, respond

ANY = ("/ip4/127.0.0.1/tcp/0",)
_GET = b"GET /a HTTP/1.1\r\n" + HOST + b"\r\n"


async def _serve(nursery: trio.Nursery, consensus: FakeConsensus, folder: Path) -> str:
    config = api_config(folder, listen_multiaddrs=ANY)
    server = APIServer.bind(config)
    app = build_app(fake_backend(consensus, config))
    url = server.urls[0]
    await nursery.start(server.run, app, trio.Event())
    return url


@pytest.mark.slow
async def test_many_requests_go_over_one_connection(tmp_path: Path) -> None:
    consensus = FakeConsensus()
    async with trio.open_nursery() as nursery:
        url = await _serve(nursery, consensus, tmp_path)
        async with httpx.AsyncClient(base_url=url) as client:
            answers = [await client.post(f"/pins/{CID_V0}?name={i}") for i in range(20)]
        streams = {id(answer.extensions["network_stream"]) for answer in answers}
        nursery.cancel_scope.cancel()

    assert {200} == {answer.status_code for answer in answers}
    assert len(streams) == 1


@pytest.mark.slow
async def test_a_header_over_the_limit_is_refused(tmp_path: Path) -> None:
    async with trio.open_nursery() as nursery:
        url = await _serve(nursery, FakeConsensus(), tmp_path)
        async with httpx.AsyncClient(base_url=url) as client:
            answer = await client.get("/id", headers={"x-long": "x" * 20_000})
        nursery.cancel_scope.cancel()

    assert answer.status_code == 431


@pytest.mark.slow
@pytest.mark.parametrize("is_broken_off", [False, True])
async def test_size_of_a_chunked_body_is_limited(tmp_path: Path, *, is_broken_off: bool) -> None:
    async with trio.open_nursery() as nursery:
        url = await _serve(nursery, FakeConsensus(), tmp_path)
        port = int(url.rpartition(":")[2])
        async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
            head = b"POST /peers HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n"
            await stream.send_all(head + b"1000\r\n" + b" " * 4096 + b"\r\n")
            if is_broken_off:
                await stream.aclose()
            else:
                await stream.send_all((b"1000\r\n" + b" " * 4096 + b"\r\n") * 16)
                answer = bytes(await stream.receive_some(4096))
                assert answer.startswith(b"HTTP/1.1 413")
        async with httpx.AsyncClient(base_url=url) as client:
            after = await client.get("/id")
        nursery.cancel_scope.cancel()

    assert after.status_code == 200


@pytest.mark.slow
async def test_unexpected_body_does_not_stop_the_server(tmp_path: Path) -> None:
    async with trio.open_nursery() as nursery:
        url = await _serve(nursery, FakeConsensus(), tmp_path)
        async with httpx.AsyncClient(base_url=url) as client:
            first = await client.post(f"/pins/{CID_V0}", content=b"x" * 60_000)
            second = await client.get("/version")
        nursery.cancel_scope.cancel()

    assert (200, 200) == (first.status_code, second.status_code)


@pytest.mark.slow
async def test_client_that_stops_reading_does_not_delay_the_shutdown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.limits.STALLED_CLIENT_S", 1.0)
    cids = (b"\x12\x20" + i.to_bytes(32, "big") for i in range(20_000))
    consensus = FakeConsensus(PinState(Pin.of(cid, name="n" * 200) for cid in cids))
    with trio.fail_after(30):
        async with trio.open_nursery() as nursery:
            url = await _serve(nursery, consensus, tmp_path)
            stream = await trio.open_tcp_stream("127.0.0.1", int(url.rpartition(":")[2]))
            await stream.send_all(b"GET /allocations HTTP/1.1\r\nHost: localhost\r\n\r\n")
            assert (await stream.receive_some(100)).startswith(b"HTTP/1.1 200")
            await trio.testing.wait_all_tasks_blocked(0.1)
            nursery.cancel_scope.cancel()
        await stream.aclose()


# -- number of connections


async def _never(scope: Scope, receive: Receive, send: Send) -> None:
    await trio.sleep_forever()


async def _connect(url: str) -> trio.SocketStream:
    return await trio.open_tcp_stream("127.0.0.1", int(url.rpartition(":")[2]))


@asynccontextmanager
async def _served(
    app: ASGIApp, folder: Path, *, max_connections: int = 3
) -> AsyncIterator[tuple[str, trio.Event]]:
    """Yield the URL where ``app`` is served, and the event that stops the server."""
    server = APIServer.bind(
        api_config(folder, listen_multiaddrs=ANY), max_connections=max_connections
    )
    stop = trio.Event()
    with trio.fail_after(30):
        async with trio.open_nursery() as nursery:
            await nursery.start(server.run, app, stop)
            yield server.urls[0], stop
            nursery.cancel_scope.cancel()


async def test_new_connection_replaces_the_one_that_was_idle_longest(
    tmp_path: Path,
) -> None:
    async with _served(echo, tmp_path) as (url, _):
        first, second, third = [await _connect(url) for _ in range(3)]
        await trio.testing.wait_all_tasks_blocked(0.05)
        await first.send_all(_GET)
        await first.receive_some()
        fourth = await _connect(url)

        assert b"" == await second.receive_some()
        for stream in (first, third, fourth):
            await stream.send_all(_GET)
            assert (await stream.receive_some()).startswith(b"HTTP/1.1 200")
            await stream.aclose()
        await second.aclose()


@pytest.mark.slow
async def test_a_request_is_refused_while_all_connections_wait_for_the_application(
    tmp_path: Path,
) -> None:
    async with _served(_never, tmp_path) as (url, _):
        streams = [await _connect(url) for _ in range(3)]
        for stream in streams:
            await stream.send_all(_GET)
        await trio.testing.wait_all_tasks_blocked(0.05)
        async with httpx.AsyncClient() as client:
            answer = await client.get(url)
        for stream in streams:
            await stream.aclose()

    assert (503, "1") == (answer.status_code, answer.headers["retry-after"])
    assert "not-done" == answer.json()["outcome"]


@pytest.mark.slow
async def test_stalled_uploads_do_not_block_other_clients(tmp_path: Path) -> None:
    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        async for _ in BodyStream(Request(scope, receive)):
            pass
        await respond(send, b"done")

    async with _served(app, tmp_path) as (url, _):
        stalled = [await _connect(url) for _ in range(3)]
        for stream in stalled:
            await stream.send_all(
                b"POST /a HTTP/1.1\r\nContent-Length: 999999\r\n" + HOST + b"\r\nx"
            )
        await trio.testing.wait_all_tasks_blocked(0.05)
        async with httpx.AsyncClient() as client:
            answer = await client.get(url)
        for stream in stalled:
            await stream.aclose()

    assert "done" == answer.text


# -- libp2p streams


async def test_libp2p_stream_is_served_like_a_connection(tmp_path: Path) -> None:
    server = APIServer.bind(api_config(tmp_path, listen_multiaddrs=()))
    ours, theirs = trio.testing.memory_stream_pair()
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run, echo, trio.Event())
        await server.serve_stream(theirs, "peer")
        await ours.send_all(_GET + _GET)
        await ours.send_eof()
        answers = parse(await read_all(ours))
        nursery.cancel_scope.cancel()

    assert ["libp2p", "libp2p"] == [answer.echoed["scheme"] for answer in answers]


async def test_libp2p_stream_is_closed_while_the_server_does_not_run(tmp_path: Path) -> None:
    server = APIServer.bind(api_config(tmp_path, listen_multiaddrs=()))
    stop = trio.Event()
    stop.set()
    for _ in range(2):
        ours, theirs = trio.testing.memory_stream_pair()
        await server.serve_stream(theirs, "peer")

        assert b"" == await ours.receive_some()
        await server.run(echo, stop)


# -- the end


async def test_stopping_server_answers_current_requests_and_accepts_no_others(
    tmp_path: Path,
) -> None:
    is_ready = trio.Event()

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        await is_ready.wait()
        await respond(send, b"done")

    async with _served(app, tmp_path) as (url, stop):
        idle, busy = await _connect(url), await _connect(url)
        await busy.send_all(_GET + _GET)
        await trio.testing.wait_all_tasks_blocked(0.05)
        stop.set()
        assert b"" == await idle.receive_some()
        with pytest.raises(OSError, match="all attempts to connect"):
            await _connect(url)
        is_ready.set()
        [answer] = parse(await read_all(busy))
        await idle.aclose()
        await busy.aclose()

    assert (b"done", "close") == (answer.body, answer.headers["connection"])


@pytest.mark.slow
async def test_stopping_server_cancels_slow_requests(tmp_path: Path) -> None:
    config = api_config(tmp_path, listen_multiaddrs=ANY)
    server, stop = APIServer.bind(config), trio.Event()
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run, _never, stop)
        stream = await _connect(server.urls[0])
        await stream.send_all(_GET)
        await trio.testing.wait_all_tasks_blocked(0.05)
        stop.set()
        with trio.fail_after(limits.API_GRACE_S + 10):
            assert b"" == await read_all(stream)
        await stream.aclose()


@pytest.mark.slow
async def test_an_application_that_fails_does_not_stop_the_server(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        if scope["path"] == "/fail":
            raise RuntimeError("a bug")
        await respond(send, b"")

    async with _served(app, tmp_path) as (url, _), httpx.AsyncClient(base_url=url) as client:
        with pytest.raises(httpx.RemoteProtocolError):
            await client.get("/fail")
        after = await client.get("/")

    assert 200 == after.status_code
    assert "a bug" in caplog.text


# -- HTTPS


@pytest.mark.slow
async def test_the_api_speaks_https_with_the_operators_certificate(tmp_path: Path) -> None:
    cert_file, key_file = self_signed(tmp_path)
    config = api_config(
        tmp_path, listen_multiaddrs=ANY, ssl_cert_file=cert_file, ssl_key_file=key_file
    )
    server = APIServer.bind(config)
    [url] = server.urls
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run, echo, trio.Event())
        trusted = ssl.create_default_context(cafile=cert_file)
        async with httpx.AsyncClient(base_url=url, verify=trusted) as client:
            answers = [await client.post("/a", content=b"x" * 50_000) for _ in range(3)]
        nursery.cancel_scope.cancel()

    assert url.startswith("https://127.0.0.1:")
    assert [50_000] * 3 == [len(answer.json()["body"]) for answer in answers]
    assert "https" == answers[0].json()["scheme"]


@pytest.mark.parametrize("hello", [b"", b"\x16\x03\x01\x02\x00\x01"])
async def test_client_that_does_not_finish_its_tls_handshake_is_dropped(
    tmp_path: Path, hello: bytes, autojump_clock
) -> None:
    cert_file, key_file = self_signed(tmp_path)
    config = api_config(
        tmp_path, listen_multiaddrs=ANY, ssl_cert_file=cert_file, ssl_key_file=key_file
    )
    server = APIServer.bind(config)
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run, echo, trio.Event())
        async with await _connect(server.urls[0]) as stream:
            await stream.send_all(hello)
            with trio.fail_after(config.read_header_timeout_s + 2):
                assert b"" == await stream.receive_some()
        nursery.cancel_scope.cancel()


def test_a_certificate_that_cannot_be_read_is_named(tmp_path: Path) -> None:
    config = api_config(tmp_path, ssl_cert_file=tmp_path / "no.pem", ssl_key_file=tmp_path / "no")

    with pytest.raises(ConfigError, match=r"no.pem: .*No such file"):
        APIServer.bind(config)


@pytest.mark.parametrize(
    ("batch_size", "lets_others_run"), [(3, [True, False, False, True]), (0, [True, True])]
)
async def test_other_tasks_run_only_between_batches(
    batch_size: int, lets_others_run: list[bool]
) -> None:
    bound = socket.create_server(("127.0.0.1", 0))
    async with BatchListener(bound, lambda: batch_size) as listener:
        with ExitStack() as clients:
            for _ in lets_others_run:
                clients.enter_context(socket.create_connection(bound.getsockname()))
            for expected in lets_others_run:
                with assert_checkpoints() if expected else assert_no_checkpoints():
                    stream = await listener.accept()
                await stream.aclose()


async def test_listener_waits_for_a_client_if_a_batch_is_not_full(autojump_clock) -> None:
    bound = socket.create_server(("127.0.0.1", 0))
    async with BatchListener(bound, lambda: 3) as listener:
        with socket.create_connection(bound.getsockname()):
            await (await listener.accept()).aclose()
        with pytest.raises(trio.TooSlowError), trio.fail_after(1):
            await listener.accept()
