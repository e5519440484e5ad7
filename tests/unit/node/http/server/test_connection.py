"""What a connection does with slow, idle and vanished clients; on a virtual clock."""

from pathlib import Path

import pytest
import trio
import trio.testing
from starlette.requests import Request
from starlette.types import Receive, Scope, Send

from node import limits
from node.http.body import BodyStream
from tests.support.node.certificates import TLSContexts
from tests.support.node.http_wire import (
    HOST,
    ask,
    connected,
    echo,
    parse,
    read_all,
    read_body,
    respond,
)

_GET = b"GET /a HTTP/1.1\r\n" + HOST + b"\r\n"
_POST = b"POST /a HTTP/1.1\r\nContent-Length: 3\r\n" + HOST + b"\r\n"
_FOR_EVER = 10_000.0


async def _stream(scope: Scope, receive: Receive, send: Send) -> None:
    """Answer in parts whose number is not told beforehand."""
    await send({"type": "http.response.start", "status": 200, "headers": []})
    for part in (b"one ", b"two"):
        await send({"type": "http.response.body", "body": part, "more_body": True})
    await send({"type": "http.response.body"})


async def _count(scope: Scope, receive: Receive, send: Send) -> None:
    """Answer with the size of an upload."""
    size = 0
    async for piece in BodyStream(Request(scope, receive)):
        size += len(piece)
    await respond(send, str(size).encode())


def _chunk(size: int) -> bytes:
    return b"%x\r\n%b\r\n" % (size, b"\n" * size)


async def _is_dropped_after(stream: trio.abc.ReceiveStream, seconds: float) -> bool:
    """Tell whether the server ends the connection then, or up to a second later, unanswered."""
    began = trio.current_time()
    with trio.fail_after(_FOR_EVER):
        assert b"" == await read_all(stream)
    return seconds <= trio.current_time() - began <= seconds + 1


# -- answers


async def test_an_answer_of_unknown_length_is_sent_in_chunks(
    tmp_path: Path, autojump_clock
) -> None:
    first, second = await ask([_GET + _GET], tmp_path, _stream)

    assert (b"one two", b"one two") == (first.body, second.body)
    assert "chunked" == first.headers["transfer-encoding"]


async def test_an_answer_of_unknown_length_to_http_1_0_ends_with_the_connection(
    tmp_path: Path, autojump_clock
) -> None:
    [answer] = await ask([b"GET /a HTTP/1.0\r\n\r\nGET /b HTTP/1.0\r\n\r\n"], tmp_path, _stream)

    assert b"one two" == answer.body
    assert "transfer-encoding" not in answer.headers


@pytest.mark.parametrize("app", [echo, _stream])
async def test_an_answer_to_head_has_no_body(tmp_path: Path, app: object, autojump_clock) -> None:
    request = _GET.replace(b"GET", b"HEAD")

    answers = await ask([request + request], tmp_path, app, method="HEAD")  # type: ignore[arg-type]

    assert [(200, b""), (200, b"")] == [(answer.status, answer.body) for answer in answers]


async def test_a_header_with_a_line_break_is_not_sent(tmp_path: Path, autojump_clock) -> None:
    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        headers = [(b"location", b"/\r\nset-cookie: a=b")]
        await send({"type": "http.response.start", "status": 200, "headers": headers})

    with pytest.RaisesGroup(
        pytest.RaisesExc(ValueError, match="line break"), flatten_subgroups=True
    ):
        await ask([_GET], tmp_path, app)


async def test_a_body_that_the_application_does_not_read_is_skipped(
    tmp_path: Path, autojump_clock
) -> None:
    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        await respond(send, scope["path"].encode())

    answers = await ask([_POST, b"abc" + _GET.replace(b"/a", b"/b")], tmp_path, app)

    assert [b"/a", b"/b"] == [answer.body for answer in answers]


