"""``raft-node recover-cluster`` on a real folder: what it says, what it does, and what it refuses."""

import json
from pathlib import Path

import pytest

from raft_over_libp2p.types import Configuration
from tests.support.node.cli_runner import Run
from tests.support.node.recovered_peer import LOST, LOST_TOO, Peer
from tests.unit.node.migration.go_folder import look


@pytest.fixture
def peer(run: Run, tmp_path: Path) -> Peer:
    return Peer(run, tmp_path)


@pytest.mark.slow
def test_recover_replaces_the_members_by_those_in_the_file(peer: Peer) -> None:
    ran = peer.recover()
    assert 0 == ran.code, ran.err
    assert "acknowledged writes are lost if only the lost peers had them" in ran.err
    lines = dict(line.split(maxsplit=1) for line in ran.out.splitlines())
    assert lines["state"].startswith("up to entry 3 of term 1, including 3 entries of the log")
    assert f"{LOST_TOO}" in ran.out
    assert f"{peer.id} voter (this peer)" in ran.out
    assert Configuration.of_voters(peer.id) == peer.members()


@pytest.mark.slow
def test_a_dry_run_says_the_same_and_keeps_the_members(peer: Peer) -> None:
    before = peer.members()
    ran = peer.recover("--dry-run")
    assert 0 == ran.code, ran.err
    assert "nothing was changed" in ran.out
    assert before == peer.members()


@pytest.mark.slow
def test_a_peer_that_had_left_is_an_ordinary_member_afterwards(peer: Peer) -> None:
    note = peer.data / "ABSENT"
    note.write_text('{"is_non_voter": false, "has_left": true}')

    assert (0, True) == (peer.recover("--dry-run").code, note.exists())
    assert (0, False) == (peer.recover().code, note.exists())


@pytest.mark.slow
def test_programs_get_json(peer: Peer) -> None:
    told = json.loads(peer.recover("--json").out)
    assert (peer.id, 3, 1, 3, False) == (
        told["id"], told["index"], told["term"], told["entries_applied"], told["dry_run"],
    )  # fmt: skip
    assert [peer.id, LOST, LOST_TOO] == told["previous"]
    assert [{"id": peer.id, "suffrage": "voter"}] == told["members"]


@pytest.mark.slow
def test_a_running_peer_is_refused(peer: Peer) -> None:
    with peer.open():
        before = look(peer.data)
        ran = peer.recover()
        assert before == look(peer.data)
    assert 2 == ran.code
    assert "is running on this folder" in ran.err


@pytest.mark.slow
@pytest.mark.parametrize(
    ("peers", "why"),
    [
        ([], "need at least one voter"),
        ([LOST], "the configuration does not contain this server"),
        (["somebody"], "'somebody' is not a peer ID"),
        ([{"id": LOST, "address": "10.0.0.1:9096"}], f"the address of {LOST} must be its ID"),
        ({}, "peers.json: it is not a JSON list of peers"),
    ],
)
def test_members_that_cannot_be_are_refused_and_nothing_changes(
    peer: Peer, peers: object, why: str
) -> None:
    peer.write(peers)
    before = peer.members()
    ran = peer.recover()
    assert (2, before) == (ran.code, peer.members())
    assert why in ran.err
    assert "Nothing was changed" in ran.err


def test_recover_names_a_missing_peers_file(peer: Peer) -> None:
    peer.file.unlink()
    ran = peer.recover()
    assert 2 == ran.code
    assert f"{peer.file} cannot be read: No such file or directory" in ran.err


def test_recover_refuses_a_peer_without_data(run: Run, tmp_path: Path) -> None:
    folder = tmp_path / "new"
    assert 0 == run("-c", str(folder), "init").code
    ran = run("recover-cluster", "peers.json", "-c", str(folder))
    assert 2 == ran.code
    assert "there is nothing to recover" in ran.err
    assert not (folder / "raft").exists()


def test_recover_refuses_a_folder_without_a_peer(run: Run, tmp_path: Path) -> None:
    ran = run("recover-cluster", "peers.json", "-c", str(tmp_path))
    assert 2 == ran.code
    assert f"Run `raft-node init -c {tmp_path}` first" in ran.err
