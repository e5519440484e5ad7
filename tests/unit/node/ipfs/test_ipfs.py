"""Tests the client of the IPFS daemon against the model of Kubo, and against real Kubo."""

import socket
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from dataclasses import replace
from functools import partial

import pytest
import trio
import trio.testing
from multiaddr import Multiaddr

from node import limits
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.http_client import Exchange, HTTPClient
from pinstate.cid import cid_text, parse_cid, raw_sha256_cid
from pinstate.pin import PinMode
from tests.support.kubo import stocked
from tests.support.kubo.client import CONFIG
from tests.support.kubo.server import socket_streams
from tests.support.kubo.stocked import PEER_IDS, stocked_kubo
from tests.support.processes.go_build import build_ipfs, go_command
from tests.support.processes.kubo import Kubo

CONTENT = b"content"
CID = stocked.cid(CONTENT)
OTHER = raw_sha256_cid(b"other")
NOBODY_HAS = raw_sha256_cid(b"no test stocks this")


def ignore(_blocks: int) -> None:
    """Take no notice of the progress of a pin."""


@pytest.fixture(scope="module")
def kubo(tmp_path_factory: pytest.TempPathFactory):
    """Run one Kubo for all tests of this module."""
    if go_command() is None:
        pytest.skip("go is not installed: no Kubo to test against")
    kubo = Kubo(build_ipfs(), tmp_path_factory.mktemp("kubo"))
    kubo.start()
    yield kubo
    kubo.stop()


@pytest.fixture(params=["fake", pytest.param("kubo", marks=pytest.mark.go)])
async def ipfs(request: pytest.FixtureRequest) -> AsyncIterator[IPFSDaemon]:
    """Return a client of an empty daemon."""
    if request.param == "fake":
        async with stocked_kubo() as (_, client):
            yield client
        return
    kubo: Kubo = request.getfixturevalue("kubo")
    for mode in ("recursive", "direct"):
        for text in kubo.post("pin/ls", type=mode).get("Keys") or ():
            kubo.post("pin/rm", arg=text)
    config = replace(CONFIG, node_multiaddr=kubo.api_multiaddr)
    async with IPFSDaemon.open(config) as client:
        yield client


@pytest.mark.go
async def test_waiting_pin_of_a_cid_v0_notices_its_block(kubo: Kubo) -> None:
    cid = parse_cid(kubo.add("arrives late"))
    config = replace(CONFIG, node_multiaddr=kubo.api_multiaddr, pin_timeout_s=10)
    async with IPFSDaemon.open(config) as ipfs:
        [block] = [block async for block in ipfs.blocks(cid)]
        kubo.post("block/rm", arg=cid_text(cid))
        with pytest.raises(IPFSError, match="not found"):
            await ipfs.check_complete(cid)
        is_waiting = trio.Event()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(
                lambda: ipfs.pin(cid, max_depth=-1, progress=lambda _: is_waiting.set())
            )
            await is_waiting.wait()
            await ipfs.put_blocks([block])

        assert PinMode.RECURSIVE is await ipfs.pin_mode(cid)


async def test_block_is_freed_without_the_cycle_collector() -> None:
    ours, theirs = socket_streams()
    async with ours, theirs:
        await theirs.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n\na\0\n")
        exchange = Exchange(ours, timeout_s=1)

        assert b"\na\0\n" == await exchange.read()
        assert not any(value for value in vars(exchange).values() if isinstance(value, bytearray))


@pytest.mark.parametrize(("version", "warnings"), [("0.38.2", 1), ("0.39.0", 0), ("1.0.0", 0)])
async def test_kubo_that_cannot_heal_gets_one_warning(caplog, version: str, warnings: int) -> None:
    async with stocked_kubo() as (fake, client):
        fake.version = version
        await client.identity()
        await client.identity()

    assert warnings == caplog.text.count("Upgrade Kubo to 0.39 or later")


@pytest.mark.go
async def test_real_kubo_gets_a_warning_if_it_cannot_drop_blocks(kubo: Kubo, caplog) -> None:
    async with IPFSDaemon.open(replace(CONFIG, node_multiaddr=kubo.api_multiaddr)) as client:
        await client.identity()

    assert ("--drop" not in kubo.run("repo", "verify", "--help")) == ("is too old" in caplog.text)


# -- the contract of both


async def test_stored_block_can_be_pinned_and_unpinned(ipfs: IPFSDaemon) -> None:
    await ipfs.put_blocks([(CID, CONTENT)])
    modes = [await ipfs.pin_mode(CID)]

    await ipfs.pin(CID, max_depth=-1, progress=ignore)
    modes.append(await ipfs.pin_mode(CID))
    await ipfs.unpin(CID)
    modes.append(await ipfs.pin_mode(CID))

    assert [None, PinMode.RECURSIVE, None] == modes


