"""The errors of this package, each with the outcome of the operation that raised it.

There are three outcomes: the operation *was not applied*, it *may have been applied* (*unknown*),
or there was no operation.

::

    RaftError
    |- NotLeader                   not applied: this server does not lead
    |  |- ForwardingUnsupported    not applied: the leader takes no operations from followers
    |  `- ReadIndexUnsupported     not read: the leader supports no linearisable reads of followers
    |- NoLeader                    not applied: no leader was found in time
    |- ProposalRefused             not applied: a limit, a full disk, or a shutdown
    |  |- TransferInProgress       not applied: the leader transfers its leadership; try again
    |  |- NotAMember               not done: the peer is not in the configuration
    |  |- PeerNotAdded             not added: the peer does not answer or does not follow the leader
    |  `- ChangeConflict           not changed: the current members or leader do not allow it
    |     `- ChangeInProgress      not changed: another change is open, or a peer is loading; try again
    |- OutcomeUnknown              unknown: leadership was lost, or a timeout expired
    |  `- RequestExpired           unknown, and another attempt with the same ID cannot find out
    |- NoState                     not read: no operation was committed yet
    |  `- NotReady                 not read: this server still loads its state; try again
    |- InconsistentState           not read: a committed entry could not be applied
    |- LocalProtocolError          not applied: the calling program broke a rule
    |- RemoteProtocolError         a peer broke a rule
    |  |- FrameTooLarge
    |  |- MalformedMessage
    |  |- UnsupportedVersion
    |  `- PeerIDMismatch
    |- UnauthorisedPeer            a peer exceeded its permissions
    |- StorageError                the data folder is unusable
    |  |- DataDirLocked
    |  |- ClusterExists            a founder has lost its folder
    |  |  `- StateLost             the folder is not the one with which this server was a member
    |  |- LogForked                the leader contradicts committed entries: keep the folder
    |  |- CorruptLog
    |  |- CorruptSnapshot
    |  |- DiskFull                 not written
    |  |- TooManyOpenFiles         not written or read, and nothing was lost
    |  `- DurabilityLost           unknown whether written: the server must stop
    `- InvariantViolation          a bug in this package: the process must stop
"""

from collections.abc import Collection, Mapping
from typing import Final

from raft_over_libp2p.types import ServerID

# hashicorp/raft sends errors as plain text. These are the texts that this package compares or
# sends.
GO_UNKNOWN_COMMAND: Final = "unexpected command"
"""Part of the response to an unknown type of request, such as a pre-vote before version 1.7."""
GO_UNSUPPORTED_PROTOCOL: Final = "operation not supported with current protocol version"
"""The response to a request with an unsupported protocol version."""
GO_UNSUPPORTED_SNAPSHOT: Final = "unsupported snapshot version"
"""Start of the response to a snapshot with an unsupported version; the version follows."""

REJOIN_ADVICE: Final = (
    "Remove this peer from its cluster, and add it again with an empty folder. Never use an old copy of "
    "the folder: the peer could vote twice. If it was the only member, move the folder away (raft-node state "
    "cleanup), and start a new cluster from a snapshot (raft-node snapshot restore)."
)
"""What to do about a damaged folder."""
READ_ONLY_ADVICE: Final = (
    "Under systemd, add its folder to ReadWritePaths= of the unit. Otherwise, check the disk and how it "
    "is mounted."
)
"""What to do about a read-only file system. A unit may cause that, and so may errors of the disk."""


def still_loading(servers: Collection[str]) -> str:
    """Return the reason why a change has to wait for ``servers``."""
    verb = "is" if len(servers) == 1 else "are"
    return f"{', '.join(sorted(servers))} {verb} still loading a snapshot; try again afterwards"


def _blank(kind: type[Exception]) -> Exception:
    return kind.__new__(kind)


class RaftError(Exception):
    """Base class of all errors of this package."""

    def __reduce__(self) -> tuple[object, ...]:
        """Copy the error without ``__init__``, whose arguments differ from ``args`` in subclasses."""
        return _blank, (type(self),), {**vars(self), "args": self.args}


class NotLeader(RaftError):
    """The operation was not applied, because this server is not the leader."""

    def __init__(self, leader: ServerID | None = None, message: str = "") -> None:
        """Create the error; ``leader`` is the current leader if this server knows it."""
        self.leader = leader
        who = f"; the leader is {leader}" if leader else ", and does not know the leader"
        super().__init__(message or f"this server is not the leader{who}")


class ForwardingUnsupported(NotLeader):
    """The operation was not applied: the leader, such as a Go peer, takes none from followers."""

    def __init__(self, leader: ServerID) -> None:
        """Create the error; ``leader`` is the current leader."""
        super().__init__(
            leader, f"the leader {leader} does not support forwarded operations; apply them there"
        )


class ReadIndexUnsupported(NotLeader):
    """Nothing was read: the leader, such as a Go peer, supports no linearisable reads of followers.

    Either read on the ``leader``, or read the local state, which may be stale.
    """

    def __init__(self, leader: ServerID) -> None:
        """Create the error; ``leader`` is the current leader."""
        super().__init__(
            leader, f"the leader {leader} does not support linearisable reads of its followers"
        )


