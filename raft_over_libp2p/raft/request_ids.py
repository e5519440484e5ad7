"""Request IDs, with which a caller can repeat an operation without applying it twice.

A request ID is stored at the start of the log entry's ``Extensions``, which every server keeps,
also Go's::

    f5 72 6c 70 2f 69 64 01     magic, version 1
    value                       16 bytes
    since                       8 bytes, big-endian
    the caller's own extensions

The leader rejects duplicates before it appends an entry. Followers do not check for duplicates,
because Go servers apply every committed entry. The leader's check is sufficient:

- An ID that is not in the leader's log is not committed (leader completeness).
- Once the leader's entry for an ID is committed, no server with an older entry for that ID can
  become leader (log matching).

So at most one entry per ID is committed, as long as the leader's log reaches back to ``since``. The
entries of a forwarded batch share one ID, and count as one entry here (``raft.forwarding``).
"""

import math
import secrets
from collections import OrderedDict, deque
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Any, Final

from raft_over_libp2p import limits
from raft_over_libp2p.core.interfaces import LogReader
from raft_over_libp2p.core.ready import Write
from raft_over_libp2p.errors import LocalProtocolError
from raft_over_libp2p.types import NO_INDEX, Index, LogEntry

_MAGIC: Final = b"\xf5rlp/id\x01"
_VALUE_BYTES: Final = 16
_SINCE_BYTES: Final = 8
REQUEST_ID_BYTES: Final = len(_MAGIC) + _VALUE_BYTES + _SINCE_BYTES
"""What a request ID adds to the size of an entry."""
_VALUE: Final = slice(len(_MAGIC), len(_MAGIC) + _VALUE_BYTES)


@dataclass(frozen=True, slots=True)
class RequestID:
    """Identifies one operation of one caller, over all attempts.

    ``since`` is the index of an entry that was committed before the ID was created, so only later
    entries can contain the operation. A leader whose log was compacted beyond ``since`` cannot tell
    whether the operation was applied, and raises ``RequestExpired``. To survive a crash, a caller
    can store ``str(request_id)`` before it sends the operation, and restore it with :meth:`parse`.

    Raises:
        LocalProtocolError: ``value`` does not have 16 bytes, or ``since`` is out of range.

    """

    value: bytes
    since: Index

    def __post_init__(self) -> None:
        if len(self.value) != _VALUE_BYTES:
            raise LocalProtocolError(
                f"a request ID has {_VALUE_BYTES} bytes, not {len(self.value)}"
            )
        if not 0 <= self.since < 1 << (8 * _SINCE_BYTES):
            raise LocalProtocolError(f"a request ID cannot be valid since entry {self.since}")

    @staticmethod
    def new(since: Index) -> RequestID:
        """Return a new ID. ``since`` is any committed index, such as that of your last operation.

        A recent index is better: the ID expires when the log is compacted beyond it.
        """
        return RequestID(secrets.token_bytes(_VALUE_BYTES), since)

    @staticmethod
    def parse(text: str) -> RequestID:
        """Return the ID whose ``str`` is ``text``.

        Raises:
            LocalProtocolError: ``text`` is not a request ID.

        """
        value, _, since = text.partition("-")
        try:
            return RequestID(bytes.fromhex(value), Index(int(since)))
        except ValueError as error:
            raise LocalProtocolError(f"{text[:80]!r} is not a request ID") from error

    def __str__(self) -> str:
        return f"{self.value.hex()}-{self.since}"


@dataclass(frozen=True, slots=True, kw_only=True)
class AppliedOnce[Result]:
    """The result of ``Raft.apply_once``. The operation was applied once, at ``index``."""

    index: Index
    is_new: bool
    """Whether this call appended the operation; otherwise an earlier call did."""
    has_result: bool
    """Whether ``result`` is known. Results of earlier calls are kept only for some time."""
    result: Result | None


class RequestState(Enum):
    """The outcome of an operation with a request ID, according to the leader's log."""

    DONE = "done"
    """Applied, and durable on a majority."""
    NOT_DONE = "not done"
    """Not in the log. Only calls that still run, and later ones, can apply it."""
    TOO_OLD = "too old to tell"
    """The log was compacted beyond the index from which the ID is valid. Read the state instead."""


@dataclass(frozen=True, slots=True)
class RequestOutcome:
    """The result of :meth:`Raft.outcome`. ``index`` is that of the entry, if the operation is done."""

    state: RequestState
    index: Index | None = None


def frame_request(request: RequestID, extensions: bytes) -> bytes:
    """Return an entry's extensions with ``request`` before the caller's own ``extensions``."""
    since = request.since.to_bytes(_SINCE_BYTES, "big")
    return _MAGIC + request.value + since + extensions