async def test_unpin_of_what_is_not_pinned_does_nothing(ipfs: IPFSDaemon) -> None:
    await ipfs.unpin(OTHER)


async def test_pins_are_listed_by_mode(ipfs: IPFSDaemon) -> None:
    await ipfs.put_blocks([(CID, CONTENT)])
    await ipfs.put_blocks([(OTHER, b"other")])
    await ipfs.pin(CID, max_depth=-1, progress=ignore)
    await ipfs.pin(OTHER, max_depth=0, progress=ignore)

    listed = {
        mode: [cid async for page in ipfs.pin_pages(mode) for cid, _ in page] for mode in PinMode
    }

    assert {PinMode.RECURSIVE: [CID], PinMode.DIRECT: [OTHER]} == listed


async def test_directly_pinned_content_is_pinned_directly(ipfs: IPFSDaemon) -> None:
    await ipfs.put_blocks([(CID, CONTENT)])

    await ipfs.pin(CID, max_depth=0, progress=ignore)

    assert PinMode.DIRECT is await ipfs.pin_mode(CID)


async def test_update_keeps_the_old_pin(ipfs: IPFSDaemon) -> None:
    await ipfs.put_blocks([(CID, CONTENT)])
    await ipfs.put_blocks([(OTHER, b"other")])
    await ipfs.pin(CID, max_depth=-1, progress=ignore)

    await ipfs.pin(OTHER, max_depth=-1, update=CID, progress=ignore)

    assert {CID, OTHER} == {
        cid async for page in ipfs.pin_pages(PinMode.RECURSIVE) for cid, _ in page
    }


async def test_update_of_what_is_not_held_is_an_ordinary_pin(ipfs: IPFSDaemon) -> None:
    await ipfs.put_blocks([(OTHER, b"other")])

    await ipfs.pin(OTHER, max_depth=-1, update=CID, progress=ignore)

    assert PinMode.RECURSIVE is await ipfs.pin_mode(OTHER)


async def test_block_with_another_hash_is_refused(ipfs: IPFSDaemon) -> None:
    with pytest.raises(IPFSError, match="the data of block"):
        await ipfs.put_blocks([(CID, CONTENT), (OTHER, CONTENT)])


async def test_small_blocks_take_one_request() -> None:
    blocks = [(raw_sha256_cid(data), data) for data in (b"a", b"", b"\r\n", b"a")]
    async with stocked_kubo() as (kubo, ipfs):
        await ipfs.put_blocks(blocks)

    assert (["block/put"], {cid for cid, _ in blocks}) == (kubo.commands, set(kubo.blocks))


async def test_identity_has_the_peer_id_and_addresses(ipfs: IPFSDaemon) -> None:
    identity = await ipfs.identity()

    assert identity.addresses[0].endswith(f"/p2p/{identity.id}")


async def test_repository_has_a_size_and_a_maximum(ipfs: IPFSDaemon) -> None:
    stat = await ipfs.repo_stat()

    assert 0 <= stat.size_bytes < stat.max_bytes


async def test_garbage_collector_names_removed_blocks(ipfs: IPFSDaemon) -> None:
    await ipfs.put_blocks([(OTHER, b"other")])

    removed = [block async for block in ipfs.collect_garbage()]

    assert OTHER in [block.cid for block in removed]
    assert {""} == {block.error for block in removed}


async def test_uploaded_files_are_added(ipfs: IPFSDaemon) -> None:
    async def body() -> AsyncIterator[bytes]:
        yield b'--xy\r\nContent-Disposition: form-data; name="file"; filename="a"\r\n'
        yield b"Content-Type: application/octet-stream\r\n\r\n"
        yield CONTENT
        yield b"\r\n--xy--\r\n"

    options = {"cid-version": "1", "raw-leaves": "true", "pin": "false"}
    added = [a async for a in ipfs.add(body(), "multipart/form-data; boundary=xy", options)]

    assert [("a", CID)] == [(answer["Name"], parse_cid(answer["Hash"])) for answer in added]


async def test_pin_without_a_new_block_fails(ipfs: IPFSDaemon) -> None:
    impatient = IPFSDaemon(ipfs._http, replace(ipfs._config, pin_timeout_s=0.1))

    with pytest.raises(IPFSError, match=r"no block arrived for 0\.1 s"):
        await impatient.pin(NOBODY_HAS, max_depth=-1, progress=ignore)


