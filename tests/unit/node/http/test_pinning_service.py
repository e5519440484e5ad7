"""The pinning service against requests of ``ipfs pin remote`` and the answers of IPFS Cluster 1.1.6."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import httpx
import pytest

from keys.peer_id import PeerID
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.cid import cid_text, parse_cid
from pinstate.pin import NANOSECONDS_PER_S, Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import ProposalRefused
from tests.support.cluster_vectors import FIXTURES
from tests.support.node.cluster_fakes import Member
from tests.support.node.fakes import (
    CID_ABSENT,
    CID_V0,
    CID_V1,
    A,
    B,
    C,
    FakeClusterPins,
    FakeConsensus,
    api_config,
    client_of,
    pinning_service,
)

EXCHANGES = json.loads((FIXTURES / "service/pinning-service.json").read_text())
"""Requests of Kubo 0.42 and others, with the answers of IPFS Cluster."""


@asynccontextmanager
async def _client(
    folder: Path, pins: FakeClusterPins | None = None, content=None, **settings: object
) -> AsyncIterator[httpx.AsyncClient]:
    parts = {"pins": pins} if pins else {"content": content}
    async with client_of(pinning_service(api_config(folder, **settings), **parts)) as client:
        yield client


def _comparable(answer: Any) -> Any:
    """Return ``answer`` without what differs from cluster to cluster."""
    if "results" in answer:
        return {"count": answer["count"], "results": [_comparable(r) for r in answer["results"]]}
    cid = answer["requestid"].partition(".")[0]  # Our ID also tells the name.
    return {"requestid": cid, "pin": answer["pin"], "keys": sorted(answer)}


async def test_requests_of_ipfs_pin_remote_are_answered_as_by_ipfs_cluster(tmp_path: Path) -> None:
    """All pins are stored at once here, so answers about unfinished ones are not compared."""
    async with _client(tmp_path) as client:
        for exchange in EXCHANGES:
            if exchange["command"] == "by hand" or "--stat" in exchange["command"]:
                continue
            method, path = exchange["request"].split()
            answer = await client.request(method, path, content=exchange["body"])

            accepted = 202 if method == "POST" else exchange["status"]  # the standard's status
            assert accepted == answer.status_code, exchange["command"]
            if exchange["answer"] and "pinning" not in path:
                theirs, ours = json.loads(exchange["answer"]), answer.json()
                assert _comparable(theirs) == _comparable(ours), exchange["command"]


@pytest.mark.parametrize(
    ("request_line", "body", "status", "reason", "named"),
    [
        ("GET /pins/zzz", "", 400, "BAD_REQUEST", "error decoding Cid"),
        (f"GET /pins/{CID_ABSENT}", "", 404, "NOT_FOUND", "pin is not part of the pinset"),
        (f"DELETE /pins/{CID_ABSENT}", "", 404, "NOT_FOUND", "pin is not part of the pinset"),
        (f"POST /pins/{CID_ABSENT}", f'{{"cid": "{CID_V0}"}}', 404, "NOT_FOUND", "pinset"),
        ("GET /nothing", "", 404, "NOT_FOUND", "not found"),
        ("POST /pins", "{", 400, "BAD_REQUEST", "error decoding request body"),
        ("POST /pins", "{}", 400, "BAD_REQUEST", 'it has no "cid"'),
        ("POST /pins", f'{{"cid": "{CID_V0}", "name": 5}}', 400, "BAD_REQUEST", "malformed name"),
        ("POST /pins", f'{{"cid": "{CID_V0}", "meta": []}}', 400, "BAD_REQUEST", "metadata"),
        ("POST /pins", f'{{"cid": "{CID_V0}", "origins": ["x"]}}', 400, "BAD_REQUEST", "origins"),
        ("GET /pins?status=none", "", 400, "BAD_REQUEST", "status is one of"),
        ("GET /pins?match=some", "", 400, "BAD_REQUEST", "match is one of"),
        ("GET /pins?limit=0", "", 400, "BAD_REQUEST", "limit is 1 to 1000"),
        ("GET /pins?limit=ten", "", 400, "BAD_REQUEST", "error parsing the query"),
        ("GET /pins?before=now", "", 400, "BAD_REQUEST", "error parsing the query"),
        ("GET /pins?meta=1", "", 400, "BAD_REQUEST", "error parsing the query"),
        ("GET /pins?cid=zzz", "", 400, "BAD_REQUEST", "error decoding Cid"),
    ],
)
async def test_refused_request_has_the_error_of_the_standard(
    tmp_path: Path, request_line: str, body: str, status: int, reason: str, named: str
) -> None:
    method, path = request_line.split()

    async with _client(tmp_path) as client:
        answer = await client.request(method, path, content=body)

    assert (status, reason) == (answer.status_code, answer.json()["error"]["reason"])
    assert named in answer.json()["error"]["details"]


# -- lists

_NEWEST = 1_700_000_000


def _pins(count: int) -> FakeClusterPins:
    """Return pins of which ten each were made in the same second."""
    return FakeClusterPins(
        FakeConsensus(
            PinState(
                Pin.of(
                    b"\x12\x20" + number.to_bytes(32, "big"),
                    name=f"Pin {number}",
                    timestamp=(_NEWEST - number // 10) * NANOSECONDS_PER_S,
                    metadata={"parity": str(number % 2)},
                )
                for number in range(count)
            )
        )
    )


@pytest.mark.slow
async def test_long_list_is_read_page_by_page_with_each_pin_once(tmp_path: Path) -> None:
    found: list[str] = []
    query = {"limit": "7"}
    async with _client(tmp_path, _pins(50)) as client:
        while True:  # As Kubo's client does.
            page = (await client.get("/pins", params=query)).json()
            found += [result["requestid"] for result in page["results"]]
            if page["count"] == len(page["results"]):
                break
            query["before"] = page["results"][-1]["created"]

    assert 50 == len(found) == len(set(found))


@pytest.mark.parametrize(
    ("query", "count"),
    [
        ("", 20),
        ("status=pinned,failed", 20),
        ("status=queued&status=pinning", 0),
        ("name=Pin%201", 1),
        ("name=pin%201", 0),
        ("name=pin%201&match=iexact", 1),
        ("name=Pin%201&match=partial", 11),
        ("name=pin%201&match=ipartial", 11),
        ('meta={"parity":"1"}', 10),
        ('meta={"colour":"red"}', 0),
        ("after=2023-11-14T22:13:19.5Z", 10),
        ("before=2023-11-14T22:13:19.5Z", 10),
        (f"cid={cid_text(bytes([18, 32] + [0] * 32))},{CID_ABSENT}", 1),
    ],
)
async def test_list_contains_what_the_client_wants(tmp_path: Path, query: str, count: int) -> None:
    async with _client(tmp_path, _pins(20)) as client:
        page = (await client.get(f"/pins?{query}")).json()

    assert count == page["count"]
    assert min(count, 10) == len(page["results"])


# -- the status of one pin


@pytest.mark.parametrize(
    ("at_peers", "status"),
    [
        (["PINNED", "PINNED", "PINNED"], "pinned"),
        (["PINNED", "CLUSTER_ERROR", "PIN_ERROR"], "pinned"),
        (["PINNED", "PIN_QUEUED", "PINNED"], "queued"),
        (["PINNED", "UNPINNED", "PINNED"], "queued"),
        (["PINNED", "PIN_QUEUED", "PINNING"], "pinning"),
        (["PIN_ERROR", "CLUSTER_ERROR", "UNEXPECTEDLY_UNPINNED"], "failed"),
        (["UNPINNED", "UNPINNED", "UNPINNED"], "queued"),
    ],
)
async def test_status_is_that_of_all_allocated_peers(
    tmp_path: Path, at_peers: list[str], status: str
) -> None:
    statuses = {
        peer: PinInfo(
            cid=b"",
            status=TrackerStatus[name],
            since=0,
            peer=PeerID.parse(peer),
            peername=f"node-{name}",
            ipfs_addresses=("/ip4/10.0.0.1/tcp/4001",),
            error="no space" if name == "PIN_ERROR" else "",
        )
        for peer, name in zip((A, B, C), at_peers, strict=True)
    }
    pins = FakeClusterPins(FakeConsensus(PinState([Pin.of(parse_cid(CID_V0))])), statuses)

    async with _client(tmp_path, pins) as client:
        answer = (await client.get(f"/pins/{CID_V0}")).json()

    assert status == answer["status"]
    assert ("node-PIN_ERROR: no space" in str(answer["info"])) == ("PIN_ERROR" in at_peers)


async def test_replaced_pin_is_hidden_while_it_stays_in_the_pinset(tmp_path: Path) -> None:
    pins = FakeClusterPins(FakeConsensus(PinState([Pin.of(parse_cid(CID_V0), name="n")])))

    async with _client(tmp_path, pins) as client:
        answer = await client.post(f"/pins/{CID_V0}", json={"cid": CID_V1})
        old, listed = await client.get(f"/pins/{CID_V0}"), await client.get("/pins")

    assert (202, CID_V1) == (answer.status_code, answer.json()["pin"]["cid"])
    assert [{"cid": CID_V1, "name": "n"}] == [found["pin"] for found in listed.json()["results"]]
    assert (404, 2) == (old.status_code, len(pins.consensus.pins))


async def test_replaced_pin_cannot_be_removed_or_replaced_again(tmp_path: Path) -> None:
    pins = FakeClusterPins(FakeConsensus(PinState([Pin.of(parse_cid(CID_V0))])))

    async with _client(tmp_path, pins) as client:
        path = f"/pins/{CID_V0}"
        answers = [await client.post(path, json={"cid": cid}) for cid in (CID_V1, CID_V1, CID_V0)]
        answers.append(await client.delete(path))

    assert [202, 202, 404, 404] == [answer.status_code for answer in answers]
    assert 2 == len(pins.consensus.pins)


async def test_pin_replaced_by_itself_is_kept(tmp_path: Path) -> None:
    pins = FakeClusterPins(FakeConsensus(PinState([Pin.of(parse_cid(CID_V0))])))

    async with _client(tmp_path, pins) as client:
        await client.post(f"/pins/{CID_V0}", json={"cid": CID_V0, "name": "new"})

    assert ["new"] == [pin.name for pin in pins.consensus.pins.list()]


async def test_client_without_key_is_refused_in_the_form_of_the_standard(tmp_path: Path) -> None:
    async with _client(tmp_path, basic_auth={"ann": "secret"}) as client:
        refused = await client.get("/pins")
        accepted = await client.get("/pins", headers={"authorization": "Bearer ann:secret"})

    assert (401, "UNAUTHORIZED") == (refused.status_code, refused.json()["error"]["reason"])
    assert 200 == accepted.status_code


@pytest.mark.parametrize("path", [f"/pins/{CID_V0}", f"/pins?cid={CID_V0}", "/pins"])
async def test_peer_that_is_not_in_sync_denies_no_pin(tmp_path: Path, path: str) -> None:
    pins = FakeClusterPins(FakeConsensus(error=ProposalRefused("not in sync")))
    async with _client(tmp_path, pins) as client:
        assert 503 == (await client.get(path)).status_code


async def test_failed_pins_are_those_without_a_holder_but_no_sharded_or_removed_ones(
    tmp_path: Path,
) -> None:
    orphan = Pin.of(parse_cid(CID_V0), replication_factor_min=1, replication_factor_max=1)
    member = Member()
    member.consensus.pins = PinState([orphan, *member.store_sharded_file(parse_cid(CID_V1))])
    member.tracker.report(TrackerStatus.UNPIN_ERROR, parse_cid(CID_ABSENT))
    async with _client(tmp_path, content=member.content()) as client:
        [failed] = (await client.get("/pins?status=failed")).json()["results"]
        sharded = (await client.get(f"/pins/{CID_V1}")).json()

    assert (CID_V0, "pinned") == (failed["pin"]["cid"], sharded["status"])
    assert "raft-node pin repair" in failed["info"]["status_details"]


async def test_sharded_file_that_lost_a_shard_has_failed(tmp_path: Path) -> None:
    member = Member()
    root, *_, shard = member.store_sharded_file(parse_cid(CID_V1))
    member.tracker.report(TrackerStatus.SHARDED, root.cid)
    member.tracker.report(TrackerStatus.UNEXPECTEDLY_UNPINNED, shard.cid)
    async with _client(tmp_path, content=member.content()) as client:
        alone = (await client.get(f"/pins/{CID_V1}")).json()
        listed = (await client.get("/pins?status=failed")).json()["results"]

    assert "failed" == alone["status"]
    assert {CID_V1, shard.cid_text} == {result["requestid"] for result in listed}


async def test_pin_with_enough_copies_is_listed_while_another_holder_fetches_it(
    tmp_path: Path,
) -> None:
    pin = Pin.of(
        parse_cid(CID_V0),
        replication_factor_min=1,
        replication_factor_max=1,
        allocations=[PeerID.parse(peer).multihash for peer in (B, A)],
    )
    fetching = PinInfo(cid=b"", status=TrackerStatus.PINNING, since=0, peer=PeerID.parse(B))

    async with _client(
        tmp_path, FakeClusterPins(FakeConsensus(PinState([pin])), {B: fetching})
    ) as client:
        assert 1 == (await client.get("/pins")).json()["count"]
