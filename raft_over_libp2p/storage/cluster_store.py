"""Stores which cluster a server belongs to: in its data folder, and once more outside of it.

::

    raft/CLUSTER   JSON: the ``ClusterRecord``
    raft/HISTORY   JSON: the ``LogIdentity``; only after a recovery or a restore
    raft.member    JSON: the peer ID and the settled cluster ID
    raft.fork      a random ID; only after a leader has contradicted this server

The member file survives the loss of the folder. It is written after ``CLUSTER``, and both are durable
before the server votes or takes an entry. A folder without these two gets them at its next start.
"""

import logging
from collections.abc import Callable
from dataclasses import dataclass
from hashlib import sha256
from secrets import token_hex
from typing import Annotated, Final

import msgspec

from raft_over_libp2p import limits
from raft_over_libp2p.cluster_id import PATTERN
from raft_over_libp2p.errors import (
    REJOIN_ADVICE,
    DiskFull,
    DurabilityLost,
    LogForked,
    StateLost,
    StorageError,
    TooManyOpenFiles,
)
from raft_over_libp2p.storage.filesystem import FileSystem, read_file, replace_file
from raft_over_libp2p.storage.interface import Stores
from raft_over_libp2p.types import NO_INDEX, NO_TERM, LogPosition, ServerID

NO_FLOOR: Final = LogPosition(NO_TERM, NO_INDEX)
"""The floor of a server that has forgotten nothing."""

_MAX_FILE_BYTES: Final = 4 * limits.KIB

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterRecord:
    """A server's place in its cluster. ``gate.admission`` and ``gate.identity`` have the rules."""

    floor: LogPosition | None = None
    """The server helps to elect only logs that reach this position. None until it is admitted."""
    cluster_id: Annotated[str, msgspec.Meta(pattern=PATTERN)] = ""
    is_settled: bool = False
    """Whether all members had ``cluster_id`` at one time, so that it does not change any more."""
    is_founder: bool = False
    """Whether the server took part in the founding of the cluster."""
    claimed_by: str = ""
    """A member of an older cluster that counts this founder as a voter. The folder must not run."""
    fork: str = ""
    """The proof that the cluster's log has forked from this one (``core.forks``). The folder must not run."""


FOUNDER: Final = ClusterRecord(floor=NO_FLOOR, is_founder=True)


@dataclass(frozen=True, slots=True)
class LogIdentity:
    """Tells a server's log from its earlier ones, which may have had other committed entries."""

    log_id: str
    """Random. It is the ID of the folder until a recovery or a restore replaces it."""
    ended_cluster_id: str = ""
    """The cluster of the previous log. The record still names it after an interrupted recovery."""


@dataclass(frozen=True, slots=True)
class MemberFile:
    """Where a server records that it is a member, and what its operator does after a loss."""

    path: str
    advice: str = ""
    """The commands that return the server to its cluster; by default the methods of ``Raft``."""
    is_joining: bool = False
    """Whether the server becomes a member only at its own request. If it is a voter and has no log,
    it has lost its state, even if the file is lost, too."""
    has_left: Callable[[], bool] = lambda: False
    """Tells whether the server's removal from its cluster is committed. It then exchanges requests only with
    peers that have its cluster ID, because any other peer may belong to a newly founded cluster."""
    refounding_advice: str = "Give the one with the wrong list an empty folder, and the right list"
    """What to do if the first members of two founders differ."""
    waits_for_founders: bool = False
    """Whether a server whose log ends at the first entry, or is empty, runs Raft only when a
    ``ListFounding`` starts it."""
    applied_index: Callable[[], int] = lambda: 0
    """Returns the last entry that the program acted on before this start, or 0. A leader that replaces
    this entry contradicts the server."""
    fork_advice: str = ""
    """The commands that save the state after a fork, and return the server; by default library calls."""
    applied_from_log: Callable[[str], int] = lambda _name: 0
    """Returns the last entry that the program applied from the log with this name, or 0. The name is
    ``log_id`` followed by ``fork_id``. A shorter log is an old copy, on which the server does not start."""
    old_copy_advice: str = ""
    """The commands that return the server after that refusal; by default library calls."""
    program_checks_peers: bool = False
    """Set by a daemon, which checks its founders and its trusted peers by itself. ``Consensus.open`` then
    accepts other founders for a cluster of one, and a joining peer without a secret or ``trusted_peers``."""

    @property
    def fork_path(self) -> str:
        """The file of ``ClusterStore.fork_id``. It is outside of the data folder, to survive a reset."""
        return f"{self.path.removesuffix('.member')}.fork"


