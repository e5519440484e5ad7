"""Gives daemons a large pinset without committing each pin."""

from __future__ import annotations

import time
from collections.abc import Sequence

from node.config import Folder, load_config
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from pinstate.pin_protobuf import encode_pin
from pinstate.snapshot import write_records
from raft_over_libp2p.core.ready import SnapshotMeta
from raft_over_libp2p.raft.snapshots import write_snapshot
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.types import Configuration, Index, ServerID, Term
from tests.system.daemons import Daemon


class PreparedPinset:
    """The contents of a snapshot of ``pins`` pins, each with a name of 16 characters."""

    def __init__(self, pins: int) -> None:
        self.pins = pins
        # Replacing the CID in an encoded pin is several times faster than encoding a pin.
        placeholder = raw_sha256_cid(b"")
        pin = encode_pin(Pin.of(placeholder, name="benchmark-pinset", timestamp=time.time_ns()))
        cids = (raw_sha256_cid(b"%d" % number) for number in range(pins))
        self.chunks = list(write_records((cid, pin.replace(placeholder, cid)) for cid in cids))

    def store(self, daemons: Sequence[Daemon]) -> None:
        """Write the snapshot into the folders of new ``daemons``, which become its voters."""
        voters = [ServerID(daemon.peer_id) for daemon in daemons]
        meta = SnapshotMeta(
            index=Index(self.pins + 1),
            term=Term(1),
            configuration=Configuration.of_voters(*voters),
            configuration_index=Index(1),
        )
        for daemon, voter in zip(daemons, voters, strict=True):
            with DataFolder.open(load_config(Folder(daemon.folder)).data_folder, voter) as stores:
                write_snapshot(stores.snapshots, meta, iter(self.chunks), time.time_ns() // 10**6)
