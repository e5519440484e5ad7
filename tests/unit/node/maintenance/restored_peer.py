"""A stopped peer on which tests run ``raft-node snapshot restore``."""

from pathlib import Path

from keys.identity import Identity
from node.config import Folder, load_config
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.types import ServerID
from tests.support.node.cli_runner import Ran, Run
from tests.unit.node.migration.go_folder import CLUSTER

(GO_SNAPSHOT,) = (CLUSTER / "snapshot-three/snapshots").iterdir()
"""Three pins, written by ipfs-cluster-service."""


class Peer:
    """A folder made by ``raft-node init``."""

    def __init__(self, run: Run, path: Path, *options: str) -> None:
        self.run = run
        self.folder = Folder(path / "peer")
        assert 0 == run("-c", str(self.folder.path), "init", *options).code
        self.id = ServerID(str(Identity.load(self.folder.identity_json).peer_id))
        self.data = load_config(self.folder, {}).data_folder

    def open(self) -> DataFolder:
        return DataFolder.open(self.data, self.id)

    def restore(self, snapshot: Path = GO_SNAPSHOT, *options: str) -> Ran:
        return self.run("snapshot", "restore", str(snapshot), "-c", str(self.folder.path), *options)
