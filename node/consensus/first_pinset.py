"""Founds a cluster, with the pinset that the program has passed to ``Consensus.open``.

``raft_over_libp2p.gate.first_state`` has the rules by which the founders compare that pinset.
"""

import time
from collections.abc import Iterator
from itertools import chain
from typing import Final

from node.consensus.unstored_pins import refuse_mistake
from pinstate.cid import cid_text
from pinstate.errors import UnstorablePin
from pinstate.limits import MAX_RECORD_BYTES
from pinstate.snapshot import write_records
from pinstate.state import PinState
from raft_over_libp2p.core.ready import SnapshotMeta
from raft_over_libp2p.gate.admission import FIRST_ENTRY
from raft_over_libp2p.gate.first_state import EMPTY, fingerprint_of
from raft_over_libp2p.raft.snapshots import write_snapshot
from raft_over_libp2p.storage.bootstrap import begin_bootstrap
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.types import Configuration

_RECORD_OVERHEAD_BYTES: Final = 4096
"""More than the key and the framing of a pin in a snapshot."""


def store_first_snapshot(folder: DataFolder, first: Configuration, state: PinState) -> None:
    """Store ``state`` and the members ``first`` in place of the first entry. This blocks.

    A snapshot appears atomically, so after a crash the folder is either new or has the whole pinset.
    """
    for pin in state.unordered():
        refuse_mistake(pin)
    begin_bootstrap(folder, first)
    meta = SnapshotMeta(
        index=FIRST_ENTRY.index,
        term=FIRST_ENTRY.term,
        configuration=first,
        configuration_index=FIRST_ENTRY.index,
    )
    write_snapshot(folder.snapshots, meta, write_records(_pins(state)), time.time_ns() // 1_000_000)


def _pins(state: PinState) -> Iterator[tuple[bytes, bytes]]:
    """Yield the pins in the order of their CIDs, because founders compare the bytes of their snapshots."""
    for cid, value in chain.from_iterable(state.pages()):
        if len(value) > MAX_RECORD_BYTES - _RECORD_OVERHEAD_BYTES:  # No member could decode it.
            raise UnstorablePin(f"pin {cid_text(cid)} is too large: it has {len(value)} bytes")
        yield cid, value


def check_is_stored(folder: DataFolder, state: PinState) -> None:
    """Raise ``ValueError`` if ``state`` has pins, and ``folder`` has no snapshot that stands for them.

    A later snapshot may have replaced the first one, so the pins cannot be compared.
    """
    if state and not (folder.snapshots.list() or folder.snapshots.skipped):
        raise ValueError(
            f"only this member would have the pins in state, because it founds no cluster with them in "
            f"{folder.path}. Open it without state, and commit the pins with log_pin"
        )


def fingerprint_to_tell(folder: DataFolder, state: PinState) -> str | None:
    """Return the fingerprint of the first pinset in ``folder``, which was opened with ``state``."""
    found = fingerprint_of(folder)
    # Before release 0.8, no folder stored ``state``. So such a cluster may have begun with these pins.
    return None if found == EMPTY and state else found