@dataclass(frozen=True, slots=True)
class _Membership:
    peer_id: str
    cluster_id: Annotated[str, msgspec.Meta(pattern=PATTERN)]


class ClusterStore:
    """Keeps the record of one server in memory."""

    def __init__(
        self, path: str, server_id: ServerID, member_file: MemberFile | None = None
    ) -> None:
        self.path = path
        self.server_id = server_id
        self.member_file = member_file or MemberFile(f"{path}.member")
        self.record = ClusterRecord()
        self.log_identity = LogIdentity("")
        self.member_of: str | None = None
        """The cluster ID in the member file, which may be empty. None if there is no such file."""
        self.fork_id = ""
        """Changes whenever this server gives up a state that a leader has contradicted. Empty at first."""
        self.next_fork_id = ""
        """The ID that was chosen when a leader last contradicted this server.

        It becomes ``fork_id`` only at the next start, or when a leader replaces the state or entries.
        Until then the server has the contradicted state, which must not count as the new history."""
        self.first_state: str | None = None
        """The fingerprint that this server sends in greetings (``gate.first_state``). It is not stored."""

    def save(self, record: ClusterRecord) -> None:
        """Replace the record. Durable on return.

        Raises:
            DiskFull, TooManyOpenFiles: ``record`` is not in use; the call can be repeated.
            DurabilityLost: stop this server.

        """
        self.record = record

    def begin_history(self) -> None:
        """Give the log a new ID, before it is replaced. Durable on return; raises as :meth:`save`."""
        self.log_identity = LogIdentity(token_hex(16), self.record.cluster_id)

    def note_contradiction(self) -> None:
        """Choose a new ``next_fork_id``. Durable on return; raises as :meth:`save`."""
        self.next_fork_id = token_hex(16)

    def check_no_fork(self) -> None:
        """Raise ``LogForked`` if the record has the proof of a fork."""
        if not self.record.fork:
            return
        advice = self.member_file.fork_advice or (
            "To save its state, call recover_cluster with is_rehearsal=True, and read the state machine. "
            f"Then move {self.path} away. {self.advice}"
        )
        raise LogForked(
            f"the cluster's log has forked: {self.record.fork}. Probably a majority of the voters was "
            f"restored from older copies of their disks. {self.path} may have writes that the leader "
            f"lacks, so this server keeps its data, and does not run until you reset it. {advice}"
        )

    @property
    def log_name(self) -> str:
        """Within the log of one name, no applied entry is ever removed from the end."""
        return self.log_identity.log_id + self.fork_id

    def check_no_old_copy(self, last_index: int) -> None:
        """Raise ``StateLost`` if the program has applied more of this log than ``last_index``."""
        applied = self.member_file.applied_from_log(self.log_name)
        if applied <= last_index:
            return
        advice = self.member_file.old_copy_advice or (
            f"Otherwise move it away. {self.advice} If this server is the only member, keep the folder, "
            "and call recover_cluster on it."
        )
        raise StateLost(
            f"{self.path} is an old copy: its log ends at entry {last_index}, but this server has applied "
            f"entry {applied}. The server does not start, because its vote could undo acknowledged writes. "
            f"If the path or a mount is wrong, correct it. {advice}"
        )

    @property
    def advice(self) -> str:
        """The steps that return this server to its cluster with an empty folder."""
        return self.member_file.advice or (
            f"To continue, call remove_server({self.server_id!r}) on the leader, start this server "
            "with the other members as founders, and call join on the leader. If the other voters are no "
            "majority, call recover_cluster on them instead of remove_server."
        )

    @property
    def loss(self) -> str:
        """The sentence that tells the operator that the folder was lost."""
        witness = "its cluster" if self.member_of is None else self.member_file.path
        return (
            f"{self.server_id} has lost its Raft state: {self.path} is empty, but {witness} says that "
            "it was a member. If the path or a mount is wrong, correct it."
        )

    def check_may_found(self) -> None:
        """Raise ``StateLost`` if this server, whose folder is empty, was a member of a cluster."""
        if self.member_of is not None:
            raise StateLost(
                f"{self.loss} {self.advice} If the old cluster is gone for good, delete "
                f"{self.member_file.path} to found a new one."
            )


