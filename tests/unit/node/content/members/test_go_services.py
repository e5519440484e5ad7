"""Calls about content, as Go peers send them: captured streams are answered as they were."""

import json
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from types import SimpleNamespace

import msgpack
import pytest
import trio

from keys.identity import Identity
from keys.peer_id import PeerID
from node.content.upkeep.garbage_collection import GarbageCollection, _Risks, removed_blocks
from node.errors import IPFSError
from node.ipfs.blocks import RemovedBlock
from node.ipfs.repo_info import REPO_GC, REPO_GC_UNLESS, REPO_SIZE
from node.rpc.client import RpcClient
from node.rpc.errors import CallOutcomeUnknown, RemoteError
from node.rpc.methods import CLUSTER_ID, PIN_TRACKER_STATUS, PIN_TRACKER_STATUS_ALL, REPO_GC_LOCAL
from node.rpc.peer_description import PeerDescription
from node.rpc.pin_status import decode_pin_info
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID, ObjectReader, encode_bytes, encode_object
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.cid import raw_sha256_cid
from tests.support.node.fake_content import FakeContent
from tests.support.node.memory_streams import MemoryStream, MemorySwarm, pair
from tests.support.paths import VECTORS

CALLER, SERVER = (Identity(bytes([n]) * 32).peer_id for n in (1, 2))
CID = raw_sha256_cid(b"content")


def _captures() -> list[tuple[str, bytes, bool, bytes]]:
    """Return the method, request, whether the caller half-closed its stream, and the answer."""
    found = []
    for capture in json.loads((VECTORS / "fixtures/ipfs-cluster/rpc-captures.json").read_text()):
        is_closed = {"closewrite", "read (EOF)"} & set(capture["events"])
        sent, received = (bytes.fromhex(capture[side] or "") for side in ("request", "response"))
        found.append((capture["method"], sent, bool(is_closed), received))
    for method, captured in json.loads((VECTORS / "rpc-streams.json").read_text()).items():
        for events in captured["samples"]:
            data = {"in": b"", "out": b""}
            for direction, event in events:
                data[direction] += b"" if event == "end" else bytes.fromhex(event)
            found.append((method, data["in"], ["in", "end"] in events, data["out"]))
    return list(dict.fromkeys(found))


def _objects(data: bytes) -> list[bytes]:
    reader = ObjectReader(len(data) + 1)
    reader.feed(data)
    return list(iter(reader.take, None))


def _content_of(method: str, replies: list[bytes]) -> FakeContent:
    """Return content about which ``method`` replies as it did."""
    match method:
        case "IPFSConnector.SwarmPeers":
            [peers] = (msgpack.unpackb(reply, raw=True) for reply in replies)
            return FakeContent(ipfs_peers=list(map(PeerID, peers)))
        case "IPFSConnector.RepoStat":
            return FakeContent(stat=REPO_SIZE.reply.decode(replies[0]))
        case "Cluster.RepoGCLocal":
            garbage = REPO_GC.reply.decode(replies[0])
            own = PeerDescription(id=str(garbage.peer), peername=garbage.peername)
            return FakeContent(descriptions=[own], removed=garbage.removed)
        case "Cluster.IDStream" | "Cluster.Peers":
            return FakeContent(descriptions=list(map(CLUSTER_ID.reply.decode, replies)))
        case _:
            return FakeContent(statuses=list(map(decode_pin_info, replies)))


class _CollectionWithoutPins(GarbageCollection):
    async def _prepare(self, **_: bool) -> _Risks:
        return _Risks()


def _streams(content: FakeContent) -> dict[str, object]:
    consensus = SimpleNamespace(peer_id=PeerID.parse(content.descriptions[0].id))
    trackers = SimpleNamespace(own_tracker=SimpleNamespace(pinning=()))
    collection = _CollectionWithoutPins(
        consensus, content, None, content, content.account, None, trackers
    )
    return content.services().streams() | collection.streams()


def _server(content: FakeContent) -> RpcServer:
    return RpcServer(content.services().methods(), streams=_streams(content))


SERVED = {*FakeContent().services().methods(), *_streams(FakeContent())}
CAPTURES = [
    pytest.param(*capture, id=f"{number}-{capture[0]}")
    for number, capture in enumerate(_captures())
    if capture[0] in SERVED
]


async def replay(server: RpcServer, request: bytes, *, is_closed: bool) -> bytes:
    near, far = pair()
    await near.write(request, 1)
    if is_closed:
        await near.close()
    with trio.fail_after(5):
        await server.handle(far, CALLER)
    return await _read_all(near)


async def _read_all(stream: MemoryStream) -> bytes:
    data = b""
    while piece := await stream.read():
        data += piece
    return data


def _meaning(data: bytes) -> list[dict[bytes, object]]:
    """Return the objects in an answer without the empty errors that Go adds to some replies."""
    found = (msgpack.unpackb(one, raw=True) for one in _objects(data))
    return [{key: value for key, value in one.items() if value != b""} for one in found]


