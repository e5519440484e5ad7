"""Read Go's ``raft.db``: the term, the vote and the log entries (raft-boltdb, versions 1 and 2).

Bucket ``logs`` maps an entry's index (u64, big-endian) to its msgpack form, which is also its form
on the wire. Bucket ``conf`` holds ``CurrentTerm`` and ``LastVoteTerm`` (u64, big-endian) and
``LastVoteCand``, the candidate's address. With go-libp2p-raft that address is a peer ID in text
form. Keys that were never set are missing.

Go saves a vote in two transactions, the term first. So after a crash the file may hold the new
term with the previous candidate.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from raft_over_libp2p.errors import CorruptLog, MalformedMessage, RemoteProtocolError, StorageError
from raft_over_libp2p.peer_id import canonical_peer_id
from raft_over_libp2p.storage.filesystem import FileSystem
from raft_over_libp2p.storage.go.bolt_reader import BoltBucket, BoltFile
from raft_over_libp2p.types import NO_TERM, Index, LogEntry, ServerID, Term
from raft_over_libp2p.wire.log_entry import decode_entry

LOGS_BUCKET: Final = b"logs"
CONF_BUCKET: Final = b"conf"
CURRENT_TERM: Final = b"CurrentTerm"
LAST_VOTE_TERM: Final = b"LastVoteTerm"
LAST_VOTE_CANDIDATE: Final = b"LastVoteCand"
_UINT64_BYTES: Final = 8


@dataclass(frozen=True, slots=True)
class GoVote:
    """The contents of bucket ``conf``. Missing values are term 0 and no candidate."""

    current_term: Term
    last_vote_term: Term
    last_vote_candidate: ServerID | None


class GoStore:
    """An open ``raft.db``, read-only. No Go peer may run meanwhile.

    Raises:
        CorruptLog: both meta pages are damaged, the file is truncated, or a bucket is missing.
        StorageError: the file cannot be opened, or has a newer format.

    """

    def __init__(self, fs: FileSystem, path: str) -> None:
        self.path = path
        self.bolt = BoltFile(fs, path)
        try:
            self._logs = self._bucket(LOGS_BUCKET)
            self._conf = self._bucket(CONF_BUCKET)
        except BaseException:
            self.bolt.close()
            raise

    def vote(self) -> GoVote:
        """Return the stored term and vote.

        Raises:
            CorruptLog: a value has the wrong type.

        """
        candidate = self._conf.get(LAST_VOTE_CANDIDATE)
        return GoVote(
            Term(self._uint64(CURRENT_TERM)),
            Term(self._uint64(LAST_VOTE_TERM)),
            self._peer(candidate) if candidate else None,
        )

    def last_term(self) -> Term:
        """Return the term of the last entry, or 0 if the log is empty."""
        found = self._logs.last()
        return NO_TERM if found is None else self._entry(*found).term

    def entries(self, first: Index) -> Iterator[LogEntry]:
        """Yield the entries from index ``first`` on, in order, with ``encoded`` set.

        Raises:
            CorruptLog: a page or an entry is damaged; discard the entries yielded before.

        """
        for key, value in self._logs.items(uint64_key(first)):
            yield self._entry(key, value)

    def close(self) -> None:
        """Close the file; idempotent."""
        self.bolt.close()

    def _bucket(self, name: bytes) -> BoltBucket:
        bucket = self.bolt.bucket(name)
        if bucket is None:
            raise CorruptLog(
                self.path,
                0,
                f"bucket {name.decode()!r} is missing, so Raft did not write this file",
            )
        return bucket

    def _uint64(self, key: bytes) -> int:
        value = self._conf.get(key)
        if value is None:
            return 0
        if len(value) != _UINT64_BYTES:
            raise CorruptLog(self.path, 0, f"{key.decode()} has {len(value)} bytes, not 8")
        return int.from_bytes(value)

    def _peer(self, value: bytes) -> ServerID:
        try:
            return canonical_peer_id(value.decode())
        except ValueError as error:
            raise CorruptLog(
                self.path, 0, f"{LAST_VOTE_CANDIDATE.decode()} is not a peer ID: {error}"
            ) from None

    def _index(self, key: bytes) -> Index:
        if len(key) != _UINT64_BYTES:
            raise CorruptLog(
                self.path, 0, f"the key {key.hex()} of an entry has {len(key)} bytes, not 8"
            )
        return Index(int.from_bytes(key))

    def _entry(self, key: bytes, value: bytes) -> LogEntry:
        index = self._index(key)
        try:
            entry = decode_entry(value)
        except MalformedMessage as error:
            raise CorruptLog(self.path, 0, f"entry {index} is malformed: {error}") from None
        except RemoteProtocolError as error:
            raise StorageError(
                f"{self.path}: entry {index} cannot be imported: {error}. Nothing was changed. "
                "Run the Go peer until a snapshot covers this entry, or remove the peer from "
                "the cluster and add it again with an empty folder."
            ) from None
        if entry.index != index:
            raise CorruptLog(self.path, 0, f"the key of entry {entry.index} is {index}")
        return entry


def uint64_key(value: int) -> bytes:
    """Return ``value`` as ``raft.db`` stores keys and numbers."""
    return value.to_bytes(_UINT64_BYTES, "big")
