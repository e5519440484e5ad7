"""Fuzz targets of ``node``: its files, RPC, metrics, discovery, and HTTP requests."""

import json
import math
import tempfile
from collections.abc import Callable, Iterable
from contextlib import nullcontext, suppress
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import quote, unquote

import trio
from libp2p.kad_dht.pb.kademlia_pb2 import Message as DHTMessage
from libp2p.pubsub.pb.rpc_pb2 import RPC, Message
from multiaddr import Multiaddr
from trio.testing import MockClock

from keys.cluster_secret import ClusterSecret
from keys.errors import InvalidClusterSecret, InvalidIdentity, InvalidPeerID
from keys.identity import Identity
from keys.peer_id import PeerID
from node.config import Folder, ServiceJSON, load_config
from node.config.durations import parse_duration
from node.config.peer_multiaddr import split_peer_address
from node.consensus.services import cluster_methods, consensus_methods
from node.content.members.status_service import SETTLED
from node.content.placement.metric_store import TOPIC, decode_metric, encode_metric
from node.errors import ConfigError
from node.http.errors import APIError
from node.http.pinning_service import build_pinning_service
from node.http.rest.app import build_app
from node.http.server.request import IncomingRequest
from node.ipfs.repo_info import REPO_GC, REPO_SIZE, encode_garbage, encode_repo_stat
from node.peers.discovery import MemberFinder, _Announcements
from node.rpc import wire
from node.rpc.methods import CLUSTER_ID
from node.rpc.peer_description import encode_description
from node.rpc.pin_status import decode_pin_info, encode_pin_info, with_flag
from node.rpc.server import RpcServer
from node.swarm.addresses import Peerstore, SwarmAddresses
from node.swarm.delimited import delimited
from node.swarm.dht import DHT, addresses_in
from node.swarm.floodsub import Floodsub
from node.swarm.mdns import decode_txt, encode_txt
from raft_over_libp2p.errors import FrameTooLarge, MalformedMessage
from raft_over_libp2p.host import limits as swarm_limits
from raft_over_libp2p.host.errors import DialFailed
from tests.simulation.fuzz.target import Target, cuts
from tests.support.cluster_vectors import FIXTURES, VECTORS
from tests.support.node.fake_content import FakeContent
from tests.support.node.fakes import CID_V0, FakeConsensus, api_config, fake_backend
from tests.support.node.memory_streams import MemorySwarm

_SERVICE = FIXTURES / "service"
_PEERS = tuple(Identity(bytes([n]) * 32).peer_id for n in (1, 2))
_MEMORY = Path("/dev/shm")  # noqa: S108 - these files are synced at each write, and are not needed later


@cache
def _temporary() -> tempfile.TemporaryDirectory[str]:
    return tempfile.TemporaryDirectory(
        prefix="raft-fuzz-", dir=_MEMORY if _MEMORY.is_dir() else None
    )


def _folder() -> Folder:
    return Folder(Path(_temporary().name))


def service_json(data: bytes) -> None:
    """Settings do not change when they are written and read again."""
    folder = _folder()
    folder.service_json.touch(mode=0o600)  # files that other users can read are refused
    folder.service_json.write_bytes(data)
    config = load_config(folder, {})
    ServiceJSON.read(folder.service_json).write()
    assert config.values == load_config(folder, {}).values


def environment(data: bytes) -> None:
    """Lines of the form ``NAME=value`` override the settings of a default file."""
    folder = _folder()
    ServiceJSON.default(folder.service_json).write()
    lines = data.decode("utf-8", "surrogateescape").split("\n")
    load_config(folder, dict(line.partition("=")[::2] for line in lines))


def _environments() -> list[bytes]:
    return [
        b"CLUSTER_SECRET=" + b"ab" * 32,
        b"CLUSTER_RAFT_HEARTBEATTIMEOUT=2s",
        b"CLUSTER_RESTAPI_BASICAUTHCREDENTIALS=a:b,c:d",
        b"CLUSTER_LISTENMULTIADDRESS=/ip4/0.0.0.0/tcp/9096",
        b"CLUSTER_REPLICATIONFACTORMIN=2\nCLUSTER_REPLICATIONFACTORMAX=3",
        b"CLUSTER_RAFT_INITPEERSET=12D3KooWMbbPVGsZYh3ChQjue712NHHGNybRRXwnuSpezYjGbCDS",
    ]


