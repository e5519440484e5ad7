"""Reads the pinset from the folder of a stopped peer, for ``state export``.

The pinset is that of the newest snapshot, followed by all entries of the log. The folder does not record
which entries are committed. Leaving them out would lose acknowledged pins, so all of them count.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

import msgspec

from node.config import Folder
from node.errors import FolderError
from node.maintenance.lost_state import proof_of_membership
from node.maintenance.raft_folder import has_files, is_of_go, locked
from node.maintenance.recover import open_data, read_stopped_peer, replayed
from node.migration.summary import summarise
from pinstate.pin import PinType
from pinstate.pin_json import pin_to_json
from pinstate.pin_lines import json_lines
from pinstate.pin_protobuf import decode_pin
from pinstate.state import PinState
from raft_over_libp2p.storage.go.folder import GoFolder
from raft_over_libp2p.storage.progress import Progress
from raft_over_libp2p.storage.read_only import ReadOnlyFileSystem
from raft_over_libp2p.types import Configuration


@dataclass(frozen=True, slots=True)
class StoredPins:
    """The pins in a peer's folder."""

    pinset: PinState
    is_certain: bool
    """Whether the peer is the only voter.

    If so, its log has every write, and all entries will be committed.
    """

    def lines(self) -> Iterator[bytes]:
        """Yield the pins as lines of JSON, in the form of IPFS Cluster's ``state export``."""
        progress = Progress("writing the pins")
        for page in self.pinset.pages():
            lines = json_lines(page, frozenset(PinType))
            if lines.count(b"\n") < len(page):  # A Go peer has committed a pin of an unknown type.
                pins = [pin_to_json(decode_pin(value, cid)) for cid, value in page]
                lines = msgspec.json.Encoder().encode_lines(pins)
            progress.advance(len(lines))
            yield lines


@contextmanager
def stored_pins(folder: Folder) -> Iterator[StoredPins]:
    """Yield the pins of the Python or Go peer in ``folder``. The peer cannot start until the block ends.

    Raises:
        FolderError: ``folder`` is not a peer's, or the peer has lost its Raft data.
        StorageError: the peer is running, its data is damaged, or the disk lacks the space.

    """
    own, config = read_stopped_peer(folder)
    data = config.data_folder.absolute()
    with ExitStack() as held:
        if is_of_go(data):
            held.enter_context(locked(config, only_reads=True))
            go = held.enter_context(GoFolder(ReadOnlyFileSystem(), str(data)))
            _, pinset = held.enter_context(summarise(go, own, f"{data}.exporting.tmp"))
            members = go.state.configuration
        elif (
            has_files(data)
            and not (stores := held.enter_context(open_data(config, own, only_reads=True))).is_fresh
        ):
            rehearsal = replayed(stores, Configuration.of_voters(own), is_rehearsal=True)
            recovered, pinset = held.enter_context(rehearsal)
            members = recovered.previous
        elif proof := proof_of_membership(config, own):
            # An empty export could replace a good one.
            raise FolderError(
                f"{data} has no Raft data, but {proof} says that this peer was a member "
                "of a cluster. Nothing was exported. If the path or a mount is wrong, correct it."
            )
        else:
            pinset, members = PinState(), Configuration.of_voters(own)
        yield StoredPins(pinset, is_certain=members.voters == (own,))
