"""The events that a Raft server reacts to: the inputs of :meth:`Machine.handle`."""

from dataclasses import dataclass, field
from typing import TypeAlias

from raft_over_libp2p.core.messages import Request, Response
from raft_over_libp2p.types import CallID, Index, ServerID, WriteID


@dataclass(frozen=True, slots=True)
class RequestReceived:
    """A request of ``peer``, which libp2p authenticated. The transport chose the ID ``call``.

    The transport has checked the header and the limits of the message (``transport.inbound``).
    The core sends exactly one ``Reply`` to each request, at once or later. If the core is dropped
    first, its owner replies.
    """

    call: CallID
    peer: ServerID
    request: Request


@dataclass(frozen=True, slots=True)
class ResponseReceived:
    """A peer responded to ``call``, which the core sent."""

    call: CallID
    response: Response


@dataclass(frozen=True, slots=True)
class CallFailed:
    """There will be no response to ``call``. The peer may have acted on it.

    ``is_unsupported`` means that the peer does not support the protocol, so it did not act.
    ``is_unsent`` means that the request never left this server.
    ``is_hung_up`` means that the peer accepted the request and closed the stream without a response.
    hashicorp/raft does that with an unknown type of request.
    """

    call: CallID
    reason: str = ""
    is_unsupported: bool = False
    is_hung_up: bool = False
    is_unsent: bool = field(default=False, repr=False)


@dataclass(frozen=True, slots=True)
class PeerConnected:
    """The connection to ``peer`` was restored, so the leader retries without waiting.

    The peer may have restarted, so the leader sends the commit index again. The transport repeats
    this event after it withheld the commit index from the peer (``transport.interface``), and when the
    peer may have restarted without losing the connection.
    """

    peer: ServerID


@dataclass(frozen=True, slots=True)
class Persisted:
    """All writes up to and including ``write`` are durable."""

    write: WriteID


@dataclass(frozen=True, slots=True)
class SpaceFreed:
    """The disk was full, and now has space again."""


@dataclass(frozen=True, slots=True)
class Applied:
    """The state machine has applied all entries up to ``index``."""

    index: Index


@dataclass(frozen=True, slots=True)
class SnapshotTaken:
    """The snapshot that ``Ready.take_snapshot`` requested at ``index`` is durable and verified."""

    index: Index
    size_bytes: int = 0
    is_disk_low: bool = False


@dataclass(frozen=True, slots=True)
class SnapshotNotTaken:
    """The snapshot could not be taken. The core requests another one after the next interval."""

    index: Index
    reason: str


@dataclass(frozen=True, slots=True)
class SnapshotLost:
    """The newest snapshot is missing or damaged. The core requests another one."""

    reason: str


@dataclass(frozen=True, slots=True)
class SnapshotStored:
    """The snapshot that was received with ``call`` is durable and verified.

    A restart ignores it until the core adopts it.
    """

    call: CallID
    is_decoded: bool = True
    """Whether the snapshot is already decoded.
    If the core adopts an undecoded snapshot, :class:`SnapshotRestored` follows."""


@dataclass(frozen=True, slots=True)
class SnapshotRestored:
    """The state machine now has the state of the snapshot that was adopted before it was decoded."""


@dataclass(frozen=True, slots=True)
class SnapshotNotStored:
    """The received snapshot is damaged, or could not be stored. Nothing changed."""

    call: CallID
    reason: str


Event: TypeAlias = (
    RequestReceived
    | ResponseReceived
    | CallFailed
    | PeerConnected
    | Persisted
    | SpaceFreed
    | Applied
    | SnapshotTaken
    | SnapshotNotTaken
    | SnapshotLost
    | SnapshotStored
    | SnapshotRestored
    | SnapshotNotStored
)
