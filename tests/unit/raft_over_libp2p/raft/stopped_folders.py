"""Data folders of stopped servers, for recoveries and restores."""

import json

from raft_over_libp2p.core.ready import HardState
from raft_over_libp2p.storage.bootstrap import bootstrap_cluster, get_configuration
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.storage.interface import Stores
from raft_over_libp2p.storage.recovery import load_initial_state
from raft_over_libp2p.types import Configuration, Index, LogType, Term
from raft_over_libp2p.wire.configuration import GoConfigurationCodec
from tests.support.raft.entries import entry
from tests.support.raft.fake_filesystem import FakeFileSystem
from tests.support.raft.snapshots import meta
from tests.unit.raft_over_libp2p.raft.cluster import IDS, ListFSM, Node

ME, OTHER = IDS[:2]
THREE = Configuration.of_voters(*IDS[:3])
ALONE = Configuration.of_voters(ME)
CODEC = GoConfigurationCodec()


def open_folder(fs: FakeFileSystem) -> DataFolder:
    return DataFolder.open("/peer/raft", ME, fs=fs, segment_bytes=4096, entropy=bytes)


def new_disk() -> FakeFileSystem:
    fs = FakeFileSystem()
    fs.mkdir("/peer")
    fs.sync_directory("/")
    return fs


def fill(stores: Stores) -> None:
    """Store a snapshot at 4, commands at 5 and 7, and a membership change at 6, as a member of three."""
    bootstrap_cluster(stores, THREE)
    stores.stable.save(HardState(Term(2), OTHER))
    change = entry(6, 2, CODEC.encode(Configuration.of_voters(*IDS[:4])), LogType.CONFIGURATION)
    stores.log.write(None, [entry(n, 2, b"old") for n in (2, 3, 4)])
    stores.log.write(None, [entry(5, 2, b"five"), change, entry(7, 2, b"seven")])
    sink = stores.snapshots.create(meta(4, 2, THREE), 1000)
    sink.write(json.dumps([b"snapshot".hex()]).encode())
    sink.finish()


def start_of(stores: Stores) -> tuple[list[bytes], Configuration, int]:
    """Return the state, members and last index of a server that starts and applies its whole log."""
    initial = load_initial_state(stores, CODEC)
    fsm = ListFSM()
    info = stores.snapshots.newest_restorable()
    if info is not None:
        fsm.adopt(fsm.decode_snapshot([stores.snapshots.open(info).read(1 << 20)]))
    first, last = Index(initial.applied_index + 1), stores.log.last_index()
    kept = stores.log.entries(first, last, 1 << 20)
    fsm.apply([e for e in kept if e.type is LogType.COMMAND])
    return fsm.applied, get_configuration(stores), last


def open_stopped(node: Node) -> DataFolder:
    return DataFolder.open("/peer/raft", node.server_id, fs=node.fs, segment_bytes=65536)
