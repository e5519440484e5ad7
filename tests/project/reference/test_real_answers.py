"""Two real daemons answer every route as the OpenAPI files say. Only their IPFS daemons are fakes."""

import http.client
import json
import signal
import sys
import time
from collections.abc import AsyncGenerator
from contextlib import closing
from pathlib import Path
from typing import Final

import httpx
import pytest
import trio

from keys.identity import Identity
from node.api.events import EventsMissed, event_to_json
from node.content.replication.progress import Progress
from node.content.status.pinset_check import Difference
from node.errors import IPFSError
from node.http.rest import check, health, moves
from node.ipfs.blocks import RemovedBlock
from node.ipfs.repo_info import Refusal
from pinstate.cid import cid_text, parse_cid, raw_sha256_cid
from pinstate.pin import Pin, PinType
from raft_over_libp2p.errors import NoLeader
from tests.project.reference.caller import Caller
from tests.project.reference.conformance import PINNING, REST, TYPED_BODIES, Conformance, named
from tests.support.kubo import stocked
from tests.support.kubo.model import Answers, Request
from tests.support.kubo.server import on_loopback
from tests.support.kubo.stocked import PEER_IDS, StockedKubo
from tests.support.processes.daemons import PATIENCE_S, Daemon, made_peers

pytestmark = pytest.mark.timeout(120)

A, B, C, D, LOST, BROKEN = (cid_text(stocked.cid(bytes([n]))) for n in range(6))
STRANGER: Final = Identity(bytes(32)).peer_id
ORIGIN: Final = f"/ip4/127.0.0.1/tcp/1/p2p/{PEER_IDS[1]}"
WATCH: Final = "GET /raft/watch"
USER: Final = ("ann", "secret")

ONLY_IN_ANSWERS: Final = {"max_depth", "reference", "timestamp", "pin_update"}


def _kubo(number: int) -> StockedKubo:
    """Return a daemon that reports the progress of an upload, and refuses the file ``refused``."""

    async def add(request: Request) -> Answers:
        if request.flag("progress"):
            yield {"Name": "file", "Bytes": 1}
        if b'filename="refused"' in request.body:
            raise IPFSError("no space left on device")
        async for answer in kubo.answer("add", request):
            yield answer

    async def resolve(request: Request) -> Answers:
        if request.arguments != ["/ipns/site"]:
            raise IPFSError("could not resolve name")
        yield {"Path": f"/ipfs/{B}"}

    kubo = StockedKubo(number)
    kubo.script("add", add)
    kubo.script("resolve", resolve)
    kubo.missing, kubo.unpinnable = {parse_cid(LOST)}, {parse_cid(BROKEN)}
    kubo.peers = [StockedKubo(1)]
    kubo.add_blocks({raw_sha256_cid(b"garbage"): b"garbage"})
    return kubo


async def test_every_route_answers_as_the_openapi_files_say(tmp_path: Path) -> None:
    async with trio.open_nursery() as nursery:
        addresses = [await on_loopback(_kubo(number), nursery) for number in range(2)]
        await trio.to_thread.run_sync(_call_every_route, tmp_path, tuple(addresses))
        nursery.cancel_scope.cancel()


def _call_every_route(folder: Path, ipfs: tuple[str, ...]) -> None:
    query_log = folder / "queries"
    with made_peers(folder, 2, founders=1, ipfs=ipfs) as (first, second):
        _start(first, second, query_log)
        with (
            httpx.Client(base_url=first.url, auth=USER, timeout=30) as rest_http,
            httpx.Client(
                base_url=f"http://127.0.0.1:{first.pinning_port}", auth=USER, timeout=30
            ) as pinning_http,
        ):
            rest = Caller(REST, rest_http, query_log)
            pinning = Caller(PINNING, pinning_http, query_log)
            _alone(rest, first)
            _add_member(rest, second)
            with rest.stream(WATCH) as watch:
                _pins(rest, first)
                _read_events(rest, watch)
            _lists_of_pins(rest)
            _uploads(rest)
            _statuses(rest)
            _pinning_service(pinning)
            _leftovers(rest)
            _monitoring(rest)
            _access(rest, pinning)
            _moves(rest, first)
            _without_quorum(rest, second)
    trio.run(_rare_answers, rest.conformance)
    for caller in (rest, pinning):
        caller.check_coverage()
        unseen = caller.conformance.unseen_fields()
        # test_openapi.py compares the types of these objects with the code.
        assert [] == sorted(name for name in unseen if name.partition(".")[0] not in TYPED_BODIES)


