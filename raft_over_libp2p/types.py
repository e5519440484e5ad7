"""Basic types: identifiers, log entries and configurations.

The names are those of hashicorp/raft, which operators know.
"""

from dataclasses import dataclass
from enum import IntEnum
from typing import Final, NewType

from msgspec import Struct

ServerID = NewType("ServerID", str)
"""A libp2p peer ID in text form (``12D3Koo...``). It is also the server's address."""
Term = NewType("Term", int)
Index = NewType("Index", int)
CallID = NewType("CallID", int)
"""Identifies a call. Outbound and inbound calls have separate numbers."""
WriteID = NewType("WriteID", int)
"""Identifies a :class:`~raft_over_libp2p.core.ready.Write`. Later writes have larger IDs."""

NO_INDEX: Final = Index(0)
"""The index before the first entry."""
NO_TERM: Final = Term(0)


ZERO_GO_TIME: Final = b"\x01" + bytes(12) + b"\xff\xff"
"""Go's zero ``time.Time`` in ``MarshalBinary`` form (15 bytes)."""


@dataclass(frozen=True, slots=True, order=True)
class LogPosition:
    """Term and index of an entry. Positions compare by term, then by index, as Raft compares logs."""

    term: Term
    index: Index


class LogType(IntEnum):
    """The type of a log entry (hashicorp/raft ``LogType``). The numbers are part of the protocol."""

    COMMAND = 0
    NOOP = 1
    ADD_PEER_DEPRECATED = 2
    REMOVE_PEER_DEPRECATED = 3
    BARRIER = 4
    CONFIGURATION = 5


CONFIGURATION_TYPES: Final = (
    LogType.CONFIGURATION,
    LogType.ADD_PEER_DEPRECATED,
    LogType.REMOVE_PEER_DEPRECATED,
)
"""The types of entries that contain a configuration.

Protocol versions 0 and 1 wrote the deprecated types. Despite their names, each of them contains the
addresses of all voters. This package only reads them."""


class LogEntry(Struct, eq=False, gc=False):
    """An entry of the replicated log. Do not modify it.

    ``appended_at`` is the leader's wall clock in Go's ``MarshalBinary`` form. ``encoded`` is the
    entry's canonical msgpack form. ``wire.log_entry`` creates it once, and it is then written to
    the log file and to every AppendEntries. Equality ignores it.

    This is not a dataclass: a ``Struct`` is created in C, and the garbage collector ignores it.
    """

    index: Index
    term: Term
    type: LogType = LogType.COMMAND
    data: bytes = b""
    extensions: bytes = b""
    appended_at: bytes = ZERO_GO_TIME
    encoded: bytes | None = None

    def _key(self) -> tuple[int, int, int, bytes, bytes, bytes]:
        return (self.index, self.term, self.type, self.data, self.extensions, self.appended_at)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, LogEntry) and self._key() == other._key()

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:
        return hash((self.index, self.term))

    def __repr__(self) -> str:
        return f"LogEntry({self.index}, term={self.term}, {self.type.name}, {len(self.data)} bytes)"

    @property
    def size(self) -> int:
        """Size for the limits of windows and caches: the payload plus a fixed overhead."""
        return len(self.data) + len(self.extensions) + 96


class Suffrage(IntEnum):
    """Whether a server votes (hashicorp/raft ``ServerSuffrage``), as encoded in messages."""

    VOTER = 0
    NONVOTER = 1
    STAGING = 2


@dataclass(frozen=True, slots=True)
class Server:
    """A member of a configuration. ``address`` is its ID, or its multiaddrs (``Raft.join``)."""

    id: ServerID
    address: str
    suffrage: Suffrage = Suffrage.VOTER


@dataclass(frozen=True, slots=True)
class Configuration:
    """The members of a cluster, in the order of the log entry."""

    servers: tuple[Server, ...] = ()

    @staticmethod
    def of_voters(*ids: ServerID) -> Configuration:
        """Return a configuration with ``ids`` as voters, whose addresses are equal to their IDs."""
        return Configuration(tuple(Server(server_id, server_id) for server_id in ids))

    @property
    def voters(self) -> tuple[ServerID, ...]:
        """IDs of the voters, in order."""
        return tuple(s.id for s in self.servers if s.suffrage is Suffrage.VOTER)

    @property
    def ids(self) -> tuple[ServerID, ...]:
        """IDs of all members, in order."""
        return tuple(s.id for s in self.servers)

    def suffrage(self, server_id: ServerID) -> Suffrage | None:
        """Return the suffrage of ``server_id``; None if it is no member."""
        return next((s.suffrage for s in self.servers if s.id == server_id), None)

    def address(self, server_id: ServerID) -> str:
        """Return the address of ``server_id``; the ID itself if it is no member."""
        return next((s.address for s in self.servers if s.id == server_id), server_id)

    def is_voter(self, server_id: ServerID) -> bool:
        """Tell whether ``server_id`` is a voter."""
        return self.suffrage(server_id) is Suffrage.VOTER

    def has(self, server_id: ServerID) -> bool:
        """Tell whether ``server_id`` is a member, voting or not."""
        return any(s.id == server_id for s in self.servers)

    def quorum(self) -> int:
        """Return the number of voters in a majority (1 for an empty configuration)."""
        return len(self.voters) // 2 + 1