class ProposalRefused(RaftError):
    """The operation was not applied: a limit was reached, the disk is full, or the server stops."""


class TransferInProgress(ProposalRefused):
    """The leader transfers its leadership. Try again at the new leader."""


class NotAMember(ProposalRefused):
    """The peer to remove, or the one that was to be ready, is not in the cluster's configuration."""


class PeerNotAdded(ProposalRefused):
    """The peer to add does not answer, or does not follow the leader. It is not a member."""


class ChangeConflict(ProposalRefused):
    """The current members or the current leader do not allow this change of members or leader."""


class ChangeInProgress(ChangeConflict):
    """Another change of the members is not committed yet, or a member is not ready. Try again later."""


class OutcomeUnknown(RaftError):
    """The operation may have been applied, or may still be. Read the state before you repeat it."""


class RequestExpired(OutcomeUnknown):
    """This call applied nothing, but earlier calls with the same request ID may have.

    The log was compacted beyond the index from which the request ID is valid, so it does not show
    whether the operation was applied. If no earlier call was cancelled or raised
    ``OutcomeUnknown``, the operation was not applied: repeat it with a new ID. Otherwise read the
    state.
    """


class NoLeader(RaftError):
    """The operation was not applied, because no leader was found in time."""

    def __init__(self, message: str, unreachable: Mapping[ServerID, str] | None = None) -> None:
        """Create the error; ``unreachable`` maps unreachable voters to the reasons."""
        self.unreachable: dict[ServerID, str] = dict(unreachable or {})
        if self.unreachable:
            reasons = "; ".join(f"{peer}: {why}" for peer, why in self.unreachable.items())
            message = f"{message} (unreachable: {reasons})"
        super().__init__(message)


class NoState(RaftError):
    """There is no state to read, because no operation was committed yet."""


class NotReady(NoState):
    """Nothing was read, because this server still loads its state. Try again, or ask another member."""


class InconsistentState(RaftError):
    """The state cannot be read, because a committed entry could not be applied.

    A rollback entry or a snapshot makes the state consistent again.
    """


class LocalProtocolError(RaftError):
    """The calling program broke a rule of the API. The call had no effect."""


class RemoteProtocolError(RaftError):
    """A peer sent something that the protocol does not allow. Its stream is closed."""


class FrameTooLarge(RemoteProtocolError):
    """A message exceeds a size limit."""


class MalformedMessage(RemoteProtocolError):
    """A message cannot be decoded."""


class UnsupportedVersion(RemoteProtocolError):
    """A message or a snapshot has an unsupported version."""


class PeerIDMismatch(RemoteProtocolError):
    """A message names another sender than the peer that libp2p authenticated."""


class UnauthorisedPeer(RaftError):
    """A peer made a request that it is not allowed to make."""


class StorageError(RaftError):
    """Base class of problems with the data folder."""


class DataDirLocked(StorageError):
    """Another process uses the data folder."""


class ClusterExists(StorageError):
    """A founder's folder is empty, but its cluster already runs. Nothing was written to the log."""

    def __init__(self, path: str, server_id: ServerID, peer: ServerID) -> None:
        """Create the error; ``peer`` is a founder that has a log."""
        super().__init__(
            f"{path} is empty, but the founder {peer} already has a log. If the path is wrong, correct "
            f"it. To add this server with an empty folder: call remove_server({server_id!r}) on the "
            "leader, start this server with only other members as founders, and call join on the leader."
        )


class StateLost(ClusterExists):
    """This server was a member of a cluster, and its folder does not contain the state that it had."""

    def __init__(self, message: str) -> None:
        """Create the error; ``message`` says how to continue."""
        StorageError.__init__(self, message)


class LogForked(StorageError):
    """The leader contradicts entries that this server has committed. Its folder may have their only copy."""


class CorruptLog(StorageError):
    """The log or the vote is damaged in a way that no crash explains. Nothing was changed."""

    def __init__(self, path: str, offset: int, why: str) -> None:
        """Create the error; the damage is at byte ``offset`` of the file ``path``."""
        self.path = path
        self.offset = offset
        super().__init__(
            f"{path} is damaged at byte {offset}: {why}. Nothing was changed. {REJOIN_ADVICE}"
        )


class CorruptSnapshot(StorageError):
    """A snapshot is damaged."""


class DiskFull(StorageError):
    """Nothing was written, because the disk is full."""


class TooManyOpenFiles(StorageError):
    """The process has no file descriptor left. Nothing was lost."""


class DurabilityLost(StorageError):
    """A write or an fsync failed, so the contents of the disk are unknown. Stop the server."""


class FilesLost(StorageError):
    """Files of a running server were deleted, moved or replaced. The server stops, and saves what it has.

    The message says whether it can simply start again.
    """


class InvariantViolation(RaftError):
    """An internal invariant does not hold. This is a bug in this package; stop the process."""


def invariant(holds: bool, message: str) -> None:  # noqa: FBT001 - reads like assert
    """Raise :class:`InvariantViolation` unless ``holds``. Unlike ``assert``, ``-O`` keeps it."""
    if not holds:
        raise InvariantViolation(message)