def _start(first: Daemon, second: Daemon, query_log: Path) -> None:
    first.program = (sys.executable, str(Path(__file__).with_name("recording_daemon.py")))
    first.environment = {
        "QUERY_LOG": str(query_log),
        "CLUSTER_RESTAPI_BASICAUTHCREDENTIALS": ":".join(USER),
        "CLUSTER_PINSVCAPI_BASICAUTHCREDENTIALS": ":".join(USER),
        "CLUSTER_IPFSHTTP_UNPINDISABLE": "true",  # Removed pins become leftovers.
        "CLUSTER_PUBSUBMON_CHECKINTERVAL": "200ms",
    }
    for daemon in (first, second):
        daemon.environment["CLUSTER_MONITORPINGINTERVAL"] = "1s"
        for timeout in ("HEARTBEAT", "ELECTION", "LEADERLEASE"):  # for a loaded machine
            daemon.environment[f"CLUSTER_RAFT_{timeout}TIMEOUT"] = "2s"
        daemon.start()
    first.wait_until(bool)  # Without the password, the answer is an error.
    second.wait_until(bool)


def _alone(rest: Caller, first: Daemon) -> None:
    rest.until(lambda body: body["ready"], "GET /health/ready")
    for route in ("GET /allocations", "GET /pins", "POST /pins/recover", "GET /raft/check"):
        rest(route, status=204)
    rest("DELETE /peers/{peer}", first.peer_id, status=409)


def _add_member(rest: Caller, second: Daemon) -> None:
    impostor = second.multiaddr.replace(second.peer_id, str(STRANGER))
    rest("POST /peers", content=b"{}", status=400)
    rest("POST /peers", json={"peer_multiaddress": impostor}, status=502)
    rest("POST /peers", json={"peer_multiaddress": second.multiaddr})
    rest("DELETE /peers/{peer}", second.peer_id, status=204)
    rest("POST /peers", json={"peer_id": str(STRANGER)}, status=502)
    rest("POST /peers", json={"peer_multiaddress": second.multiaddr})
    rest.until(lambda metrics: len(metrics) == 2, "GET /monitor/metrics/{name}", "freespace")
    assert 2 == len(rest("GET /peers"))
    rest("GET /id")
    rest("GET /version")


def _pins(rest: Caller, first: Daemon) -> None:
    options = {
        "name": "a",
        "replication": 1,
        "user-allocations": first.peer_id,
        "expire-in": "1h",
        "meta-owner": "ann",
        "origins": ORIGIN,
    }
    assert {"owner": "ann"} == rest("POST /pins/{cid}", A, params=options)["metadata"]
    assert B == rest("POST /pins/{cid}", "ipns/site", params={"pin-update": A})["cid"]
    rest("POST /pins/{cid}", "no-cid", status=400)
    rest("POST /pins/{cid}", C, params={"pin-update": D}, status=404)
    rest("POST /pins/{cid}", A, params={"name": "a", "mode": "direct"}, status=409)
    rest("POST /pins/{cid}", C, params={"replication": 3}, status=500)
    rest("POST /pins/{cid}", "ipns/unknown", status=502)
    linearizable = {"consistency": "linearizable"}
    assert 2 == len(rest("GET /allocations", params=linearizable))
    rest("GET /allocations", params={"filter": "unknown"}, status=400)
    rest("GET /allocations/{cid}", A, params=linearizable)
    rest("GET /allocations/{cid}", C, status=404)
    conditions = {"holder": first.peer_id, "meta-owner": "ann", "since": "2020-01-01", "limit": 1}
    cursor = rest("GET /raft/search", params=linearizable | conditions)["cursor"]
    assert rest("GET /raft/search", params=conditions | {"cursor": cursor})["cursor"] is None
    rest("GET /raft/search", params={"cursor": "a" * 32}, status=421)
    rest("GET /raft/search", params={"since": "soon"}, status=400)
    rest("DELETE /pins/{cid}", B)
    rest("DELETE /pins/{cid}", B, status=404)
    rest("GET /raft/snapshot")
    rest("GET /raft/snapshot", params={"consistency": "any"}, status=400)


