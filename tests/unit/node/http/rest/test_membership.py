"""Adding and removing peers and moving leadership over HTTP: answers, and what went wrong."""

import json
from pathlib import Path

import pytest
import trio

from keys.peer_id import PeerID
from node.http.rest.app import build_app
from raft_over_libp2p.errors import (
    ChangeConflict,
    ChangeInProgress,
    NoLeader,
    NotAMember,
    OutcomeUnknown,
    PeerNotAdded,
    ProposalRefused,
)
from raft_over_libp2p.types import Suffrage
from tests.support.node.fakes import (
    A,
    B,
    C,
    FakeConsensus,
    FakeRepinning,
    api_client,
    api_config,
    client_of,
    fake_backend,
)

WHERE = f"/ip4/10.0.0.3/tcp/9096/p2p/{C}"


async def _answer(
    consensus: FakeConsensus, folder: Path, method: str, path: str, body: object = None
) -> tuple[int, dict[str, object]]:
    async with api_client(consensus, folder) as client:
        answer = await client.request(method, path, json=body)
    return answer.status_code, answer.json() if answer.content else {}


async def test_a_peer_is_added_by_its_multiaddr_and_described_as_by_cluster(tmp_path: Path) -> None:
    consensus = FakeConsensus()

    code, body = await _answer(consensus, tmp_path, "POST", "/peers", {"peer_multiaddress": WHERE})

    assert code == 200
    assert [("log_add_peer", WHERE)] == consensus.changes
    assert C == body["id"]
    assert {"id", "addresses", "cluster_peers", "cluster_peers_addresses", "version", "commit",
            "rpc_protocol_version", "error", "ipfs", "peername"} == set(body)  # fmt: skip


async def test_a_peer_is_added_by_its_id_as_by_cluster(tmp_path: Path) -> None:
    consensus = FakeConsensus()

    code, _ = await _answer(consensus, tmp_path, "POST", "/peers", {"peer_id": C})

    assert code == 200
    assert [("add_peer", C)] == consensus.changes


async def test_a_peer_is_removed_without_a_body(tmp_path: Path, autojump_clock: object) -> None:
    consensus = FakeConsensus()

    code, body = await _answer(consensus, tmp_path, "DELETE", f"/peers/{C}?timeout=3s")

    assert (204, {}) == (code, body)
    assert [("log_rm_peer", C)] == consensus.changes
    assert [3.0] == consensus.timeouts_s


async def test_pins_of_a_peer_are_moved_before_its_removal(
    tmp_path: Path, autojump_clock: object
) -> None:
    class SlowRepinning(FakeRepinning):
        async def vacate(self, peer: PeerID) -> None:
            await super().vacate(peer)
            await trio.sleep_forever()

    consensus, repinning = FakeConsensus(), SlowRepinning()
    app = build_app(fake_backend(consensus, api_config(tmp_path), repinning=repinning))

    async with client_of(app) as client:
        await client.delete(f"/peers/{C}?timeout=3s")

    assert [C] == repinning.vacated
    assert [1.5] == consensus.timeouts_s


async def test_a_refused_removal_moves_no_pins(tmp_path: Path) -> None:
    class Refusing(FakeConsensus):
        async def check_removal(self, peer: PeerID, *, timeout_s: float | None = None) -> None:
            raise ChangeConflict("writes would stop")

    consensus, repinning = Refusing(), FakeRepinning()
    app = build_app(fake_backend(consensus, api_config(tmp_path), repinning=repinning))

    async with client_of(app) as client:
        answer = await client.delete(f"/peers/{C}")

    assert (409, [], []) == (answer.status_code, repinning.vacated, consensus.changes)


@pytest.mark.parametrize(("query", "target"), [("", ""), (f"?to={B}", B)])
async def test_leadership_is_handed_over(tmp_path: Path, query: str, target: str) -> None:
    consensus = FakeConsensus()

    code, body = await _answer(consensus, tmp_path, "POST", f"/raft/leader/transfer{query}")

    assert (200, {"leader": B}) == (code, body)
    assert [("transfer", target)] == consensus.changes


