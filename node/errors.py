"""Errors that a command or the daemon reports to an operator, each with its exit code.

::

    NodeError                  1            the operation was not done, or the daemon ended
    |- ConfigError             2            a setting is malformed
    |- FolderError             2            a peer's folder cannot be used as asked
    |- ClusterError            1 to 5       a call of a peer or a client failed
    `- MigrationUnfinished     1 or 74      a migration was interrupted; run it again

``ClusterError`` is defined in ``node.api.errors``, and ``MigrationUnfinished`` in ``node.migration.steps``.
``IPFSError`` has no exit code: the daemon continues.
"""

from enum import Flag, IntEnum, auto
from pathlib import Path
from typing import Final


class ExitCode(IntEnum):
    """The exit codes of ``raft-node``."""

    DONE = 0
    NOT_DONE = 1
    """The operation was definitely not done."""
    USAGE = 2
    """Arguments or configuration are wrong; nothing was tried."""
    OUTCOME_UNKNOWN = 3
    """The operation may or may not be done. Check the state before you repeat it."""
    NO_LEADER = 4
    """No leader or no quorum answered, so nothing was done."""
    UNREACHABLE = 5
    """The daemon's HTTP API did not answer."""
    DURABILITY_LOST = 74
    """A write to the disk failed, in the daemon or in a command (``EX_IOERR``)."""


def _blank(kind: type[Exception]) -> Exception:
    return kind.__new__(kind)


class NodeError(Exception):
    """Base class. The message is for an operator: what failed, why, and what to do."""

    exit_code: ExitCode = ExitCode.NOT_DONE

    def __init__(self, message: str, exit_code: ExitCode | None = None) -> None:
        """Replace the class's exit code by ``exit_code`` if that is given."""
        if exit_code is not None:
            self.exit_code = exit_code
        super().__init__(message)

    def __reduce__(self) -> tuple[object, ...]:
        """Copy the error without ``__init__``, whose arguments differ from ``args`` in subclasses."""
        return _blank, (type(self),), {**vars(self), "args": self.args}


class ConfigError(NodeError):
    """A setting is malformed. The message names its source, key, value and what is allowed."""

    exit_code = ExitCode.USAGE

    def __init__(self, source: Path | str, key: str, problem: str) -> None:
        """``source`` is a file, the environment or a command; ``key`` may be empty."""
        self.source = source
        self.key = key
        self.problem = problem
        super().__init__(f"{source}: {key}: {problem}" if key else f"{source}: {problem}")


class FolderError(NodeError):
    """A peer's folder cannot be used as asked; nothing in it was changed."""

    exit_code = ExitCode.USAGE


class Cause(Flag):
    """Why something failed, as far as a decision depends on that.

    An error can have several causes: a damaged copy may be unhealable because its disk is full.
    ``node.rpc.causes`` finds them in the texts of Kubo and of other members, and ``node.api.errors``
    in those of a peer's HTTP API.
    """

    # -- of a member
    DAMAGED = auto()
    UNHEALABLE = auto()
    """The pin needs another holder."""
    HEALING_FAILED = auto()
    """The healer has given up. Without this cause, an unhealable copy may only wait for a long scan."""
    NO_SOURCE = auto()
    """The holder has asked all members for a block in vain."""
    NO_PIN = auto()
    """A verification found no copy to read."""
    DAEMON_DIED = auto()
    """The IPFS daemon died under this check, or twice under earlier ones."""
    NOT_LOADED = auto()
    """The member is still loading the pinset."""
    NO_DAEMON = auto()
    COLLECTING = auto()
    """The member accepts blocks again after its garbage collection."""
    PROMISED = auto()
    """A managed Kubo has reserved its free space for content that is still arriving."""
    NO_ROOM = auto()
    """The content does not fit within the limit of a managed Kubo, or above the floor of its disk."""
    TAKES_NO_BLOCKS = auto()
    """The member's store fetches content by itself."""
    WITHHELD = auto()
    """A member with a private Kubo gives no blocks to one that may publish them."""
    NO_CONNECTION = auto()
    SLOW_RAFT_DISK = auto()
    """The leader has seen that the member stores entries late."""
    FULL_IPFS_DISK = auto()
    """The member's own diagnosis. In contrast, ``NO_SPACE`` is any refused write, on any disk."""

    # -- of Kubo or a store
    NO_SPACE = auto()
    JOURNAL_FAILED = auto()
    """A write to the journal of Kubo's LevelDB failed. Kubo then changes no pin until it restarts."""
    IO_ERROR = auto()
    DENIED = auto()
    """The CID is on Kubo's denylist. Go and 0.3 report that as CLUSTER_ERROR, although it is no outage."""
    NOT_PINNED = auto()
    """Kubo has no pin that it could list or remove."""
    OFFLINE = auto()
    """Kubo runs with ``--offline``."""
    BLOCK_MISSING = auto()
    BLOCK_ALTERED = auto()

    # -- of a peer's HTTP API
    NOT_IN_PINSET = auto()
    BAD_FACTORS = auto()
    TOO_MANY_READS = auto()
    GO_LEADER = auto()
    """A linearisable read failed only because the leader is a Go peer."""
    KEPT_FOR_UPLOAD = auto()
    """A member postpones an unpin until an upload of the same content has ended."""


NO_CAUSE: Final = Cause(0)


class CausedError(Exception):
    """An error with a message for an operator, and with ``causes`` for the program."""

    def __init__(self, message: str = "", causes: Cause = NO_CAUSE) -> None:
        """Decisions read only ``causes``, so pass them on when you wrap an error."""
        self.causes = causes
        super().__init__(message)


class IPFSError(CausedError):
    """The IPFS daemon answered with an error."""


class IPFSUnavailable(IPFSError):
    """The IPFS daemon does not answer, or this peer has none."""