def identity_json(data: bytes) -> None:
    identity = Identity.from_json(data.decode("utf-8", "surrogateescape"))
    assert identity == Identity.from_json(identity.to_json())
    assert identity.to_json() == Identity.from_json(identity.to_json()).to_json()


def peerstore(data: bytes) -> None:
    path = _folder().peerstore
    path.write_bytes(data)
    book = Peerstore.read(path)
    book.write(path)
    assert book == Peerstore.read(path)


def duration(data: bytes) -> None:
    seconds = parse_duration(data.decode("utf-8", "surrogateescape"))
    assert math.isfinite(seconds)


def secret(data: bytes) -> None:
    text = data.decode("utf-8", "surrogateescape")
    assert text.lower() == ClusterSecret.from_hex(text).reveal_hex()


def peer_id(data: bytes) -> None:
    found = PeerID.parse(data.decode("utf-8", "surrogateescape"))
    for text in (str(found), found.cid_text()):
        assert found == PeerID.parse(text)


def peer_address(data: bytes) -> None:
    peer, address = split_peer_address(data.decode("utf-8", "surrogateescape"))
    assert (peer, address) == split_peer_address(f"{address}/p2p/{peer}")


def _addresses() -> list[bytes]:
    tail = b"/p2p/12D3KooWMbbPVGsZYh3ChQjue712NHHGNybRRXwnuSpezYjGbCDS"
    heads = (
        b"/ip4/10.0.0.1/tcp/9096",
        b"/ip6/::1/tcp/1",
        b"/dns4/example.com/tcp/443/wss",
        b"/unix/tmp/x",
        b"/ip4/1.2.3.4/udp/4001/quic-v1",
    )
    return [head + tail for head in heads]


# -- gorpc


def rpc_objects(data: bytes) -> None:
    """Objects do not depend on how the stream is cut, and decoders raise only documented errors."""

    def objects(pieces: list[bytes]) -> tuple[list[bytes], bool]:
        reader, found = wire.ObjectReader(max_bytes=4096), []
        try:
            for piece in pieces:
                reader.feed(piece)
                while (one := reader.take()) is not None:
                    found.append(one)
        except MalformedMessage, FrameTooLarge:
            return found, False
        return found, True

    if len(data) > 4096:
        return
    whole = objects([data])
    assert whole == objects(list(cuts(data)))
    for one in whole[0]:
        for decode in (
            wire.decode_service_id,
            wire.decode_response_header,
            wire.decode_bytes,
        ):
            with suppress(MalformedMessage):
                decode(one)


def rpc_header(data: bytes) -> None:
    header = wire.decode_response_header(data)
    encoded = wire.encode_response_header(header)
    again = wire.decode_response_header(encoded)
    assert encoded == wire.encode_response_header(again)


def description(data: bytes) -> None:
    found = CLUSTER_ID.reply.decode(data)
    assert found == CLUSTER_ID.reply.decode(encode_description(found))


def pin_info(data: bytes) -> None:
    found = SETTLED.reply.decode(data).info
    assert SETTLED.reply.decode(with_flag(encode_pin_info(found), b"\xa1v")) == (found, True)
    assert found == decode_pin_info(encode_pin_info(found))


def garbage(data: bytes) -> None:
    found = REPO_GC.reply.decode(data)
    assert found == REPO_GC.reply.decode(encode_garbage(found))


def repo_stat(data: bytes) -> None:
    found = REPO_SIZE.reply.decode(data)
    assert found == REPO_SIZE.reply.decode(encode_repo_stat(found))


def _rpc_bodies(*go_types: str) -> list[bytes]:
    return [
        bytes.fromhex(body["msgpack"])
        for body in VECTORS["rpc_bodies"]
        if not go_types or body["go_type"] in go_types
    ]


class _Scripted:
    """An inbound stream with given data."""

    peer = str(_PEERS[0])

    def __init__(self, pieces: list[bytes]) -> None:
        self._pieces = pieces
        self.written = b""

    async def read(self) -> bytes:
        return self._pieces.pop(0) if self._pieces else b""

    async def write(self, data: bytes, timeout_s: float) -> None:
        self.written += data

    async def close(self) -> None:
        pass

    async def reset(self) -> None:
        pass


class _Agreeing:
    """A component whose methods do nothing."""

    def __getattr__(self, name: str) -> Any:
        async def agree(*_arguments: object, **_options: object) -> None:
            pass

        return agree


