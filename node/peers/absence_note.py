"""The file ``ABSENT``, which records that this peer wants to be a member but may not be one.

It lies in the data folder, so it is moved away with the log. ``node.peers.leaving`` has the invariants.
"""

from pathlib import PurePath
from typing import Final

import msgspec

from node.config.folder import ABSENCE_NOTE
from pinstate.limits import KIB
from raft_over_libp2p.errors import StorageError
from raft_over_libp2p.storage.filesystem import FileSystem, read_file, replace_file

_MAX_NOTE_BYTES: Final = 4 * KIB


class Absence(msgspec.Struct, frozen=True, kw_only=True):
    """The content of the note."""

    is_non_voter: bool
    """Whether the peer is to be added without a vote."""
    has_left: bool = False
    """Whether the peer's removal is committed, and it has not asked to be added since."""
    is_emptied: bool = False
    """Whether the peer has replaced its Raft log with an empty one to rejoin. It must not found a cluster."""


class AbsenceNote:
    """The note in one data folder. Only one instance may change it. Methods raise ``StorageError``."""

    def __init__(self, fs: FileSystem, data_folder: PurePath) -> None:
        self._fs = fs
        self._folder = str(data_folder)
        self._path = str(data_folder / ABSENCE_NOTE)
        self._content: Absence | None = None

    @property
    def exists(self) -> bool:
        return self._fs.exists(self._path)

    def has_left(self) -> bool:
        """Tell whether the note says that this peer's removal from the cluster is committed."""
        return self.exists and self.read().has_left

    def is_emptied(self) -> bool:
        """Tell whether the note says that this peer has replaced its Raft log with an empty one."""
        return self.exists and self.read().is_emptied

    def read(self) -> Absence:
        """Return the content of the note, which must exist."""
        if self._content is None:
            data = read_file(self._fs, self._path, _MAX_NOTE_BYTES)
            try:
                self._content = msgspec.json.decode(data, type=Absence)
            except (msgspec.DecodeError, UnicodeDecodeError) as error:
                raise StorageError(
                    f"{self._path} is damaged ({error}). Run `raft-node state cleanup`, and start this "
                    "peer with --bootstrap"
                ) from error
        return self._content

    def write(self, absence: Absence) -> None:
        """Create or replace the note. Durable on return."""
        self._content = None
        replace_file(self._fs, self._path, msgspec.json.encode(absence) + b"\n")

    def delete(self) -> None:
        """Delete the note, if it exists. Durable on return."""
        self._content = None
        if self.exists:
            self._fs.unlink(self._path)
            self._fs.sync_directory(self._folder)