@pytest.mark.go
async def test_path_below_a_root_is_resolved(kubo: Kubo) -> None:
    config = replace(CONFIG, node_multiaddr=kubo.api_multiaddr)
    wrapper = kubo.run(
        "add", "-Q", "--cid-version=1", "--wrap-with-directory", "--stdin-name=a", stdin=CONTENT
    )

    async with IPFSDaemon.open(config) as client:
        assert CID == await client.resolve(f"/ipfs/{wrapper}/a")


# -- faults


async def test_path_of_a_root_needs_no_daemon() -> None:
    async with stocked_kubo() as (fake, client):
        fake.stop()

        assert CID == await client.resolve(f"/ipfs/{cid_text(CID)}")


async def test_error_after_the_first_answer_is_reported(autojump_clock) -> None:
    async with stocked_kubo() as (fake, client):
        fake.is_full = True

        with pytest.raises(IPFSError, match="no space left on device"):
            await client.pin(CID, max_depth=-1, progress=ignore)


async def test_pin_with_progress_outlives_its_timeout(autojump_clock) -> None:
    async with stocked_kubo(pin_timeout_s=2) as (fake, client):
        fake.pin_s = 60
        seen: list[int] = []

        await client.pin(CID, max_depth=-1, progress=seen.append)

        assert CID in fake.pinned
        assert seen == sorted(seen)
        assert seen[-1] > 100


async def test_pin_at_a_silent_daemon_gets_the_whole_pin_timeout(autojump_clock) -> None:
    async with stocked_kubo(pin_timeout_s=600, ipfs_request_timeout_s=5) as (fake, client):
        fake.freeze()

        with pytest.raises(IPFSError):
            await client.pin(CID, max_depth=-1, progress=ignore)

        assert trio.current_time() >= 600


async def test_cancelled_pin_is_cancelled_at_the_daemon(autojump_clock) -> None:
    async with stocked_kubo() as (fake, client):
        fake.missing.add(CID)

        with trio.move_on_after(3):
            await client.pin(CID, max_depth=-1, progress=ignore)
        await trio.testing.wait_all_tasks_blocked()

        assert [("pin/add", [CID])] == [(each, each.request.cids) for each in fake.commands]
        assert [] == fake.pinning


async def test_daemon_is_connected_to_the_origins_of_a_pin(autojump_clock) -> None:
    origin = f"/ip4/10.0.0.9/tcp/4001/p2p/{PEER_IDS[1]}"
    async with stocked_kubo() as (fake, client):
        fake.pin_s = 1

        await client.pin(CID, max_depth=-1, origins=[Multiaddr(origin).to_bytes()], progress=ignore)

        assert [[origin]] == [r.arguments for r in fake.requests("swarm/connect")]


async def test_private_daemon_dials_no_relay_and_no_name(autojump_clock) -> None:
    places = (
        "/ip4/10.0.0.9/tcp/1",
        "/dns4/a/tcp/1",
        f"/ip4/10.0.0.8/tcp/1/p2p/{PEER_IDS[0]}/p2p-circuit",
    )
    addresses = [f"{place}/p2p/{PEER_IDS[1]}" for place in places]
    async with stocked_kubo() as (fake, client):
        client.is_private = True

        await client.connect(addresses)

        assert [addresses[:1]] == [r.arguments for r in fake.requests("swarm/connect")]


async def test_daemon_that_stops_during_a_pin_is_unavailable(autojump_clock) -> None:
    async with stocked_kubo() as (fake, client):
        fake.missing.add(CID)

        with pytest.raises(IPFSUnavailable, match="closed the connection"):
            await client.pin(CID, max_depth=-1, progress=lambda _blocks: fake.stop())


async def test_restarted_daemon_is_asked_on_a_new_connection(autojump_clock) -> None:
    async with stocked_kubo() as (fake, client):
        await client.identity()
        fake.stop()
        fake.start()
        await trio.testing.wait_all_tasks_blocked()

        assert fake.id == (await client.identity()).id


async def test_requests_share_a_connection(autojump_clock) -> None:
    async with stocked_kubo() as (fake, client):
        for _ in range(3):
            await client.identity()

        assert 1 == len(fake.connections)


async def test_daemon_that_is_not_running_is_named() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
    async with IPFSDaemon.open(
        replace(CONFIG, node_multiaddr=f"/ip4/127.0.0.1/tcp/{port}")
    ) as ipfs:
        with pytest.raises(
            IPFSUnavailable,
            match=rf"no IPFS daemon answers at 127.0.0.1 port {port};.*guide/storage.md",
        ):
            await ipfs.identity()


async def test_peer_without_an_ipfs_daemon_names_the_setting() -> None:
    async with IPFSDaemon.open(replace(CONFIG, node_multiaddr="")) as ipfs:
        with pytest.raises(IPFSUnavailable, match="node_multiaddress"):
            await ipfs.unpin(CID)


