"""A socket buffer of 8 KiB, as on macOS, adds no waiting. The clock is virtual, so only pauses count."""

import socket

import pytest
import trio

from node.ipfs.http_client import Exchange

BLOCK = bytes(256 * 1024)
LINE = b'{"Ref": "%b"}\n' % (b"a" * 100)
ONE_PAUSE_S = 0.005


def response(body):
    return b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)


@pytest.fixture
async def streams():
    ours, theirs = trio.socket.socketpair()
    with ours, theirs:
        for each in (ours, theirs):
            each.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)  # Linux doubles it.
        yield trio.SocketStream(ours), trio.SocketStream(theirs)


async def count_lines(exchange):
    count = 0
    while page := await exchange.next_page():
        count += len(page)
    return count


@pytest.mark.parametrize(
    ("bodies", "read", "expected"),
    [
        pytest.param([BLOCK], Exchange.read, BLOCK, id="block"),
        pytest.param([BLOCK], lambda e: e.read(9), BLOCK[:9], id="start of a block"),
        pytest.param([BLOCK] * 2, lambda e: e.bodies(1 << 20), [BLOCK] * 2, id="large blocks"),
        pytest.param([LINE] * 999, lambda e: e.bodies(1 << 20), [LINE] * 999, id="small blocks"),
        pytest.param([LINE] * 999, Exchange.errors, [""] * 999, id="pipelined commands"),
        pytest.param([LINE * 2000], count_lines, 2000, id="listing"),
    ],
)
async def test_read_through_a_small_buffer_pauses_at_most_once(
    autojump_clock, streams, nursery, bodies, read, expected
):
    ours, theirs = streams
    nursery.start_soon(theirs.send_all, b"".join(map(response, bodies)))

    assert expected == await read(Exchange(ours, 60, len(bodies)))
    assert trio.current_time() <= ONE_PAUSE_S


async def test_upload_through_a_small_buffer_never_pauses(autojump_clock, streams, nursery):
    async def answer_each_piece():
        left_bytes = len(BLOCK)
        while left_bytes := left_bytes - len(await theirs.receive_some()):
            await theirs.send_all(LINE * 10)
        is_received.set()

    (ours, theirs), is_received = streams, trio.Event()
    nursery.start_soon(answer_each_piece)

    assert await Exchange(ours, 60).send(BLOCK)
    await is_received.wait()
    assert 0 == trio.current_time()


async def test_small_responses_still_gather_in_a_large_buffer(autojump_clock, streams, nursery):
    ours, theirs = streams
    theirs.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 32 * 1024)
    nursery.start_soon(theirs.send_all, response(LINE) * 1500)

    assert 1500 == len(await Exchange(ours, 60, 1500).bodies(1 << 20))
    assert trio.current_time() > ONE_PAUSE_S