def is_framed(extensions: bytes) -> bool:
    """Tell whether an entry's extensions start with a request ID."""
    return len(extensions) >= REQUEST_ID_BYTES and extensions.startswith(_MAGIC)


def split_extensions(extensions: bytes) -> tuple[RequestID | None, bytes]:
    """Return the request ID in an entry's extensions, if any, and the caller's own extensions."""
    if not is_framed(extensions):
        return None, extensions
    rest = extensions[len(_MAGIC) :]
    since = int.from_bytes(rest[_VALUE_BYTES : _VALUE_BYTES + _SINCE_BYTES], "big")
    request = RequestID(rest[:_VALUE_BYTES], Index(since))
    return request, rest[_VALUE_BYTES + _SINCE_BYTES :]


class RequestTable:
    """The request IDs in this server's log, and the results of the latest operations. Bounded."""

    def __init__(self) -> None:
        self._placed: deque[tuple[Index, bytes]] = deque()
        """Index and value of each ID, ascending by index. Each value occurs once."""
        self._index_of: dict[bytes, Index] = {}
        self._results: OrderedDict[bytes, Any] = OrderedDict()
        self.known_after = NO_INDEX
        """The table contains all IDs in entries after this index, and none before it."""

    @staticmethod
    def of_log(log: LogReader) -> RequestTable:
        """Return a table with the request IDs in the newest entries of ``log``.

        Raises:
            CorruptLog: an entry is damaged.

        """
        table = RequestTable()
        last = log.last_index()
        low = max(log.first_index(), last - limits.MAX_ENTRIES_READ_FOR_REQUESTS + 1)
        table.known_after = Index(low - 1)
        while low <= last:
            entries = log.entries(Index(low), last, limits.MIB)
            for entry in entries:
                if entry.extensions:
                    table._add_entry(entry)
            low = entries[-1].index + 1
        return table

    def follow(self, write: Write, keeps_after: float = math.inf) -> None:
        """Update the table for a change of the log.

        IDs after the index ``keeps_after`` outlast their entries, which may have left the log for their size.
        """
        if write.reset_to is not None:
            self._truncate(NO_INDEX)
            self.known_after = Index(write.reset_to - 1)
        elif write.truncate_from is not None:
            self._truncate(write.truncate_from)
        for entry in write.append:
            if entry.extensions:
                self._add_entry(entry)
        if write.remove_prefix is not None:
            self._remove_up_to(Index(int(min(write.remove_prefix, keeps_after))))

    def appended(self, request: RequestID, index: Index) -> None:
        """Record that the core appended ``request`` at ``index``, before :meth:`follow` reports it."""
        self._add(request.value, index)

    def applied(self, entries: Sequence[LogEntry], results: Sequence[Any]) -> None:
        """Store the results of the applied ``entries`` that have a request ID."""
        if not self._index_of:
            return
        for entry, result in zip(entries, results, strict=True):
            value = entry.extensions[_VALUE]
            if self._index_of.get(value) == entry.index:
                self._results[value] = result
                if len(self._results) > limits.MAX_REQUEST_RESULTS:
                    self._results.popitem(last=False)

    def find(self, request: RequestID) -> Index | None:
        """Return the index of the entry with ``request``, or None if the table does not contain it."""
        return self._index_of.get(request.value)

    def reaches(self, request: RequestID) -> bool:
        """Tell whether the table covers every entry that may contain ``request``."""
        return request.since >= self.known_after

    def has_result(self, request: RequestID) -> bool:
        """Tell whether the table still has the result of ``request``."""
        return request.value in self._results

    def result(self, request: RequestID) -> Any:  # noqa: ANN401 - the state machine chooses the type
        """Return the result of ``request``. Requires :meth:`has_result`."""
        return self._results[request.value]

    def _add_entry(self, entry: LogEntry) -> None:
        if is_framed(entry.extensions):
            self._add(entry.extensions[_VALUE], entry.index)

    def _add(self, value: bytes, index: Index) -> None:
        if value in self._index_of:
            return
        self._placed.append((index, value))
        self._index_of[value] = index
        if len(self._placed) > limits.MAX_REQUEST_IDS:
            self._remove_up_to(self._placed[0][0])

    def _truncate(self, first_removed: Index) -> None:
        while self._placed and self._placed[-1][0] >= first_removed:
            self._remove(self._placed.pop()[1])
        if first_removed <= self.known_after:
            # All entries that the table did not cover were removed too.
            self.known_after = Index(max(first_removed - 1, NO_INDEX))

    def _remove_up_to(self, index: Index) -> None:
        while self._placed and self._placed[0][0] <= index:
            self._remove(self._placed.popleft()[1])
        self.known_after = max(self.known_after, index)

    def _remove(self, value: bytes) -> None:
        del self._index_of[value]
        self._results.pop(value, None)
