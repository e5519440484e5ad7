"""The file ``ABSENT``, which records that this peer wants to be a member but may not be one.

It lies in the data folder, so it is moved away with the log. ``node.peers.leaving`` has the invariants.
"""

from __future__ import annotations

from contextlib import suppress
from itertools import islice
from pathlib import PurePath
from typing import TYPE_CHECKING, Final

import msgspec

from node.consensus.interface import pinset_of
from pinstate.limits import KIB
from pinstate.pin import NANOSECONDS_PER_S, Pin
from raft_over_libp2p.errors import InconsistentState, StorageError
from raft_over_libp2p.storage.filesystem import FileSystem, read_file, replace_file

if TYPE_CHECKING:
    from node.consensus import Consensus

_MAX_NOTE_BYTES: Final = 256 * KIB
_LANDMARK_PINS: Final = 32
_MAX_CID_BYTES: Final = KIB


class Landmark(msgspec.Struct, frozen=True):
    """The cluster's log position and some of its pins when this peer left.

    Identifies a cluster without an ID.
    """

    term: int
    """The term of this peer's last log entry."""
    index: int
    """This peer's commit index."""
    pins: tuple[tuple[bytes, int], ...]
    """Some pins, each as its CID and the result of :func:`pinned_at_s`."""


class Absence(msgspec.Struct, frozen=True, kw_only=True):
    """The content of the note."""

    is_non_voter: bool
    """Whether the peer is to be added without a vote."""
    landmark: Landmark | None = None
    """None if the peer is joining for the first time, rather than returning."""
    restarted: tuple[str, ...] = ()
    """The IDs of former members that were found in a cluster without the landmark."""


def pinned_at_s(pin: Pin) -> int:
    """Return the timestamp of ``pin`` in whole seconds, which is how Go stores it."""
    return (pin.timestamp or 0) // NANOSECONDS_PER_S


def absence_of(consensus: Consensus) -> Absence:
    """Return the note of a member that leaves now."""
    core, pins = consensus.status().core, list[Pin]()
    with suppress(InconsistentState):
        pins += islice(pinset_of(consensus).unordered(), _LANDMARK_PINS)
    sample = tuple((pin.cid, pinned_at_s(pin)) for pin in pins if len(pin.cid) <= _MAX_CID_BYTES)
    return Absence(
        is_non_voter=not core.configuration.is_voter(core.server_id),
        landmark=Landmark(core.last_log_term, core.commit_index, sample),
    )


class AbsenceNote:
    """The note in one data folder. Methods raise ``StorageError``."""

    def __init__(self, fs: FileSystem, data_folder: PurePath) -> None:
        self._fs = fs
        self._folder = str(data_folder)
        self._path = str(data_folder / "ABSENT")

    @property
    def exists(self) -> bool:
        return self._fs.exists(self._path)

    def read(self) -> Absence:
        """Return the content of the note, which must exist."""
        data = read_file(self._fs, self._path, _MAX_NOTE_BYTES)
        try:
            return msgspec.json.decode(data, type=Absence)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise StorageError(
                f"{self._path} is damaged ({error}). Run `raft-node state cleanup`, and start this peer "
                "with --bootstrap"
            ) from error

    def write(self, absence: Absence) -> None:
        """Create or replace the note. Durable on return."""
        replace_file(self._fs, self._path, msgspec.json.encode(absence) + b"\n")

    def delete(self) -> None:
        """Delete the note, if it exists. Durable on return."""
        if self.exists:
            self._fs.unlink(self._path)
            self._fs.sync_directory(self._folder)