def rpc_call(data: bytes) -> None:
    """No message of a peer makes a handler raise an exception, which would end the host."""
    content = FakeContent()
    services = content.services()
    methods = cluster_methods(content.describe_self) | consensus_methods(_Agreeing())  # type: ignore[arg-type]
    server = RpcServer(methods | services.methods(), streams=services.streams())
    trio.run(server.handle, _Scripted(list(cuts(data))), _PEERS[0])


def _calls() -> list[bytes]:
    captured = [bytes.fromhex(v["msgpack"]) for v in VECTORS["pins"][:6]]
    peer = wire.encode_bytes(_PEERS[1].multihash)
    address = wire.encode_bytes(bytes.fromhex("047f000001060fa1"))
    arguments = {
        "LogPin": captured,
        "LogUnpin": captured[:1],
        "AddPeer": [peer],
        "RmPeer": [peer],
        "LogAddPeer": [address],
        "LogRmPeer": [peer],
    }
    calls = [
        wire.encode_service_id(wire.ServiceID("Consensus", method)) + argument
        for method, each in arguments.items()
        for argument in each
    ] + [wire.encode_service_id(wire.ServiceID("Cluster", "ID")) + b"\x80"]
    return calls + [bytes.fromhex(samples[0][0][1]) for samples in _streams().values()]


def _streams() -> dict[str, Any]:
    """Return samples of Go peers' calls about content, by method."""
    streams = json.loads((FIXTURES.parents[1] / "rpc-streams.json").read_bytes())
    return {method: stream["samples"] for method, stream in streams.items()}


def _statuses() -> list[bytes]:
    answer = bytes.fromhex(_streams()["PinTracker.Status"][0][1][1])
    return [answer[answer.index(b"\xa1c") - 1 :], *_rpc_bodies("api.PinInfo")]


# -- metrics


def metric(data: bytes) -> None:
    """A metric does not change when it is encoded and decoded again."""
    publisher, now = PeerID(_go_messages()[0].from_id), _SOON_AFTER_RECORDING
    found = decode_metric(data, publisher, now=now)
    assert found == decode_metric(encode_metric(found), publisher, now=now)


def pubsub(data: bytes) -> None:
    """Messages do not depend on how the stream is cut, and the handler raises no exception."""

    async def received(pieces: list[bytes]) -> list[tuple[PeerID, bytes]]:
        members = [_PEERS[0], *(PeerID(message.from_id) for message in _go_messages())]
        found = []
        host = MemorySwarm(None).host(_PEERS[1])  # type: ignore[arg-type]
        floodsub = Floodsub(host, Identity(bytes([2]) * 32), TOPIC, lambda: members)  # type: ignore[arg-type]
        floodsub._update_members()
        async with trio.open_nursery() as nursery:

            async def collect() -> None:
                async for message in floodsub.messages:
                    found.append(message)

            nursery.start_soon(collect)
            await floodsub._serve(_Scripted(pieces), _PEERS[0])  # type: ignore[arg-type]
            nursery.cancel_scope.cancel()
        return found

    whole, cut = (
        trio.run(received, pieces, clock=MockClock(autojump_threshold=0))
        for pieces in ([data] if data else [], list(cuts(data)))
    )
    assert whole == cut


# -- discovery


class _AnyAddress:
    """A swarm that has an address for every peer."""

    peer_id = _PEERS[0]

    def addresses(self, _peer: PeerID) -> tuple[Multiaddr, ...]:
        return (Multiaddr("/ip4/10.0.0.1/tcp/9096"),)

    def circuit_addresses(self, _peer: PeerID) -> tuple[Multiaddr, ...]:
        return (Multiaddr(f"/ip4/10.0.0.1/tcp/9096/p2p/{self.peer_id}/p2p-circuit"),)


def dht(data: bytes) -> None:
    """Answers do not depend on how the requests are cut, and the handler raises no exception."""

    async def answers(pieces: list[bytes]) -> bytes:
        host = MemorySwarm(None).host(_PEERS[0])  # type: ignore[arg-type]
        stream = _Scripted(pieces)
        served = DHT(_AnyAddress(), host, lambda: _PEERS)  # type: ignore[arg-type]
        await served._serve(stream, _PEERS[1])  # type: ignore[arg-type]
        return stream.written

    whole, cut = (
        trio.run(answers, pieces, clock=MockClock(autojump_threshold=0))
        for pieces in ([data] if data else [], list(cuts(data)))
    )
    assert whole == cut