class ClusterFiles(ClusterStore):
    """Keeps the record in the data folder ``path``, and writes the member file.

    Raises:
        StorageError: the record is damaged.

    """

    def __init__(
        self,
        fs: FileSystem,
        path: str,
        server_id: ServerID,
        member_file: MemberFile | None,
        folder_id: bytes = b"",
    ) -> None:
        super().__init__(path, server_id, member_file)
        self._fs = fs
        self._record_path = f"{path}/CLUSTER"
        if fs.exists(self._record_path):
            self.record = self._read(self._record_path, ClusterRecord)
        self._history_path = f"{path}/HISTORY"
        self.log_identity = self._first_identity = LogIdentity(folder_id.hex())
        if fs.exists(self._history_path):
            self.log_identity = self._read(self._history_path, LogIdentity)
        if fs.exists(self.member_file.path):
            self.member_of = self._read_member_file()
        if fs.exists(fork_path := self.member_file.fork_path):
            # Any contents are an ID, so a damaged file counts as one more contradiction.
            self.fork_id = self.next_fork_id = _fork_id(read_file(fs, fork_path, _MAX_FILE_BYTES))

    def _read[T](self, path: str, kind: type[T]) -> T:
        data = read_file(self._fs, path, _MAX_FILE_BYTES)
        try:
            return msgspec.json.decode(data, type=kind)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise StorageError(
                f"{path} is damaged ({error}). Nothing was changed. {REJOIN_ADVICE}"
            ) from error

    def _read_member_file(self) -> str | None:
        try:
            data = read_file(self._fs, self.member_file.path, _MAX_FILE_BYTES)
            found = msgspec.json.decode(data, type=_Membership)
        except StorageError, msgspec.DecodeError, UnicodeDecodeError:
            return ""  # Even an unreadable file shows that a member ran here.
        return found.cluster_id if found.peer_id == self.server_id else None

    def contents(self) -> dict[str, bytes]:
        """Return the contents of ``CLUSTER`` and ``HISTORY`` by path. A file not yet written is left out."""
        files = {}
        if self.record != ClusterRecord():
            files[self._record_path] = _encode(self.record)
        if self.log_identity != self._first_identity:
            files[self._history_path] = _encode(self.log_identity)
        return files

    def save(self, record: ClusterRecord) -> None:
        if record != self.record:
            replace_file(self._fs, self._record_path, _encode(record))
        member_of = record.cluster_id if record.is_settled else ""
        if record.floor is not None and member_of != self.member_of:
            data = _encode(_Membership(self.server_id, member_of))
            self._write_outside(self.member_file.path, data, "loss")
            self.member_of = member_of
        self.record = record

    def begin_history(self) -> None:
        super().begin_history()
        replace_file(self._fs, self._history_path, _encode(self.log_identity))

    def note_contradiction(self) -> None:
        data = f"{token_hex(16)}\n".encode()
        self._write_outside(self.member_file.fork_path, data, "fork")
        self.next_fork_id = _fork_id(data)

    def _write_outside(self, path: str, data: bytes, event: str) -> None:
        try:
            replace_file(self._fs, path, data)
        except DiskFull, TooManyOpenFiles, DurabilityLost:
            raise
        except StorageError as error:
            # The data folder may be the only one that this program can write to.
            _log.warning("%s; so a %s of %s is harder to detect", error, event, self.path)


def _encode(value: object) -> bytes:
    return msgspec.json.encode(value) + b"\n"


def _fork_id(data: bytes) -> str:
    return sha256(data).hexdigest()[:32]


def cluster_store_of(stores: Stores) -> ClusterStore | None:
    """Return the store of the record. The ``Stores`` of an application may have none."""
    store = getattr(stores, "cluster", None)
    return store if isinstance(store, ClusterStore) else None
