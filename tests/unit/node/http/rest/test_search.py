"""``GET /raft/search``."""

from collections.abc import AsyncIterator
from pathlib import Path

import httpx
import pytest

from keys.peer_id import PeerID
from node.pinset.completion import Completion
from node.pinset.scanning import ScanningIndex
from node.rpc.peer_description import PeerDescription
from pinstate import PinState, pin_to_json
from raft_over_libp2p.errors import NoLeader
from tests.support.node.fakes import CID_ABSENT, A, B, C, FakeConsensus, FakeDirectory, api_client
from tests.support.node.searched_pins import FORMER, ODD_NAME, PINS, PINSET, pin_on


@pytest.fixture
async def client(consensus: FakeConsensus, tmp_path: Path) -> AsyncIterator[httpx.AsyncClient]:
    consensus.pins = PINSET
    async with api_client(consensus, tmp_path) as client:
        yield client


async def _page(client: httpx.AsyncClient, query: dict) -> tuple[list[int], str | None]:
    """Return the days of the hits, and the cursor."""
    page = (await client.get("/raft/search", params=query)).raise_for_status().json()
    return [int(hit["created"][8:10]) for hit in page["hits"]], page["cursor"]


async def test_a_peer_with_unfinished_indexes_refuses_searches_and_says_so(
    client: httpx.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    completion = Completion()
    completion.begin()
    monkeypatch.setattr(ScanningIndex, "check_complete", lambda _: completion.check())

    refusal = await client.get("/raft/search", params={"name": "photos/b"})

    assert (503, "1") == (refusal.status_code, refusal.headers["Retry-After"])
    assert "still building its search indexes" in refusal.json()["message"]
    assert refusal.json()["message"] == (await client.get("/raft/status")).json()["search_error"]
    assert await _page(client, {"q": PINS[3].cid_text}) == ([4], None)
    completion.end()
    assert not (await client.get("/raft/status")).json()["search_error"]


@pytest.mark.slow
async def test_each_condition_finds_its_pins_on_pages_of_any_size(
    client: httpx.AsyncClient,
) -> None:
    for query, days in [
        ({}, [5, 4, 3, 2, 1]),
        ({"name": "photos/b"}, [1]),
        ({"name": "photos/a"}, []),
        ({"name": "photos/a", "ignore-case": "true"}, [2]),
        ({"name": ""}, [4]),
        ({"name": ODD_NAME}, [5]),
        ({"name-prefix": "photos/"}, [1, 3]),
        ({"q": "PHOTOS"}, [2, 1, 3]),
        ({"q": PINS[3].cid_text}, [4]),
        ({"q": f"/ipfs/{PINS[3].cid_text}"}, [4]),
        ({"q": PINS[3].cid_text, "holder": A}, []),
        ({"q": CID_ABSENT}, []),
        ({"meta-owner": "ann"}, [2, 1]),
        ({"meta-owner": "ann", "meta-year": "2025"}, [1]),
        ({"holder": B}, [4, 3, 2]),
        ({"holder": "node-b"}, [4, 3, 2]),
        ({"holder": FORMER}, []),
        ({"since": "2026-01-02", "before": "2026-01-04"}, [3, 2]),
        ({"since": "2026-01-04T01:00:00+01:00"}, [5, 4]),
        ({"since": "2026-01-04T00:00:00.0001Z"}, [5]),
        ({"before": "2026-01-02T00:00:00.0001Z"}, [2, 1]),
        ({"before": "0001-01-01"}, []),
        ({"filter": "meta-pin"}, []),
        ({"filter": "pin,meta-pin", "holder": "node-c"}, [3]),
    ]:
        assert await _page(client, query) == (days, None), query
        found, cursor = await _page(client, query | {"limit": 1})
        while cursor:
            more, cursor = await _page(client, query | {"limit": 2, "cursor": cursor})
            assert more, query
            found += more
        assert found == days, query


async def test_hit_has_the_pin_and_the_names_of_its_holders(client: httpx.AsyncClient) -> None:
    answer = await client.get("/raft/search?since=2026-01-02&before=2026-01-04")

    everywhere, allocated = answer.json()["hits"]
    assert everywhere["holders"] == {A: "node-a", B: "node-b", C: "node-c"}
    assert allocated == {
        "pin": pin_to_json(PINSET.get(PINS[1].cid)),
        "created": "2026-01-02T00:00:00Z",
        "holders": {A: "node-a", B: "node-b"},
    }


async def test_bad_input_is_refused_with_the_reason(client: httpx.AsyncClient) -> None:
    for query, reason in [
        ("nmae=a", "no option 'nmae'"),
        ("meta-=a", "no option 'meta-'"),
        ("name=a&name=b", "'name' is given twice"),
        ("holder=", "holder is empty"),
        ("name-prefix=", "name-prefix is empty"),
        ("q=a&name-prefix=a", "not both"),
        ("ignore-case=1", "true or false"),
        ("holder=nobody", "the members are node-a, node-b, node-c"),
        ("since=yesterday", "such as 2026-01-02"),
        ("before=2026-02-30", "such as 2026-01-02"),
        ("before=2026-01-02T03:04:05", "such as 2026-01-02"),
        ("limit=0", "from 1 to 1000"),
        ("limit=1001", "from 1 to 1000"),
        ("limit=²", "from 1 to 1000"),
        ("filter=any", "invalid filter"),
        ("cursor=aaaa", "not the cursor"),
        ("cursor=写", "not the cursor"),
        ("&".join(f"meta-{number}=a" for number in range(200)), "more than 128"),
    ]:
        answer = await client.get(f"/raft/search?{query}")
        assert answer.status_code == 400, query
        assert reason in answer.json()["message"]


async def test_name_of_two_members_is_refused(tmp_path: Path) -> None:
    class Twins(FakeDirectory):
        def latest(self, peer: PeerID) -> PeerDescription:
            return PeerDescription(id=str(peer), peername="twin")

    async with api_client(FakeConsensus(), tmp_path, directory=Twins()) as client:
        answer = await client.get("/raft/search?holder=twin")

    assert "the name of several members" in answer.json()["message"]


async def test_cursor_outlives_its_pin_but_fits_no_other_search_or_peer(
    client: httpx.AsyncClient, consensus: FakeConsensus
) -> None:
    _, cursor = await _page(client, {"limit": 2})
    consensus.pins = PinState([*PINS[:3], pin_on(9, "new")])

    assert await _page(client, {"cursor": cursor}) == ([3, 2, 1], None)
    other_search = await client.get("/raft/search", params={"cursor": cursor, "holder": A})
    consensus.peer_id = PeerID.parse(B)
    other_peer = await client.get("/raft/search", params={"cursor": cursor})

    assert (other_search.status_code, other_peer.status_code) == (400, 421)


async def test_cursor_is_refused_after_a_rebuild(client: httpx.AsyncClient, monkeypatch) -> None:
    _, cursor = await _page(client, {"limit": 2})
    monkeypatch.setattr("node.pinset.scanning.ScanningIndex.generation", "another file")

    refused = await client.get("/raft/search", params={"cursor": cursor})

    assert refused.status_code == 400
    assert "rebuilt its database" in refused.text


async def test_linearizable_search_needs_a_leader(
    client: httpx.AsyncClient, consensus: FakeConsensus
) -> None:
    consensus.error = NoLeader("nobody leads")

    assert (await client.get("/raft/search?consistency=linearizable")).status_code == 503
    assert (await client.get("/raft/search")).headers["X-Raft-Consistency"] == "local"
