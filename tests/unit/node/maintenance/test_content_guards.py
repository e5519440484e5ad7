"""The commands for a stopped peer lose no pin, and give the peer no reason to unpin content.

These tests call the functions behind the commands, which is quick enough for ``make test``.
"""

import io
import json
import shutil
from pathlib import Path

import pytest

from keys.peer_id import PeerID
from node.config import Folder, load_config
from node.config.folder import PINNED_BY_GO
from node.consensus.history import History, history_of
from node.errors import FolderError, NodeError
from node.maintenance.export_files import ExportFile
from node.maintenance.folder_setup import NewPeer, create_folder
from node.maintenance.from_crdt import Role, convert, raft_settings
from node.maintenance.recover import recover, restore
from node.maintenance.state_export import stored_pins
from node.maintenance.state_reset import clean_up, import_pins
from pinstate.log_op import LogOp
from pinstate.pin import NANOSECONDS_PER_S, Pin
from raft_over_libp2p.errors import StorageError
from tests.support.node.cli_runner import Run
from tests.unit.node.maintenance.crdt_folder import crdt_peer
from tests.unit.node.maintenance.restored_peer import GO_SNAPSHOT
from tests.unit.node.maintenance.stopped_peer import OTHER, StoppedPeer, export_of, pin

OLD = LogOp.pin(pin("old"))
ELSEWHERE = pin(
    "elsewhere",
    replication_factor_min=1,
    replication_factor_max=1,
    allocations=[PeerID.parse(OTHER).multihash],
)


@pytest.fixture
def peer(run: Run, tmp_path: Path) -> StoppedPeer:
    """A stopped member of a cluster of two. Its log has the pin ``OLD``."""
    create_folder(Folder(tmp_path / "peer"), NewPeer(ipfs_multiaddr=""))
    peer = StoppedPeer(run, tmp_path / "peer")
    peer.was_member([OTHER], OLD)
    return peer


def file_of(*pins: Pin) -> ExportFile:
    return ExportFile(io.BytesIO(export_of(*pins)), print)


def pins_of(peer: StoppedPeer) -> dict[str, Pin]:
    with stored_pins(peer.folder) as stored:
        return {each.name: each for each in stored.pinset.list()}


def history(peer: StoppedPeer) -> History:
    with peer.open() as stores:
        return history_of(stores.cluster, 0)


def recover_with(peer: StoppedPeer, *, is_voter: bool) -> None:
    members = [
        {"id": peer.id, "address": peer.id, "non_voter": not is_voter},
        {"id": OTHER, "address": OTHER},
    ]
    (file := peer.folder.path / "members.json").write_text(json.dumps(members))
    recover(peer.folder, str(file), is_rehearsal=False)


@pytest.mark.parametrize("command", ["import", "restore", "recover"])
def test_replaced_pinset_begins_a_new_history(peer: StoppedPeer, command: str) -> None:
    """Within one history, the peer would unpin all content that the new pinset lacks."""
    old = history(peer)

    if command == "import":
        import_pins(peer.folder, file_of())
    elif command == "restore":
        clean_up(peer.folder, forgets_cluster=True)
        restore(peer.folder, GO_SNAPSHOT)
    else:
        recover_with(peer, is_voter=True)

    new = history(peer)
    assert old.log_id != new.log_id
    assert old.cluster_id != new.cluster_id
    if command == "recover":
        assert {"old"} == pins_of(peer).keys()
    else:
        assert new.cluster_id
        assert peer.backups()


def test_import_keeps_the_holders_and_claims_no_pin_of_the_operator(peer: StoppedPeer) -> None:
    import_pins(peer.folder, file_of(ELSEWHERE, pin("everywhere")))

    assert ELSEWHERE.allocations == pins_of(peer)["elsewhere"].allocations
    assert not (peer.folder.path / PINNED_BY_GO).exists()


def test_import_of_an_incomplete_list_keeps_the_old_pins(peer: StoppedPeer) -> None:
    page = b'{"count": 9, "results": [{"pin": %b}]}' % export_of(pin("new"))

    with pytest.raises(NodeError, match="only 1 of"):
        import_pins(peer.folder, ExportFile(io.BytesIO(page), print))

    assert {"old"} == pins_of(peer).keys()


def test_restore_does_not_replace_existing_pins(peer: StoppedPeer) -> None:
    with pytest.raises(StorageError, match="already contains Raft state"):
        restore(peer.folder, GO_SNAPSHOT)


def test_recovery_does_not_discard_the_pins_of_a_non_voter(peer: StoppedPeer) -> None:
    with pytest.raises(FolderError, match="non-voter"):
        recover_with(peer, is_voter=False)


@pytest.mark.parametrize("was_started", [False, True])
def test_member_that_lost_its_raft_data_exports_no_empty_pinset(
    peer: StoppedPeer, was_started
) -> None:
    shutil.rmtree(peer.folder.raft)
    if was_started:
        history(peer)  # Opening the Raft folder creates an empty one.

    with pytest.raises(FolderError, match="Nothing was exported"):
        pins_of(peer)


def test_member_of_0_2_that_lost_its_raft_data_exports_no_empty_pinset(peer: StoppedPeer) -> None:
    shutil.rmtree(peer.folder.raft)
    peer.folder.member_file.unlink()
    peer.folder.ipfs_pins.touch()
    (peer.folder.path / "peerstore").write_text(f"/ip4/127.0.0.1/tcp/9096/p2p/{peer.id}\n")

    with pytest.raises(FolderError, match="peerstore says that this peer was a member"):
        pins_of(peer)


def test_crdt_migration_keeps_the_latest_pins_and_claims_only_those_held_here(
    run: Run, tmp_path: Path
) -> None:
    peer = crdt_peer(run, tmp_path, disable_repinning=False)
    expiring = [pin(name, timestamp=NANOSECONDS_PER_S, expire_at=10**18) for name in "ab"]
    renewed = [pin(name, timestamp=2 * NANOSECONDS_PER_S) for name in "ab"]
    exports = [file_of(expiring[0], renewed[1]), file_of(renewed[0], expiring[1], ELSEWHERE)]

    convert(peer.folder, raft_settings(peer.folder, Role()), exports, is_rehearsal=False)

    expiries = {name: each.expire_at for name, each in pins_of(peer).items()}
    assert dict.fromkeys(["a", "b", "elsewhere"]) == expiries
    claimed = (peer.folder.path / PINNED_BY_GO).read_text().split()
    assert {each.cid_text for each in renewed} == set(claimed)
    assert load_config(peer.folder, {}).cluster.disable_repinning


def test_crdt_migration_refuses_to_move_the_pins_of_peers_that_have_not_joined(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = crdt_peer(run, tmp_path).folder
    monkeypatch.setenv("CLUSTER_DISABLEREPINNING", "false")

    with pytest.raises(FolderError, match="CLUSTER_DISABLEREPINNING"):
        convert(folder, raft_settings(folder, Role()), [file_of()], is_rehearsal=False)
