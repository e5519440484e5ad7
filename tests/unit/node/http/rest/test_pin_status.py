"""The status of pins over HTTP, in the JSON of IPFS Cluster 1.1.6."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from keys.peer_id import PeerID
from node.content.status.survey_result import GlobalPinInfo
from node.http.rest.pin_status import PinStatusHandlers
from node.http.rest.status_json import pin_info_to_json
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.cid import parse_cid
from pinstate.pin import Pin
from pinstate.pin_json import parse_time, pin_from_json
from pinstate.state import PinState
from raft_over_libp2p.errors import InconsistentState, NoLeader, NotReady
from tests.support.node.fakes import (
    CID_ABSENT,
    CID_V0,
    CID_V1,
    A,
    B,
    C,
    FakeClusterPins,
    FakeConsensus,
    api_client,
)
from tests.support.node.go_answers import objects_of


def _info_of(status: dict[str, Any]) -> GlobalPinInfo:
    """Return what ``status`` of IPFS Cluster says."""
    cid = parse_cid(status["cid"])
    names = ("cid", "name", "allocations", "origins", "metadata")
    pin = {"timestamp": status["created"]} | {name: status[name] for name in names}
    peers = {
        PeerID.parse(peer): PinInfo(
            cid=cid,
            status=TrackerStatus[info["status"].upper()],
            since=parse_time(info["timestamp"]) or 0,
            peer=PeerID.parse(peer),
            peername=info["peername"],
            ipfs_id=info["ipfs_peer_id"],
            error=info["error"],
        )
        for peer, info in status["peer_map"].items()
    }
    return GlobalPinInfo(cid, pin_from_json(pin), peers)


@pytest.mark.parametrize("example", ["status", "statusall", "statuslocal", "recover"])
def test_status_of_pin_is_the_json_of_ipfs_cluster(example: str) -> None:
    theirs = objects_of(example)

    assert [json.dumps(status) for status in theirs] == [
        json.dumps(pin_info_to_json(_info_of(status))) for status in theirs
    ]


def _consensus() -> FakeConsensus:
    """Return a peer with a pin at A, one at all peers, and the members A, B and C."""
    at_a = Pin.of(
        parse_cid(CID_V0),
        replication_factor_min=1,
        replication_factor_max=1,
        allocations=[PeerID.parse(A).multihash],
    )
    return FakeConsensus(PinState([at_a, Pin.of(parse_cid(CID_V1))]))


async def _statuses(folder: Path, path: str, method: str = "GET") -> dict[str, dict[str, str]]:
    """Return the status of each CID on each peer."""
    async with api_client(_consensus(), folder) as client:
        answer = await client.request(method, path)
    found = map(json.loads, answer.text.splitlines())
    return {
        info["cid"]: {peer: each["status"] for peer, each in info["peer_map"].items()}
        for info in found
    }


async def test_status_tells_which_peers_hold_a_pin(tmp_path: Path) -> None:
    assert {CID_V0: {A: "pinned", B: "remote", C: "remote"}} == await _statuses(
        tmp_path, f"/pins/{CID_V0}"
    )


@pytest.mark.parametrize(
    ("query", "cids"),
    [
        ("", {CID_V0, CID_V1}),
        ("?filter=", {CID_V0, CID_V1}),
        ("?filter=all", {CID_V0, CID_V1}),
        ("?filter=pinned", {CID_V0, CID_V1}),
        ("?filter=remote", {CID_V0}),
        ("?filter=error,%20remote", {CID_V0}),
        ("?filter=queued", set()),
        (f"?local=false&filter=&cids={CID_V1}", {CID_V1}),
        (f"?cids={CID_V1},{CID_V0}", {CID_V0, CID_V1}),
    ],
)
async def test_status_of_all_pins_can_be_filtered(
    tmp_path: Path, query: str, cids: set[str]
) -> None:
    assert cids == set(await _statuses(tmp_path, f"/pins{query}"))


@pytest.mark.parametrize("path", ["/pins", f"/pins/{CID_V1}", f"/pins?cids={CID_V1}"])
async def test_local_status_is_that_of_one_peer(tmp_path: Path, path: str) -> None:
    separator = "&" if "?" in path else "?"

    found = await _statuses(tmp_path, f"{path}{separator}local=true")

    assert {A: "pinned"} == found[CID_V1]


@pytest.mark.parametrize("path", ["/pins/recover", f"/pins/{CID_V1}/recover"])
async def test_recover_retries_and_returns_the_status(tmp_path: Path, path: str) -> None:
    found = await _statuses(tmp_path, path, "POST")

    assert {A: "pinned", B: "pinned", C: "pinned"} == found[CID_V1]


async def test_status_of_unknown_cid_is_unpinned(tmp_path: Path) -> None:
    found = await _statuses(tmp_path, f"/pins/{CID_ABSENT}")

    assert {CID_ABSENT: {A: "unpinned", B: "unpinned", C: "unpinned"}} == found


@pytest.mark.parametrize(
    ("path", "named"),
    [
        ("/pins?filter=pinned,mine", "invalid filter value 'mine'; known: all, "),
        ("/pins?cids=zzz", "error decoding Cid"),
        ("/pins/zzz", "error decoding Cid"),
    ],
)
async def test_malformed_request_for_status_is_refused(
    tmp_path: Path, path: str, named: str
) -> None:
    async with api_client(_consensus(), tmp_path) as client:
        answer = await client.get(path)

    assert 400 == answer.status_code
    assert named in answer.json()["message"]


async def test_list_that_fails_at_once_is_answered_with_the_error(tmp_path: Path) -> None:
    class Broken(FakeClusterPins):
        async def _survey(self, *_arguments, **_options):
            raise InconsistentState("entry 7")

    consensus = _consensus()
    async with api_client(consensus, tmp_path, pins=Broken(consensus)) as client:
        answer = await client.get("/pins")

    assert (500, "not-done") == (answer.status_code, answer.json()["outcome"])
    assert "entry 7" in answer.json()["message"]


@pytest.mark.parametrize(
    ("path", "applied", "expected"),
    [
        ("/pins", 0, (503, None)),
        ("/pins", 5, (204, "false")),
        (f"/pins/{CID_V0}", 0, (200, "false")),
    ],
)
async def test_peer_that_is_not_in_sync_says_so_with_a_status(
    tmp_path: Path, path: str, applied: int, expected: tuple
) -> None:
    async def wait_for_sync(*, timeout_s: float) -> None:
        raise NoLeader("no leader")

    consensus = FakeConsensus(leader=None)
    status = consensus.status()
    consensus.status = lambda: replace(status, core=replace(status.core, applied_index=applied))
    consensus.wait_for_sync = wait_for_sync
    async with api_client(consensus, tmp_path) as client:
        answer = await client.get(path)

    assert expected == (answer.status_code, answer.headers.get("X-Raft-In-Sync"))


async def test_cids_that_fail_together_get_the_answer_of_one_cid(tmp_path, monkeypatch) -> None:
    async def refuse(*_: object, **__: object) -> None:
        raise NotReady("this peer still loads its pinset")

    async with api_client(_consensus(), tmp_path) as client:
        monkeypatch.setattr(PinStatusHandlers, "_status", refuse)
        one = await client.get(f"/pins?cids={CID_V0}")
        two = await client.get(f"/pins?cids={CID_V0},{CID_V1}")

    assert "still loads" in one.text
    assert (one.status_code, one.json()) == (two.status_code, two.json())