def _read_events(rest: Caller, watch: httpx.Response) -> None:
    wanted = {"leader_changed", "members_changed", "pin_added", "pin_removed", "status_changed"}
    body, deadline = b"", time.monotonic() + PATIENCE_S
    with closing(watch.iter_bytes()) as pieces:
        while wanted - {each["event"] for each in rest.conformance.check(WATCH, watch, body)}:
            assert time.monotonic() < deadline, body
            body += next(pieces)


def _lists_of_pins(rest: Caller) -> None:
    stored = rest("GET /allocations/{cid}", A)
    line = {name: stored[name] for name in stored.keys() - ONLY_IN_ANSWERS}
    lines = [
        line | {"name": "b", "expected": stored},
        {"cid": C, "user_allocations": stored["allocations"]},
        {"cid": "no-cid"},
        line | {"expected": None, "is_exact": True},
    ]
    results = rest("POST /pins", lines=lines, params={"meta-list": "1"})
    assert ["done", "done", "not-done", "not-done"] == [result["outcome"] for result in results]
    assert {"list": "1"} == rest("DELETE /pins/{cid}", C)["metadata"]
    rest("POST /pins", status=204)
    rest("POST /pins", params={"mode": "any"}, status=400)
    rest("DELETE /pins", lines=[{"cid": C}])
    listed = rest("POST /pins/{cid}", C)
    results = rest("DELETE /raft/unchanged-pins", lines=[listed | {"cid": A}, listed])
    assert ["not-done", "done"] == [result["outcome"] for result in results]
    rest("DELETE /raft/unchanged-pins", status=204)
    rest("DELETE /raft/unchanged-pins", params={"timeout": "soon"}, status=400)
    rest("GET /raft/check")


def _uploads(rest: Caller) -> None:
    files, local = {"file": ("file", b"content")}, {"local": True}
    [added] = rest("POST /add", files=files, params=local | {"meta-owner": "ann"})
    rest("POST /raft/keep-options/add", files=files, params={"meta-kept": "1"})
    rest("POST /raft/keep-options/pins/{cid}", added["cid"], params={"meta-kept": "1"})
    shown = {"show-replaced": True}
    assert rest("POST /pins/{cid}", added["cid"], params=shown | {"meta-a": "b"})["replaced"]
    briefly = {"expire-in": "1h", "show-pin": True, "stream-channels": False}
    assert ["expire_at"] == rest("POST /add", files=files, params=local | shown | briefly)[0][
        "kept"
    ]
    sized = {"size": True}
    rest.until(lambda status: status["size"] == 7, "GET /pins/{cid}", added["cid"], params=sized)
    rest("GET /pins", params=sized | {"cids": added["cid"]})
    assert 2 == len(rest("POST /add", files=files, params=local | {"progress": True}))
    rest("POST /add", files=files, params={"shard": True}, status=400)
    rest("POST /add", files={"file": ("refused", b"")}, status=502)
    refused = {"files": {"file": ("refused", b"")}, "params": {"progress": True}}
    _, failure = rest("POST /add", **refused)
    assert {"X-Stream-Error": failure["message"]} == _trailers(rest.http, "POST", "/add", **refused)
    assert {"X-Stream-Error": ""} == _trailers(rest.http, "GET", "/allocations")
    rest("GET /ipfs/{path}", added["cid"], params={"filename": "a.txt"})
    rest("GET /ipfs/{path}", added["cid"], params={"format": "json"})
    rest("GET /ipfs/{path}", added["cid"], headers={"accept": "application/vnd.ipld.raw"})
    car = {"format": "car", "dag-scope": "entity", "entity-bytes": "0:*", "export": "false"}
    car |= {"car-dups": "n", "car-order": "dfs", "car-version": "1"}
    rest("GET /ipfs/{path}", added["cid"], params=car)
    rest("GET /ipfs/{path}", added["cid"], headers={"accept": "application/vnd.ipld.x"}, status=406)
    rest("GET /ipfs/{path}", added["cid"], headers={"range": "bytes=999999-"}, status=416)
    rest("GET /ipfs/{path}", f"{added['cid']}/a", status=404)
    _names(rest, added["cid"], files)
    rest("DELETE /pins/{cid}", added["cid"])


