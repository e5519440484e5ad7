"""Requests that the proxy passes to the IPFS daemon, and their responses."""

from http.client import IncompleteRead

import pytest
import trio
from trio.testing import MockClock

from node import limits
from node.http.proxy.limits import MAX_FRAMING_BYTES
from tests.support.node.accounts import account_of
from tests.support.node.fakes import FakeIPFS
from tests.support.node.http_wire import parse, read_all
from tests.support.node.proxy_rig import OK, Rig, lines_of, request_bytes

_CHUNKED = b"HTTP/1.1 200 OK\r\nTrailer: X-Stream-Error\r\nTransfer-Encoding: chunked\r\n\r\n"
_UPLOAD = (
    b"POST /api/v0/files/write HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n"
)
_CHUNK = b"4000\r\n" + b"x" * 0x4000 + b"\r\n"


async def test_request_and_response_lose_only_the_headers_of_their_connections(rig: Rig) -> None:
    rig.response = (
        b"HTTP/1.1 103 Early Hints\r\nLink: a\r\n\r\n"
        b"HTTP/1.1 418 Teapot\r\nConnection: close, x-hop\r\nX-Hop: 1\r\nX-Kubo: 2\r\n"
        b"Date: once\r\nContent-Length: 4\r\n\r\nkubo"
    )
    headers = "Connection: x-hop, content-length\r\nX-Hop: 1\r\nTE: trailers\r\nX-Client: 3\r\n"

    answer = await rig.ask("files/write?arg=%2Fa+b", headers=headers, body=b"data")

    assert (
        b"POST /api/v0/files/write?arg=%2Fa+b HTTP/1.1\r\nhost: kubo:5001\r\nconnection: close\r\n"
        b"x-client: 3\r\ncontent-length: 4\r\n\r\ndata"
    ) == b"".join(rig.received)
    assert (418, b"kubo") == (answer.status, answer.body)
    assert {"date", "x-kubo", "content-length", "connection"} == set(answer.headers)
    assert "once" != answer.headers["date"]


async def test_trailer_with_an_error_reaches_the_client(rig: Rig) -> None:
    rig.response = _CHUNKED + b"2\r\nab\r\n0\r\nX-Stream-Error: no block\r\n\r\n"

    received = await rig.send(request_bytes("cat"))

    assert b"trailer: X-Stream-Error\r\n" in received
    assert received.endswith(b"2\r\nab\r\n0\r\nx-stream-error: no block\r\n\r\n")


_NO_SPACE = b"write /blocks/.temp/temp-1: no space left on device"
_FAILED = b"HTTP/1.1 500 Internal Server Error\r\nContent-Length: %d\r\n\r\n" % len(_NO_SPACE)


@pytest.mark.parametrize(
    ("command", "response", "is_own_daemon", "is_full"),
    [
        ("files/write", _FAILED + _NO_SPACE, True, True),
        ("block/put", _CHUNKED + b"0\r\nX-Stream-Error: %b\r\n\r\n" % _NO_SPACE, True, True),
        ("files/write", _FAILED + _NO_SPACE, False, False),
        ("cat", _FAILED.replace(b"500", b"200") + _NO_SPACE, True, False),
        ("files/stat?arg=no+space+left+on+device", _FAILED + _NO_SPACE, True, False),
    ],
    ids=["error", "trailer", "another-daemon", "content", "quoted-argument"],
)
async def test_write_that_the_daemon_refuses_makes_the_member_full(
    rig: Rig, command: str, response: bytes, is_own_daemon: bool, is_full: bool
) -> None:
    ipfs = rig.parts["ipfs"] = FakeIPFS()
    ipfs.address = f"/ip4/127.0.0.1/tcp/{5001 if is_own_daemon else 5002}"
    rig.response = response

    await rig.send(request_bytes(command))

    assert is_full == account_of(ipfs).is_disk_full


@pytest.mark.parametrize(
    ("method", "response", "body"),
    [
        ("HEAD", OK.removesuffix(b"kubo"), b""),
        ("GET", b"HTTP/1.1 204 No Content\r\n\r\n", b""),
        ("GET", b"HTTP/1.0 200 OK\r\n\r\nuntil the end", b"until the end"),
    ],
)
async def test_response_without_a_length_ends(
    rig: Rig, method: str, response: bytes, body: bytes
) -> None:
    rig.response = response

    assert body == (await rig.ask("/version", method)).body


async def test_daemon_that_is_down_gives_502_with_the_cause(rig: Rig) -> None:
    rig.is_down = True

    answer = await rig.ask("id")

    [error] = lines_of(answer)
    assert (502, "not-done") == (answer.status, error["Outcome"])
    assert "no IPFS daemon answers at kubo port 5001" == error["Message"]


@pytest.mark.parametrize(
    "response",
    [b"", b"SSH-2.0\r\n", b"HTTP/1.1 200 OK\r\nA: " + b"a" * 2 * MAX_FRAMING_BYTES + b"\r\n\r\n"],
    ids=["nothing", "no HTTP", "endless header"],
)
async def test_daemon_without_an_answer_may_have_run_the_command(rig: Rig, response: bytes) -> None:
    rig.response = response

    answer = await rig.ask("files/rm?arg=/a")

    assert (502, "unknown") == (answer.status, lines_of(answer)[0]["Outcome"])