async def test_trailers_follow_a_response_in_chunks(tmp_path: Path, autojump_clock) -> None:
    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        await send({"type": "http.response.start", "status": 200, "headers": [], "trailers": True})
        await send({"type": "http.response.body", "body": b"one"})
        await send({"type": "http.response.trailers", "headers": [(b"x-stream-error", b"late")]})

    async with connected(app, tmp_path) as stream:
        await stream.send_all(_GET + _GET.replace(b"GET", b"HEAD") + _GET.replace(b"1.1", b"1.0"))
        chunked, head, to_http_1_0 = (await read_all(stream)).split(b"HTTP/1.1 200 OK")[1:]

    assert chunked.endswith(b"\r\n\r\n3\r\none\r\n0\r\nx-stream-error: late\r\n\r\n")
    assert head.endswith(b"transfer-encoding: chunked\r\n\r\n")
    assert to_http_1_0.endswith(b"connection: close\r\n\r\none")


# -- bodies


@pytest.mark.parametrize(
    "upload",
    [
        b"Content-Length: 200000\r\n\r\n" + b"\n" * 200_000,
        b"Transfer-Encoding: chunked\r\n\r\n" + _chunk(100_000) * 2 + b"0\r\n\r\n",
    ],
    ids=["length", "chunks"],
)
async def test_application_can_receive_a_body_of_any_size(
    tmp_path: Path, upload: bytes, autojump_clock
) -> None:
    head = b"POST /a HTTP/1.1\r\n" + HOST

    answers = await ask([head + upload + _GET], tmp_path, _count)

    assert [b"200000", b"0"] == [answer.body for answer in answers]


@pytest.mark.slow
async def test_server_holds_little_of_a_body_of_64_mib(tmp_path: Path) -> None:
    sent = received = most_held = 0

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        nonlocal received, most_held
        async for piece in BodyStream(Request(scope, receive)):
            await trio.testing.wait_all_tasks_blocked()  # Until the server accepts no more.
            most_held = max(most_held, sent - received)
            received += len(piece)
        await respond(send, b"")

    async with connected(app, tmp_path, is_lockstep=True) as stream:
        await stream.send_all(_POST.replace(b"3", b"%d" % (64 << 20)))
        for _ in range(1 << 10):
            await stream.send_all(bytes(1 << 16))
            sent += 1 << 16
        assert (await stream.receive_some()).startswith(b"HTTP/1.1 200")

    assert 64 << 20 == received
    assert most_held <= 2 << 16


async def test_upload_is_read_in_pieces_of_256_kib(tmp_path: Path, autojump_clock) -> None:
    sizes = []

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        sizes.extend([len(piece) async for piece in BodyStream(Request(scope, receive))])
        await respond(send, b"")

    await ask([_POST.replace(b"3", b"1000000") + bytes(1_000_000)], tmp_path, app)

    assert (1_000_000, 256 * 1024) == (sum(sizes), max(sizes))


async def test_upload_that_ends_early_is_refused(tmp_path: Path, autojump_clock) -> None:
    [answer] = await ask([_POST + b"ab"], tmp_path, _count)

    assert (400, "the body is incomplete") == (answer.status, answer.echoed["message"])


async def test_slow_upload_goes_on_as_long_as_bytes_arrive(tmp_path: Path, autojump_clock) -> None:
    async with connected(_count, tmp_path) as stream:
        await stream.send_all(_POST)
        for _ in range(3):
            await trio.sleep(limits.STALLED_CLIENT_S - 2)
            await stream.send_all(b"x")
        answer = await stream.receive_some()

    assert answer.endswith(b"\r\n\r\n3")


@pytest.mark.parametrize(
    "upload",
    [
        b"Content-Length: 70000\r\n\r\n" + b"x" * 70_000,
        b"Transfer-Encoding: chunked\r\n\r\n" + _chunk(10_000) * 7 + b"0\r\n\r\n",
    ],
    ids=["length", "chunks"],
)
async def test_connection_closes_instead_of_skipping_a_long_body(
    tmp_path: Path, upload: bytes, autojump_clock
) -> None:
    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        BodyStream(Request(scope, receive))  # Its limit does not apply to what is skipped.
        await respond(send, b"early")

    head = b"POST /a HTTP/1.1\r\n" + HOST
    [answer] = await ask([head + upload + _GET], tmp_path, app)

    assert b"early" == answer.body