def _names(rest: Caller, cid: str, files: dict[str, tuple[str, bytes]]) -> None:
    shown = {"show-replaced": True}
    rest("POST /raft/add", files=files, params={"no-pin": True})
    rest("GET /raft/keep-names/add", status=204)
    rest("POST /raft/keep-names/add", files=files, params=shown | {"name": "a"})
    rest("POST /raft/keep-names/pins/{cid}", cid, params=shown | {"name": "b"})
    rest("POST /raft/keep-names/pins", lines=[{"cid": cid, "name": "c"}])
    [hit] = rest("GET /raft/search", params={"name": "c"})["hits"]
    rest("DELETE /pins/{cid}", cid, status=409)
    [line] = rest("DELETE /raft/unchanged-pins", lines=[hit["pin"]])
    assert ["", "a", "b"] == line["other_names"] == hit["other_names"]
    for name in ("a", "b"):
        rest("DELETE /raft/keep-names/pins/{cid}", cid, params={"name": name})


def _trailers(client: httpx.Client, method: str, path: str, **options: object) -> dict[str, str]:
    """Return the trailers of an answer, which httpx drops."""
    request = next(client.auth.auth_flow(client.build_request(method, path, **options)))
    found = {}

    class Response(http.client.HTTPResponse):
        def _read_and_discard_trailer(self) -> None:
            found.update(http.client.parse_headers(self.fp))

    connection = http.client.HTTPConnection(request.url.host, request.url.port, timeout=30)
    connection.response_class = Response
    try:
        connection.request(method, request.url.raw_path.decode(), request.read(), request.headers)
        connection.getresponse().read()
    finally:
        connection.close()
    return found


def _statuses(rest: Caller) -> None:
    rest("POST /pins", lines=[{"cid": LOST}, {"cid": BROKEN}])
    rest.until(bool, "GET /pins", params={"filter": "pin_error", "local": True})
    rest.until(lambda body: body["pins"]["pinning"], "GET /raft/overview")
    rest("GET /pins", params={"cids": f"{A},{D}"})
    rest("GET /pins", params={"filter": "unknown"}, status=400)
    rest("GET /pins/{cid}", A)
    rest("GET /pins/{cid}", "no-cid", status=400)
    rest.until(bool, "POST /pins/recover")
    rest("POST /pins/{cid}/recover", BROKEN)
    assert rest("GET /raft/repair")[-1]["reasons"]
    rest("POST /raft/repair")
    assert rest("GET /raft/rebalance")[-1]["shares"]
    rest("POST /raft/rebalance")
    assert rest("GET /raft/verify", json={"cids": [A, BROKEN]})[-1]["missing"]
    assert rest("POST /raft/verify", json={"cids": [A]})[-1]["is_complete"]
    rest("POST /raft/verify", json={"cids": ["no-cid"]}, status=400)
    rest("POST /ipfs/gc")
    rest("POST /ipfs/gc", params={"force": "true"})


def _pinning_service(pinning: Caller) -> None:
    pinning(
        "POST /pins",
        json={"cid": C, "name": "c", "origins": [ORIGIN], "meta": {"a": "b"}},
        status=202,
    )
    pinning("POST /pins", content=b"{}", status=400)
    pinning("POST /pins/{requestid}", C, json={"cid": D}, status=202)
    pinning("POST /pins/{requestid}", B, json={"cid": D}, status=404)
    pinning.until(lambda body: body["info"], "GET /pins/{requestid}", BROKEN)
    pinning("GET /pins/{requestid}", B, status=404)
    assert pinning("GET /pins")["results"]
    pinning("GET /pins", params={"limit": 0}, status=400)
    pinning("DELETE /pins/{requestid}", D, status=202)
    pinning("DELETE /pins/{requestid}", B, status=404)


def _leftovers(rest: Caller) -> None:
    leftover, *_ = rest.until(lambda lines: len(lines) > 1, "GET /raft/leftovers")
    rest("DELETE /raft/leftovers", json={"all": True})
    rest("DELETE /raft/leftovers", content=b"{}", status=400)
    rest("POST /raft/leftovers", json={"cids": [leftover["cid"], LOST]})
    rest("POST /raft/adopt/{cid}", leftover["cid"])
    rest("POST /raft/keep-options/adopt/{cid}", leftover["cid"])
    rest("POST /raft/keep-names/adopt/{cid}", leftover["cid"])
    rest("POST /raft/adopt/{cid}", leftover["cid"], params={"mode": "direct"}, status=409)
    rest("POST /raft/adopt/{cid}", leftover["cid"], params={"pin-update": A}, status=400)


