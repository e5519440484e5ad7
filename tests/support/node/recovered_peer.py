"""A stopped peer for the command that recovers a cluster."""

import json
from pathlib import Path

from keys.identity import Identity
from node.config import Folder, load_config
from raft_over_libp2p.storage.bootstrap import bootstrap_cluster, get_configuration
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.types import Configuration, LogType, ServerID
from tests.support.node.cli_runner import Ran, Run
from tests.support.raft.entries import entry

LOST = ServerID("12D3KooWGeL3oCZrZwtpBA4VfA4hNCY1rj9wE92uMtbG5hF2fNdN")
LOST_TOO = ServerID("12D3KooWMouSYH5NswSHYzd2CaDBS7XPvHCyHswANCS2W24r74E6")


class Peer:
    """A stopped peer of three, with two pins in its log."""

    def __init__(self, run: Run, path: Path) -> None:
        self.run = run
        self.folder = Folder(path / "peer")
        assert 0 == run("-c", str(self.folder.path), "init", "--consensus", "raft").code
        self.id = ServerID(str(Identity.load(self.folder.identity_json).peer_id))
        self.data = load_config(self.folder, {}).data_folder
        with self.open() as stores:
            bootstrap_cluster(stores, Configuration.of_voters(self.id, LOST, LOST_TOO))
            stores.log.write(None, [entry(2, 1, kind=LogType.NOOP), entry(3, 1, kind=LogType.NOOP)])
        self.file = path / "peers.json"
        self.write([{"id": self.id, "address": self.id}])

    def open(self) -> DataFolder:
        return DataFolder.open(self.data, self.id)

    def write(self, peers: object) -> None:
        self.file.write_text(json.dumps(peers))

    def recover(self, *options: str) -> Ran:
        return self.run("recover-cluster", str(self.file), "-c", str(self.folder.path), *options)

    def members(self) -> Configuration:
        with self.open() as stores:
            return get_configuration(stores)