@asynccontextmanager
async def answering(response: bytes) -> AsyncIterator[IPFSDaemon]:
    """Yield a client of a server that answers each request with ``response`` and closes."""

    async def connect() -> trio.SocketStream:
        ours, theirs = socket_streams()
        nursery.start_soon(answer, ours)
        return theirs

    async def answer(stream: trio.SocketStream) -> None:
        async with stream:
            await stream.receive_some()
            await stream.send_all(response)

    async with trio.open_nursery() as nursery:
        http = HTTPClient(connect, "localhost")
        yield IPFSDaemon(http, CONFIG)
        http.close()


@pytest.mark.parametrize(
    ("body", "problem"),
    [
        (b"[1]", "not a JSON object"),
        (b"{", "not a JSON object"),
        (b"\xff\xfe", "not a JSON object"),
        (b"{}", "unexpected answer to id"),
        (b"", "unexpected answer to id"),
        (b'{"ID": "x", "Addresses": []}', "unexpected answer to id"),
        (b'{"ID": 5, "Addresses": 7}', "unexpected answer to id"),
    ],
)
async def test_malformed_answer_is_an_error(body: bytes, problem: str) -> None:
    response = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)
    async with answering(response) as ipfs:
        with pytest.raises(IPFSError, match=problem):
            await ipfs.identity()


@pytest.mark.parametrize(
    "response",
    [
        b"",
        b"HTTP/1.1 200 OK\r\n",
        b"SSH-2.0-x\r\n",
        b"HTTP/1.1 101 X\r\nUpgrade: x\r\nConnection: upgrade\r\n\r\n",
    ],
)
async def test_server_that_is_no_ipfs_daemon_is_unavailable(response: bytes) -> None:
    async with answering(response) as ipfs:
        with pytest.raises(IPFSError, match="IPFS daemon"):
            await ipfs.identity()


async def test_error_page_is_quoted() -> None:
    response = b"HTTP/1.1 404 Not Found\r\nContent-Length: 14\r\n\r\n404 not found\n"
    async with answering(response) as ipfs:
        with pytest.raises(IPFSError, match="HTTP status 404: 404 not found"):
            await ipfs.identity()


async def test_too_long_answer_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_IPFS_ANSWER_BYTES", 100)
    async with answering(b"HTTP/1.1 200 OK\r\nContent-Length: 500\r\n\r\n" + b"x" * 200) as ipfs:
        with pytest.raises(IPFSError, match="over 100 bytes"):
            await ipfs.identity()


@pytest.mark.parametrize("is_apart", [False, True])
async def test_request_that_ends_after_the_close_leaves_no_socket(*, is_apart: bool) -> None:
    """During shutdown, an RPC handler can still use the closed client."""
    ours, theirs = socket_streams()
    async with ours, theirs:
        http = HTTPClient(partial(returns, theirs), "localhost")
        http.close()
        async with (http.apart if is_apart else http).post("id", {}, timeout_s=10) as exchange:
            await ours.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")
            assert b"{}" == await exchange.read()

        assert -1 == theirs.socket.fileno()


# -- uploads


@pytest.mark.slow
async def test_upload_reads_answers_while_it_sends(autojump_clock) -> None:
    """A daemon that answers each file stops reading until its output is read."""
    line = b'{"Name": "%b"}\n' % (b"x" * 10_000)

    async def serve(stream: trio.SocketStream) -> None:
        received = b""
        await stream.send_all(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
        while not received.endswith(b"0\r\n\r\n"):
            received = received[-10:] + await stream.receive_some(1000)
            await stream.send_all(b"%x\r\n%b\r\n" % (len(line), line))
        await stream.send_all(b"0\r\n\r\n")
        await stream.aclose()

    async def body() -> AsyncIterator[bytes]:
        for _ in range(20):
            yield bytes(50_000)

    ours, theirs = socket_streams()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(serve, ours)
        http = HTTPClient(partial(returns, theirs), "localhost")
        client = IPFSDaemon(http, CONFIG)
        with trio.fail_after(10):
            answers = [answer async for answer in client.add(body(), "multipart/form-data", {})]
        http.close()

    assert len(answers) > 1000


async def test_upload_ends_when_the_daemon_does(autojump_clock) -> None:
    async def body() -> AsyncIterator[bytes]:
        while True:
            yield bytes(1000)

    ours, theirs = socket_streams()
    ours.socket.close()
    client = IPFSDaemon(HTTPClient(partial(returns, theirs), "localhost"), CONFIG)

    async with aclosing(body()) as endless:
        with pytest.raises(IPFSUnavailable):
            _ = [answer async for answer in client.add(endless, "multipart/form-data", {})]


async def returns(stream: trio.SocketStream) -> trio.SocketStream:
    return stream