def _monitoring(rest: Caller) -> None:
    rest("GET /raft/status", params={"digest": True})
    for path in (
        "/raft/history", "/health/graph", "/health/bandwidth", "/monitor/metrics", "/metrics",
        "/raft/metrics", "/raft/usage", "/",
    ):  # fmt: skip
        rest(f"GET {path}")
    for name in ("index.html", "style.css", "main.js", "icon.svg"):
        rest("GET /page/{name}", name)
    rest("GET /page/{name}", "unknown", status=404)
    rest("GET /health/live", auth=None, status=204)


def _access(rest: Caller, pinning: Caller) -> None:
    for caller in (rest, pinning):
        for query in ({}, {"expire-in": "1h"}):
            token = caller("POST /token", params=query)["token"]
            caller("GET /pins", auth=None, headers={"Authorization": f"Bearer {token}"})
        caller("POST /token", auth=("ann", "wrong"), status=401)
        caller("GET /pins", auth=None, status=401)
        caller("GET /pins", headers={"Host": "unknown.example"})
        caller("GET /pins", auth=None, headers={"Host": "unknown.example"}, status=403)
        caller("GET /health", auth=None, status=204)
    rest("POST /peers", content=bytes(65 * 1024), status=413)
    rest("GET /id", headers={"Long": "x" * 9000}, status=431)


def _moves(rest: Caller, first: Daemon) -> None:
    rest("GET /raft/drain/{peer}", first.peer_id)
    rest("POST /raft/drain/{peer}", first.peer_id)
    rest("DELETE /raft/drain/{peer}", first.peer_id, status=204)
    votes = ("DELETE /raft/voters/{peer}", "POST /raft/voters/{peer}")
    for route in votes:
        rest(route, first.peer_id, status=204)
    drains = ("POST /raft/drain/{peer}", "DELETE /raft/drain/{peer}")
    for route in (*drains, *votes, "DELETE /peers/{peer}"):
        rest(route, str(STRANGER), status=404)
        rest(route, "no-id", status=400)
    rest("POST /raft/leader/transfer", params={"to": first.peer_id})
    rest("POST /raft/leader/transfer", params={"to": str(STRANGER)}, status=503)


def _without_quorum(rest: Caller, second: Daemon) -> None:
    second.stop(signal.SIGKILL)
    rest("POST /pins/{cid}", D, params={"timeout": "100ms"}, status=None)
    # A new leader that has not committed an entry yet is not ready either, but it still leads.
    rest.until(lambda body: body.get("reason") == "no-quorum", "GET /health/ready")
    soon = {"timeout": "50ms"}
    assert "no-leader" == rest("POST /pins/{cid}", D, params=soon, status=503)["outcome"]
    rest("GET /allocations", params=soon | {"consistency": "linearizable"}, status=503)
    rest("GET /raft/search", params=soon | {"consistency": "linearizable"}, status=503)
    rest("POST /raft/repair", params=soon, status=503)
    rest("POST /raft/rebalance", params=soon, status=503)
    rest("GET /raft/usage")
    rest.until(bool, "GET /health/alerts")
    for route in ("GET /raft/overview", "GET /raft/status", "GET /peers", "POST /ipfs/gc"):
        rest(route)
    rest("GET /pins/{cid}", A)


async def _rare_answers(conformance: Conformance) -> None:
    """Check what the handlers' own encoders make of conditions that healthy peers do not have."""

    async def failing_round() -> AsyncGenerator[Progress]:
        yield Progress(total=1)
        raise NoLeader("no leader")

    shard = Pin(cid=parse_cid(A), type=PinType.SHARD, reference=parse_cid(B))
    locked = [RemovedBlock(cid=b"", error="it is locked")]
    garbage = Refusal(peer=STRANGER, removed=locked, pins={shard.cid: "a copy is damaged"})
    _, [failure] = [lines async for lines in moves._lines(failing_round(), moves._to_json)]
    event, data = event_to_json(EventsMissed("the watch was read too slowly"))
    for name, value in {
        "Difference": check._to_json(STRANGER, Difference(shard, shard, ("name",))),
        "PeerGarbage": health._garbage_to_json(garbage),
        "RoundFailure": failure,
        "EventsMissed": {"event": event, "data": data},
    }.items():
        conformance.check_value(named(name), json.loads(json.dumps(value)))