def _dht_questions() -> list[bytes]:
    ping = DHTMessage(type=DHTMessage.PING, clusterLevelRaw=1)
    questions = [DHTMessage(type=DHTMessage.FIND_NODE, key=peer.multihash) for peer in _PEERS]
    whole = [delimited(question.SerializeToString()) for question in (*questions, ping)]
    return [b"".join(whole), *whole]


class _Unreachable:
    """A swarm that can reach no peer."""

    peer_id = _PEERS[1]

    async def check_address(self, *_arguments: object, **_options: object) -> None:
        raise DialFailed("connection refused")


def _search_at(addresses: list[str]) -> None:
    """Search for a peer at unverified ``addresses``. The search must not raise an exception."""
    assert len(addresses) <= swarm_limits.MAX_ADDRESSES_PER_PEER
    book = SwarmAddresses(_Unreachable(), Peerstore({}), Path("unused"))  # type: ignore[arg-type]
    clock = MockClock(autojump_threshold=0)
    assert None is trio.run(book.first_reachable, _PEERS[0], addresses, clock=clock)


def dht_answer(data: bytes) -> None:
    _search_at(addresses_in(data, _PEERS[0]))


def _dht_answers() -> list[bytes]:
    answer = DHTMessage(type=DHTMessage.FIND_NODE)
    for peer in _PEERS:
        answer.closerPeers.add(
            id=peer.multihash, addrs=[b"", *(Multiaddr(a).to_bytes() for a in _LINES)]
        )
    return [answer.SerializeToString()]


def mdns(data: bytes) -> None:
    """Announcements in the local network never make the search for members fail."""
    found = decode_txt(data)
    assert len(found) <= swarm_limits.MAX_ADDRESSES_PER_PEER
    finder = MemberFinder(None, None, None)  # type: ignore[arg-type]
    announced = finder._announced[_PEERS[0]] = _Announcements()
    finder.announced(found)
    _search_at(list(announced.addresses))


_LINES = [line.decode() for line in _addresses()]

_SOON_AFTER_RECORDING = 1_795_391_800 * 10**9


@cache
def _go_messages() -> list[Message]:
    frames = json.loads((FIXTURES / "pubsub-frames.json").read_bytes())
    rpcs = [RPC.FromString(bytes.fromhex(frame["frame"])) for frame in frames]
    return [message for rpc in rpcs for message in rpc.publish]


def _metrics() -> list[bytes]:
    messages = _go_messages()
    return [message.data for message in messages if message.from_id == messages[0].from_id]


def _pubsub_streams() -> list[bytes]:
    frames = json.loads((FIXTURES / "pubsub-frames.json").read_bytes())
    whole = [delimited(bytes.fromhex(frame["frame"])) for frame in frames]
    return [b"".join(whole[:4]), *whole[:4]]


# -- HTTP


@cache
def _app() -> Any:
    async def check(*_arguments: object, **_options: object) -> None:
        """Accept each upload."""

    consensus = FakeConsensus()
    config = api_config(_folder().path, basic_auth=None)
    room = SimpleNamespace(check=check, make_room=check, uploading=nullcontext)
    return build_app(fake_backend(consensus, config, upload_room=room))


@cache
def _pinning_service() -> Any:
    config = api_config(_folder().path)
    return build_pinning_service(fake_backend(FakeConsensus(), config), config)


def http_requests(data: bytes) -> None:
    """Requests do not depend on how the stream is cut, and their headers contain no line breaks."""
    whole = _requests([data])
    assert whole == _requests(cuts(data))
    assert whole == _requests([bytes([byte]) for byte in data])
    for scope, _ in whole[0]:
        assert scope["path"][:1] in {"/", "*"}
        assert not any({*b"\r\n"} & {*name, *value} for name, value in scope["headers"])


def _requests(pieces: Iterable[bytes]) -> tuple[list[tuple[dict[str, Any], bytes]], int]:
    """Return the requests of a connection, and the status code of the error after them, or 0."""
    ahead, found = bytearray(), []
    request, has_head, body = None, False, b""
    try:
        for piece in pieces:
            ahead += piece
            while ahead:
                request = request or IncomingRequest(max_head_bytes=1024, max_body_bytes=256)
                has_head = has_head or request.read_head(ahead)
                if not has_head:
                    break
                assert request._parts.has_head
                body += request.read_body(ahead)
                if not request.is_complete:
                    break
                found.append((request.scope, body))
                if not request.keeps_alive:
                    return found, 0
                request, has_head, body = None, False, b""
    except APIError as error:
        return found, error.status
    return found, 0