@pytest.mark.parametrize("has_tls", [False, True])
async def test_client_can_read_an_error_while_it_still_sends_its_body(
    tmp_path: Path, *, has_tls: bool, autojump_clock
) -> None:
    """Otherwise its operating system may report a reset connection instead of the response."""
    tls = TLSContexts.in_folder(tmp_path) if has_tls else None
    async with connected(echo, tmp_path, tls=tls) as stream:
        await stream.send_all(_POST.replace(b"3", b"10000000"))
        await trio.sleep(limits.LINGER_S / 2)
        await stream.send_all(b"x" * 100_000)
        [answer] = parse(await read_all(stream))

    assert 413 == answer.status


async def test_application_receives_a_body_in_parts_as_it_arrives(
    tmp_path: Path, autojump_clock
) -> None:
    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        message = await receive()
        assert message["more_body"]
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": message["body"], "more_body": True})
        await send({"type": "http.response.body", "body": await read_body(receive)})

    async with connected(app, tmp_path) as stream:
        await stream.send_all(_POST + b"a")
        early = await stream.receive_some()
        await stream.send_all(b"bc")
        await stream.send_eof()
        late = await read_all(stream)

    [answer] = parse(early + late)
    assert b"1\r\na\r\n" in early
    assert b"abc" == answer.body


async def test_server_stops_reading_while_the_application_does_not_read(
    tmp_path: Path, autojump_clock
) -> None:
    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        await trio.sleep_forever()

    taken = 0
    async with connected(app, tmp_path, is_lockstep=True) as stream:
        await stream.send_all(_POST.replace(b"3", b"60000"))
        with trio.move_on_after(60):
            while True:
                await stream.send_all(b"x" * 1000)
                taken += 1000

    assert 16_000 <= taken <= 32_000


async def test_client_that_expects_100_continue_receives_it(tmp_path: Path, autojump_clock) -> None:
    async with connected(echo, tmp_path) as stream:
        await stream.send_all(_POST.replace(b"\r\n", b"\r\nExpect: 100-continue\r\n", 1))
        told = await stream.receive_some()
        await stream.send_all(b"abc" + _GET)
        await stream.send_eof()
        answers = parse(await read_all(stream))

    assert b"HTTP/1.1 100 Continue\r\n\r\n" == told
    assert ["abc", ""] == [answer.echoed["body"] for answer in answers]


async def test_body_sent_before_100_continue_is_read(tmp_path: Path, autojump_clock) -> None:
    async with connected(echo, tmp_path, is_lockstep=True) as stream:
        await stream.send_all(_POST.replace(b"\r\n", b"\r\nExpect: 100-continue\r\n", 1))
        await trio.testing.wait_all_tasks_blocked()
        await stream.send_all(b"abc")
        assert b"HTTP/1.1 100 Continue\r\n\r\n" == await stream.receive_some()
        with trio.fail_after(1):
            [answer] = parse(await stream.receive_some())

    assert "abc" == answer.echoed["body"]


async def test_connection_closes_if_an_awaited_body_was_not_requested(
    tmp_path: Path, autojump_clock
) -> None:
    """Whether the client still sends it cannot be known, so nothing can follow."""

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        await respond(send, b"no", status=403)

    head = _POST.replace(b"\r\n", b"\r\nExpect: 100-continue\r\n", 1)
    [answer] = await ask([head, _GET], tmp_path, app)

    assert (403, "close") == (answer.status, answer.headers["connection"])


# -- clients that go away


async def test_an_application_is_cancelled_when_its_client_goes_away(
    tmp_path: Path, autojump_clock
) -> None:
    cancelled = trio.Event()

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        try:
            await trio.sleep_forever()
        finally:
            cancelled.set()

    async with connected(app, tmp_path) as stream:
        await stream.send_all(_GET)
        await trio.testing.wait_all_tasks_blocked()
        await stream.aclose()
        with trio.fail_after(limits.HALF_CLOSED_S + 1):
            await cancelled.wait()


async def test_application_receives_http_disconnect(tmp_path: Path, autojump_clock) -> None:
    heard = trio.Event()

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        await read_body(receive)
        assert "http.disconnect" == (await receive())["type"]
        heard.set()

    async with connected(app, tmp_path) as stream:
        await stream.send_all(_GET)
        await stream.aclose()
        with trio.fail_after(1):
            await heard.wait()