@pytest.mark.parametrize(
    ("request_line", "body", "named"),
    [
        ("POST /peers", b"", "the body must be"),
        ("POST /peers", b"{", "the body must be"),
        ("POST /peers", b"[" * 20000, "the body must be"),
        ("POST /peers", b'["peer_id"]', "the body must be"),
        ("POST /peers", b"{}", "the body must be"),
        ("POST /peers", b'{"peer_id": 5}', "the body must be"),
        ("POST /peers", json.dumps({"peer_id": C, "peer_multiaddress": WHERE}).encode(), "the body"),
        ("POST /peers", b'{"peer_id": "zzz"}', "error decoding peer ID"),
        ("POST /peers", b'{"peer_multiaddress": "/ip4/10.0.0.3/tcp/9096"}', "a peer's ID"),
        ("POST /peers", b'{"peer_multiaddress": "10.0.0.3:9096"}', "is not a multiaddr"),
        ("POST /peers", b'{"peer_multiaddress": "/ip4/10.0.0.3/tcp/9096/p2p/zzz"}', "multiaddr"),
        ("DELETE /peers/zzz", b"", "error decoding peer ID"),
        ("POST /raft/leader/transfer?to=zzz", b"", "error decoding peer ID"),
        ("POST /raft/leader/transfer?timeout=soon", b"", "timeout"),
    ],
)  # fmt: skip
async def test_malformed_membership_request_is_refused_and_changes_nothing(
    tmp_path: Path, request_line: str, body: bytes, named: str
) -> None:
    consensus = FakeConsensus()
    method, path = request_line.split()
    async with api_client(consensus, tmp_path) as client:
        answer = await client.request(method, path, content=body)

    assert (400, "not-done") == (answer.status_code, answer.json()["outcome"])
    assert named in answer.json()["message"]
    assert [] == consensus.changes


@pytest.mark.parametrize(
    ("error", "code", "outcome"),
    [
        (NotAMember("the reason"), 404, "not-done"),
        (ChangeInProgress("the reason"), 409, "not-done"),
        (ChangeConflict("the reason"), 409, "not-done"),
        (PeerNotAdded("the reason"), 502, "not-done"),
        (ProposalRefused("consensus is shut down"), 503, "not-done"),
        (NoLeader("nobody leads"), 503, "no-leader"),
        (OutcomeUnknown("no majority agreed in time"), 504, "unknown"),
    ],
)  # fmt: skip
@pytest.mark.parametrize("request_line", ["POST /peers", f"DELETE /peers/{C}"])
async def test_refused_membership_change_answers_with_reason_and_outcome(
    tmp_path: Path, request_line: str, error: Exception, code: int, outcome: str
) -> None:
    consensus = FakeConsensus(error=error)
    method, path = request_line.split()
    async with api_client(consensus, tmp_path) as client:
        answer = await client.request(method, path, json={"peer_multiaddress": WHERE})

    assert {"code": code, "message": str(error), "outcome": outcome} == answer.json()
    assert code == answer.status_code


async def test_second_membership_change_gets_retry_after(tmp_path: Path) -> None:
    error = ChangeInProgress("the reason")
    async with api_client(FakeConsensus(error=error), tmp_path) as client:
        answer = await client.delete(f"/peers/{C}")

    assert answer.headers["Retry-After"] == "1"


async def test_refused_leadership_transfer_answers_409_with_the_reason(tmp_path: Path) -> None:
    error = ChangeConflict("the reason")

    code, body = await _answer(
        FakeConsensus(error=error), tmp_path, "POST", f"/raft/leader/transfer?to={C}"
    )

    assert (409, str(error), "not-done") == (code, body["message"], body["outcome"])


async def test_status_shows_learners_and_the_progress_of_snapshots(tmp_path: Path) -> None:
    consensus = FakeConsensus(suffrages={C: Suffrage.STAGING}, snapshot_bytes=(5, 9))

    _, body = await _answer(consensus, tmp_path, "GET", "/raft/status")

    [learner] = [member for member in body["members"] if member["id"] == C]
    assert ("staging", 5, 9) == (
        learner["suffrage"], learner["snapshot_bytes_sent"], learner["snapshot_bytes_total"],
    )  # fmt: skip
    assert body["standing"] == "voter"


async def test_status_of_a_removed_peer_has_standing_removed(tmp_path: Path) -> None:
    _, body = await _answer(FakeConsensus(is_removed=True), tmp_path, "GET", "/raft/status")

    assert body["standing"] == "removed"
    assert A not in [member["id"] for member in body["members"]]