def _http_streams() -> list[bytes]:
    host = b"Host: a\r\n"
    post = b"POST /a?b=c HTTP/1.1\r\n" + host
    get = b"GET / HTTP/1.1\r\n" + host + b"\r\n"
    return [
        get + get,
        post + b"Content-Length: 3\r\n\r\nabc" + get,
        post + b"Transfer-Encoding: chunked\r\n\r\n3;x=1\r\na\nc\r\n0\r\nX: y\r\n\r\n" + get,
        post
        + b"Transfer-Encoding: chunked\r\n\r\n40;x\r\n"
        + b"\n" * 64
        + b"\r\na0\r\n"
        + b"a" * 160,
        post + b"Connection: Upgrade\r\nUpgrade: h2c\r\nContent-Length: 1\r\n\r\na" + get,
        post + b"Connection: close\r\nExpect: 100-continue\r\nContent-Length: 9\r\n\r\n",
        b"GET http://b/c HTTP/1.0\r\n\r\n",
    ]


def http(data: bytes) -> None:
    _answer(_app(), data)


def pinning_service(data: bytes) -> None:
    _answer(_pinning_service(), data)


def _answer(app: Any, data: bytes) -> None:
    """Pass a request to ``app`` as a server would, and check that the status is not 500.

    The only exception is an error that IPFS Cluster has, too: a pin needs more peers than there
    are.
    """
    head, _, body = data.partition(b"\r\n\r\n")
    line, *headers = head.split(b"\r\n")
    method, _, target = line.partition(b" ")
    path, _, query = target.partition(b"?")
    answers: list[dict[str, Any]] = []
    pieces = list(cuts(body)) or [b""]

    async def receive() -> dict[str, Any]:
        if not pieces:
            return {"type": "http.disconnect"}
        piece = pieces.pop(0)
        return {"type": "http.request", "body": piece, "more_body": bool(pieces)}

    async def send(message: dict[str, Any]) -> None:
        answers.append(message)

    scope = {
        "type": "http",
        "http_version": "1.1",
        "method": method.decode("ascii", "replace").upper(),
        "scheme": "http",
        "path": unquote(path.decode("ascii", "replace")),
        "raw_path": quote(path, bytes(range(128))).encode(),  # The server accepts only ASCII.
        "query_string": query,
        "root_path": "",
        "headers": [
            (name.strip().lower(), value.strip())
            for name, _, value in (header.partition(b":") for header in headers)
        ],
        "client": ("127.0.0.1", 1),
        "server": ("127.0.0.1", 2),
        "state": {},
        "extensions": {},
    }
    trio.run(app, scope, receive, send)
    status = answers[0]["status"]
    content = b"".join(message.get("body", b"") for message in answers[1:])
    assert status != 500 or b"not enough" in content, (status, content)


def _http_requests() -> list[bytes]:
    pin = f"POST /pins/{CID_V0}".encode()
    peer = str(_PEERS[0]).encode()
    return [
        pin + b"?name=a&replication-min=1&replication-max=2&meta-a=b&mode=direct",
        pin + b"?expire-in=1h&shard-size=5&user-allocations=" + peer,
        pin + b"?expire-at=2099-01-31T00:00:00Z&origins=/ip4/1.2.3.4/tcp/1/p2p/" + peer,
        pin + b"?pin-update=" + CID_V0.encode() + b"&timeout=5s",
        b"DELETE /pins/" + CID_V0.encode(),
        b"GET /allocations?filter=pin,meta-pin&consistency=linearizable",
        b"GET /allocations/" + CID_V0.encode() + b"?consistency=local",
        b"GET /peers\r\nContent-Length: 0",
        b"GET /raft/status?digest=true",
        b"POST /raft/leader/transfer?to=" + peer,
        b"DELETE /peers/" + peer,
        b'POST /peers\r\nContent-Type: application/json\r\n\r\n{"peer_id": "' + peer + b'"}',
        b'POST /peers\r\n\r\n{"peer_multiaddress": "/ip4/1.2.3.4/tcp/1/p2p/' + peer + b'"}',
        b"GET /id\r\nAuthorization: Basic YTpi\r\nOrigin: http://x",
        b"GET /health",
        b"GET /pins?filter=pinned,error&local=true",
        b"GET /pins?cids=" + CID_V0.encode(),
        b"POST " + pin[5:] + b"/recover?local=true",
        b"POST /pins/ipns/example.org/a",
        b'POST /pins?name=a\r\n\r\n{"cid": "' + CID_V0.encode() + b'", "metadata": {"a": "b"}}\n{}',
        b'DELETE /pins\r\n\r\n{"cid": "' + CID_V0.encode() + b'"}',
        b"POST /add?layout=trickle&cid-version=1&local=true\r\nContent-Type: a/b\r\n\r\nbody",
        b"GET /monitor/metrics/ping",
    ]