async def test_incomplete_body_is_reported_as_a_disconnect(tmp_path: Path, autojump_clock) -> None:
    seen = []

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        seen.extend([await receive(), await receive()])

    await ask([_POST + b"ab"], tmp_path, app)

    assert ["http.request", "http.disconnect"] == [message["type"] for message in seen]


# -- timeouts, as in Go's net/http


async def test_a_slow_head_is_dropped_after_read_header_timeout(
    tmp_path: Path, autojump_clock
) -> None:
    async with connected(echo, tmp_path, read_header_timeout_s=5.0) as stream:
        await trio.sleep(4)
        await stream.send_all(b"GET /a")
        await trio.sleep(3)
        await stream.send_all(b" HTTP/1.1\r\n")
        assert await _is_dropped_after(stream, 2)


async def test_a_new_connection_that_asks_nothing_is_dropped_after_read_header_timeout(
    tmp_path: Path, autojump_clock
) -> None:
    async with connected(echo, tmp_path, read_header_timeout_s=5.0, idle_timeout_s=60.0) as stream:
        assert await _is_dropped_after(stream, 5)


async def test_a_connection_is_dropped_when_it_is_idle_for_idle_timeout(
    tmp_path: Path, autojump_clock
) -> None:
    async with connected(echo, tmp_path, read_header_timeout_s=5.0, idle_timeout_s=60.0) as stream:
        await stream.send_all(_GET)
        await stream.receive_some()
        assert await _is_dropped_after(stream, 60)


async def test_a_request_is_dropped_when_it_takes_longer_than_read_timeout(
    tmp_path: Path, autojump_clock
) -> None:
    async with connected(echo, tmp_path, read_timeout_s=10.0) as stream:
        await stream.send_all(_POST + b"a")
        await trio.sleep(9)
        await stream.send_all(b"b")
        assert await _is_dropped_after(stream, 1)


async def test_an_answer_is_cut_off_when_it_takes_longer_than_write_timeout(
    tmp_path: Path, autojump_clock
) -> None:
    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        await send({"type": "http.response.start", "status": 200, "headers": []})
        while True:
            await trio.sleep(1)
            await send({"type": "http.response.body", "body": b"x", "more_body": True})

    async with connected(app, tmp_path, write_timeout_s=10.5) as stream:
        await stream.send_all(_GET)
        received = await read_all(stream)

    assert 10 == received.count(b"1\r\nx\r\n")


async def test_a_client_that_stops_sending_its_body_is_dropped(
    tmp_path: Path, autojump_clock
) -> None:
    async with connected(echo, tmp_path) as stream:
        await stream.send_all(_POST + b"a")
        assert await _is_dropped_after(stream, limits.STALLED_CLIENT_S)


async def test_a_client_that_stops_reading_its_answer_is_dropped(
    tmp_path: Path, autojump_clock
) -> None:
    cancelled = trio.Event()

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        try:
            await respond(send, b"x" * 100)
        finally:
            cancelled.set()

    async with connected(app, tmp_path, is_lockstep=True) as stream:
        await stream.send_all(_GET)
        with trio.fail_after(limits.STALLED_CLIENT_S + 2):
            await cancelled.wait()


async def test_client_timeouts_do_not_limit_the_application(tmp_path: Path, autojump_clock) -> None:
    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        await trio.sleep(500)
        await respond(send, b"late")

    async with connected(app, tmp_path) as stream:
        await stream.send_all(_GET)
        assert b"late" in await stream.receive_some()


@pytest.mark.parametrize("size_bytes", [1000, 40_000, 1_000_000])
async def test_hang_up_after_the_body_cancels_the_request(
    tmp_path, autojump_clock, size_bytes: int
) -> None:
    ended = trio.Event()

    async def app(scope, receive, _send) -> None:
        async for _ in BodyStream(Request(scope, receive)):
            pass
        try:
            await trio.sleep_forever()
        finally:
            ended.set()

    async with connected(app, tmp_path) as stream:
        head = b"POST /a HTTP/1.1\r\nContent-Length: %d\r\n%b\r\n" % (size_bytes, HOST)
        await stream.send_all(head + bytes(size_bytes))
        await trio.sleep(5)
        await stream.aclose()
        await trio.sleep(60)

        assert ended.is_set()