@pytest.mark.parametrize("response", [_CHUNKED + b"2\r\nab\r\n", OK[:-1]], ids=["chunks", "length"])
async def test_response_that_is_cut_off_stays_incomplete(rig: Rig, response: bytes) -> None:
    rig.response = response

    with pytest.raises(IncompleteRead):
        await rig.ask("cat")


async def test_request_that_is_cut_off_stays_incomplete(rig: Rig) -> None:
    async with rig.client() as stream:
        await stream.send_all(_UPLOAD + b"2\r\nab\r\n")
        await stream.send_eof()
        [answer] = parse(await read_all(stream))

    assert (400, True) == (answer.status, rig.received[0].endswith(b"\r\n\r\n2\r\nab\r\n"))


async def test_long_call_shows_its_head_at_once_and_ends_when_the_client_leaves(
    rig: Rig, autojump_clock: MockClock
) -> None:
    closed = trio.Event()

    async def tail(stream: trio.abc.Stream) -> None:
        await stream.receive_some()
        await stream.send_all(_CHUNKED)
        await trio.sleep(86400)
        await stream.send_all(b"4\r\nlate\r\n")
        await read_all(stream)
        closed.set()

    rig.serve = tail
    async with rig.client() as stream:
        await stream.send_all(request_bytes("log/tail"))
        with trio.fail_after(1):
            assert (await stream.receive_some()).startswith(b"HTTP/1.1 200 OK")
        assert b"4\r\nlate\r\n" == await stream.receive_some()
        await stream.aclose()
        with trio.fail_after(2 * limits.HALF_CLOSED_S):
            await closed.wait()


@pytest.mark.slow
async def test_both_directions_stream_at_once_and_hold_little(
    rig: Rig, autojump_clock: MockClock
) -> None:
    """The daemon answers each piece before it reads on, and the client reads nothing for a while."""
    sent_bytes = 0

    async def echo(stream: trio.abc.Stream) -> None:
        await stream.send_all(_CHUNKED)
        while data := await stream.receive_some():
            await stream.send_all(b"%x\r\n%b\r\n" % (len(data), data))
            if data.endswith(b"0\r\n\r\n"):
                await stream.send_all(b"0\r\n\r\n")

    async def upload(stream: trio.abc.Stream) -> None:
        nonlocal sent_bytes
        await stream.send_all(_UPLOAD.replace(b"Host", b"Connection: close\r\nHost"))
        for _ in range(100):
            await stream.send_all(_CHUNK)
            sent_bytes += len(_CHUNK)
        await stream.send_all(b"0\r\n\r\n")

    rig.serve = echo
    async with rig.client() as stream, trio.open_nursery() as nursery:
        nursery.start_soon(upload, stream)
        await trio.sleep(10)
        assert sent_bytes <= 8 * len(_CHUNK)
        [answer] = parse(await read_all(stream))

    assert 100 * 0x4000 == answer.body.partition(b"\r\n\r\n")[2].count(b"x")


async def test_upload_that_stalls_after_some_output_is_ended(
    rig: Rig, autojump_clock: MockClock
) -> None:
    closed = trio.Event()

    async def report_progress(stream: trio.abc.Stream) -> None:
        await stream.receive_some()
        await trio.sleep(1)
        await stream.send_all(_CHUNKED)
        await read_all(stream)
        closed.set()

    rig.serve = report_progress
    async with rig.client() as stream:
        await stream.send_all(_UPLOAD + b"2\r\nab\r\n")
        await stream.receive_some()
        with trio.fail_after(limits.STALLED_CLIENT_S + 1):
            await closed.wait()


async def test_daemon_that_reads_nothing_is_given_up(rig: Rig, autojump_clock: MockClock) -> None:
    async def hang(_: trio.abc.Stream) -> None:
        await trio.sleep_forever()

    rig.serve = hang

    answer = await rig.ask("files/write", body=b"data")

    assert (502, True) == (answer.status, "has read nothing" in lines_of(answer)[0]["Message"])


async def test_named_headers_of_the_daemon_are_in_own_responses_until_they_expire(
    rig: Rig, autojump_clock: MockClock
) -> None:
    rig.settings = {"extract_headers_extra": ["X-Region"], "extract_headers_ttl": "1m"}
    regions = []
    for region, pause_s in (("north", 0), ("south", 30), ("south", 31)):
        rig.response = f"HTTP/1.1 200 OK\r\nX-Region: {region}\r\nX-Other: 1\r\n\r\n".encode()
        await trio.sleep(pause_s)
        headers = (await rig.ask("pin/ls")).headers
        regions.append((headers["x-region"], "x-other" in headers))

    assert [("north", False), ("north", False), ("south", False)] == regions
    assert rig.received[0].startswith(b"POST /api/v0/version HTTP/1.1")