def _pinning_service_requests() -> list[bytes]:
    cid = CID_V0.encode()
    return [
        b'POST /pins\r\n\r\n{"cid": "' + cid + b'", "name": "a", "meta": {"b": "c"}}',
        b"POST /pins/" + cid + b'\r\n\r\n{"cid": "' + cid + b'"}',
        b"GET /pins?cid=" + cid + b"&status=pinned,failed&match=iexact&name=a",
        b'GET /pins?limit=5&before=2026-12-17T07:52:49Z&after=2026-01-01T00:00:00Z&meta={"a":"b"}',
        b"DELETE /pins/" + cid + b"\r\nAuthorization: Bearer a.b.c",
    ]


def _file(name: str) -> Callable[[], list[bytes]]:
    return lambda: [(_SERVICE / name).read_bytes()]


def _services() -> list[bytes]:
    found = json.loads((_SERVICE / "service.json").read_bytes())
    smaller = {"cluster": found["cluster"], "consensus": {"raft": found["consensus"]["raft"]}}
    folded = b'{"API": {"restapi": {"Id": ""}}, "api": {}, "cluster": {"peername": "a", "peername": null}}'
    return [json.dumps(found).encode(), json.dumps(smaller).encode("utf-16"), folded, b"{}"]


_PEER_TEXTS = [
    str(_PEERS[0]).encode(),
    _PEERS[0].cid_text().encode(),
    b"QmYyQSo1c1Ym7orWxLYvCrM2EmxFTANf8wXmmE7DWjhx5N",
    b"k51qzi5uqu5dkwkqm42v9j9kqcam2jiuvloi16g72i4i4amoo2m8u3ol3mqu6s",
]

TARGETS = (
    Target("config-service", service_json, _services, (ConfigError,)),
    Target("config-environment", environment, _environments, (ConfigError,)),
    Target("config-identity", identity_json, _file("identity.json"), (InvalidIdentity,)),
    Target("config-peerstore", peerstore, _file("peerstore"), (ConfigError,)),
    Target("config-secret", secret, lambda: [b"ab" * 32, b"AB" * 32], (InvalidClusterSecret,)),
    Target(
        "config-duration",
        duration,
        lambda: [b"1h30m", b"500ms", b"-2.5s", b"1us", b"9h", b"0"],
        (ValueError,),
    ),
    Target("peer-id", peer_id, lambda: _PEER_TEXTS, (InvalidPeerID,)),
    Target("peer-address", peer_address, _addresses, (ValueError,)),
    Target("rpc-objects", rpc_objects, _calls, ()),
    Target(
        "rpc-header",
        rpc_header,
        lambda: _rpc_bodies("rpc.Response"),
        (MalformedMessage,),
    ),
    Target(
        "rpc-description",
        description,
        lambda: _rpc_bodies("api.ID"),
        (MalformedMessage,),
    ),
    Target("rpc-pin-info", pin_info, _statuses, (MalformedMessage,)),
    Target("rpc-garbage", garbage, lambda: _rpc_bodies("api.RepoGC"), (MalformedMessage,)),
    Target(
        "rpc-repo-stat", repo_stat, lambda: _rpc_bodies("api.IPFSRepoStat"), (MalformedMessage,)
    ),
    Target("rpc-call", rpc_call, _calls, ()),
    Target("metric", metric, _metrics, (ValueError,)),
    Target("pubsub", pubsub, _pubsub_streams, ()),
    Target("dht", dht, _dht_questions, ()),
    Target("dht-answer", dht_answer, _dht_answers, (ValueError,)),
    Target("mdns", mdns, lambda: [encode_txt(_LINES), encode_txt(_LINES[:1])], ()),
    Target("http", http, _http_requests, ()),
    Target("http-pinning-service", pinning_service, _pinning_service_requests, ()),
    Target("http-requests", http_requests, _http_streams, ()),
)