@pytest.mark.parametrize(("method", "request_", "is_closed", "answer"), CAPTURES)
async def test_captured_call_of_go_peer_is_answered_as_it_was(
    method: str, request_: bytes, is_closed: bool, answer: bytes
) -> None:
    content = _content_of(method, _objects(answer)[1::2])
    given = await replay(_server(content), request_, is_closed=is_closed)

    if method == "PinTracker.StatusAll":
        assert _meaning(answer) == _meaning(given)
    else:
        assert answer == given


async def test_blocks_that_a_go_peer_adds_are_stored_with_their_cids() -> None:
    [request] = [sent for method, sent, *_ in _captures() if method == "IPFSConnector.BlockStream"]
    content = FakeContent()
    await replay(_server(content), request, is_closed=True)

    _, *arguments = (msgpack.unpackb(one, raw=True) for one in _objects(request))
    assert [(argument[b"c"], argument[b"d"]) for argument in arguments] == content.blocks
    assert 4 == len(content.blocks)
    [upload] = content.gate.awaited_pins.uploads()
    assert [content.blocks[place][0] for place in (0, 2, 3)] == upload.possible_roots


@dataclass
class Failing(FakeContent):
    """A tracker and an IPFS daemon in trouble."""

    ended: trio.Event = field(default_factory=trio.Event)

    async def status(self, cid: bytes) -> PinInfo:
        await trio.sleep_forever()
        raise AssertionError("unreachable")

    async def status_all(self, wanted: TrackerStatus | None = None) -> AsyncIterator[PinInfo]:
        self.wanted.append(wanted)
        raise IPFSError("could not get pinset from IPFS: connection refused")
        yield

    async def collect_garbage(self) -> AsyncIterator[RemovedBlock]:
        try:
            yield RemovedBlock(cid=CID)
            await trio.sleep_forever()
        finally:
            self.ended.set()


@pytest.fixture
def failing() -> Failing:
    return Failing()


@pytest.fixture
async def client(nursery: trio.Nursery, failing: Failing) -> RpcClient:
    swarm = MemorySwarm(nursery)
    swarm.host(SERVER).serve(PROTOCOL_ID, _server(failing).handle)
    return RpcClient(swarm.host(CALLER))


@pytest.mark.parametrize(
    ("argument", "wanted"),
    [(b"\x00", None), (b"\x10", TrackerStatus.PINNED), (b"\x06", TrackerStatus(6))],
)
async def test_status_of_all_pins_fails_with_the_reason_of_the_ipfs_daemon(
    client: RpcClient, failing: Failing, argument: bytes, wanted: TrackerStatus | None
) -> None:
    with pytest.raises(RemoteError, match=r"^could not get pinset from IPFS: connection refused$"):
        async with client.stream(
            SERVER, PIN_TRACKER_STATUS_ALL, [argument], timeout_s=5
        ) as replies:
            await anext(replies)

    assert [wanted] == failing.wanted


async def test_status_fails_in_time_if_the_ipfs_daemon_is_stuck(
    client: RpcClient, autojump_clock
) -> None:
    with pytest.raises(RemoteError, match=r"^the IPFS daemon did not answer within 10 s$"):
        await client.call(SERVER, PIN_TRACKER_STATUS, encode_bytes(CID), timeout_s=15)


async def test_status_of_what_is_no_cid_is_refused(client: RpcClient) -> None:
    with pytest.raises(RemoteError, match="not a CID"):
        await client.call(SERVER, PIN_TRACKER_STATUS, encode_bytes(b"abc"), timeout_s=5)


async def test_garbage_collection_ends_when_its_caller_leaves(
    client: RpcClient, failing: Failing, autojump_clock
) -> None:
    with pytest.raises(CallOutcomeUnknown):
        await client.call(SERVER, REPO_GC_LOCAL, b"\x80", timeout_s=30)

    with trio.fail_after(5):
        await failing.ended.wait()


async def test_list_of_removed_blocks_says_how_many_are_missing(monkeypatch) -> None:
    class Daemon:
        async def collect_garbage(self) -> AsyncIterator[RemovedBlock]:
            for _ in range(5):
                yield RemovedBlock(cid=CID)

    monkeypatch.setattr("node.content.upkeep.garbage_collection.MAX_LISTED_GARBAGE", 3)
    *listed, last = await removed_blocks(Daemon())  # type: ignore[arg-type]

    assert [RemovedBlock(cid=CID)] * 3 == listed
    assert RemovedBlock(cid=b"", error="2 more blocks are not listed") == last


@pytest.mark.parametrize("argument", [None, {}, [7], [b"abc"]])
async def test_malformed_condition_of_a_garbage_collection_is_refused(
    client: RpcClient, failing: Failing, argument: object
) -> None:
    with pytest.raises(RemoteError, match="list of CIDs"):
        await client.call(SERVER, REPO_GC_UNLESS, encode_object(argument), timeout_s=5)

    assert not failing.ended.is_set()


async def test_aborted_garbage_collection_names_the_block() -> None:
    class Daemon:
        async def collect_garbage(self) -> AsyncIterator[RemovedBlock]:
            yield RemovedBlock(error="could not retrieve links for QmA")
            raise IPFSError("encountered errors during gc run")

    with pytest.raises(IPFSError, match="gc run: could not retrieve links for QmA"):
        await removed_blocks(Daemon())  # type: ignore[arg-type]
