"""``raft-node snapshot restore`` on a real folder: what it does, says and refuses."""

import json
import shutil
from pathlib import Path

import pytest

from raft_over_libp2p.storage.bootstrap import get_configuration, has_existing_state
from raft_over_libp2p.types import Configuration
from tests.support.node.cli_runner import Run
from tests.support.node.fakes import A
from tests.unit.node.maintenance.restored_peer import GO_SNAPSHOT, Peer
from tests.unit.node.migration.go_folder import look


@pytest.fixture
def peer(run: Run, tmp_path: Path) -> Peer:
    return Peer(run, tmp_path)


@pytest.mark.slow
def test_the_peer_becomes_the_only_voter_of_a_new_cluster(peer: Peer) -> None:
    ran = peer.restore()

    assert 0 == ran.code, ran.err
    assert "3 pins, up to entry 2" in ran.out
    assert f"raft-node daemon -c {peer.folder.path}" in ran.out
    with peer.open() as stores:
        assert Configuration.of_voters(peer.id) == get_configuration(stores)


def test_programs_get_json(peer: Peer) -> None:
    told = json.loads(peer.restore(GO_SNAPSHOT, "--json").out)

    assert {
        "id": peer.id, "data_folder": str(peer.data), "index": 2, "term": 1, "pins": 3,
    } == told  # fmt: skip


@pytest.mark.slow
def test_snapshot_restore_refuses_a_peer_with_raft_state(peer: Peer) -> None:
    peer.restore()
    before = look(peer.data / "snapshots")

    ran = peer.restore()

    assert 2 == ran.code
    assert "already contains Raft state. Nothing was changed" in ran.err
    assert "raft-node state cleanup --forget-cluster" in ran.err
    assert before == look(peer.data / "snapshots")


def test_running_peer_is_refused(peer: Peer) -> None:
    with peer.open() as stores:
        ran = peer.restore()

        assert not has_existing_state(stores)
    assert 2 == ran.code
    assert "is running on this folder. Stop it first" in ran.err


def _damage(snapshot: Path) -> None:
    state = snapshot / "state.bin"
    state.write_bytes(state.read_bytes()[:-1] + b"?")


def _remove_meta(snapshot: Path) -> None:
    (snapshot / "meta.json").unlink()


@pytest.mark.parametrize(
    ("spoil", "why"),
    [(_damage, "has the CRC-64"), (_remove_meta, "meta.json: No such file"), (shutil.rmtree, "No such file")],
)  # fmt: skip
def test_snapshot_restore_refuses_a_damaged_snapshot_and_changes_nothing(
    peer: Peer, tmp_path: Path, spoil: object, why: str
) -> None:
    snapshot = Path(shutil.copytree(GO_SNAPSHOT, tmp_path / GO_SNAPSHOT.name))
    assert callable(spoil)
    spoil(snapshot)
    before = look(peer.folder.path)

    ran = peer.restore(snapshot)

    assert 2 == ran.code
    assert str(snapshot) in ran.err
    assert why in ran.err
    assert before == look(peer.folder.path)


def test_snapshot_restore_refuses_a_folder_made_for_a_cluster_with_other_peers(
    run: Run, tmp_path: Path
) -> None:
    peer = Peer(run, tmp_path, "--peers", f"/ip4/10.0.0.1/tcp/9096/p2p/{A}")

    ran = peer.restore()

    assert 2 == ran.code
    assert f"starts a cluster with {A}, which would not have the snapshot" in ran.err
    assert not peer.data.exists()


def test_snapshot_restore_refuses_a_folder_without_a_peer(run: Run, tmp_path: Path) -> None:
    ran = run("snapshot", "restore", str(GO_SNAPSHOT), "-c", str(tmp_path))

    assert 2 == ran.code
    assert f"Run `raft-node init -c {tmp_path}` first" in ran.err
