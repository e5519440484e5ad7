"""The progress and the results of ``drain``, ``repair``, ``rebalance`` and ``verify``."""

from collections.abc import Mapping

from msgspec import field

from node.api.errors import ClusterError
from node.api.results import Result


class UnfinishedPins(Result, frozen=True, kw_only=True):
    """The pins that are unfinished for the same reason."""

    count: int
    examples: Mapping[str, str]
    """Some of their CIDs, each with the status on the holders that lack the content."""


class MemberShare(Result, frozen=True, kw_only=True):
    """The pinned bytes of one member before and after a rebalance."""

    id: str
    name: str
    limit_bytes: int
    before_bytes: int
    after_bytes: int


class MoveProgress(Result, frozen=True, kw_only=True):
    """Numbers of pins in the latest round of a drain, a repair or a rebalance."""

    total: int
    checked: int
    changed: int
    """Got other holders in any round, or would get them in a dry run."""
    unfinished: int
    """Are waiting, stuck, or both."""
    waiting: int
    """Are allocated to members that do not store them yet."""
    stuck: int
    """Cannot finish without the operator."""
    without_copy: int
    """No holder confirms them. A member that is drained does not count."""
    changed_bytes: int = 0
    """The bytes that a rebalance began to move in any round, or would move in a dry run."""
    missing_bytes: int = 0
    """The room that the members lack for the stuck pins."""
    unsized: int = 0
    """Have no known size, so a rebalance does not move them."""
    shares: tuple[MemberShare, ...] = ()
    """The members of a rebalance, once a round has ended."""
    reasons: Mapping[str, UnfinishedPins] = field(default_factory=dict)
    """Why pins are unfinished."""
    warning: str = ""
    """A warning for the operator, for example that a drained Go member still takes new pins."""
    is_complete: bool
    """The round has ended."""
    is_done: bool
    """The round has ended, and no further one is needed."""


class Unfinished(ClusterError):
    """A drain, a repair or a rebalance has stopped early. Its moves stay, and the same call continues it."""

    def __init__(self, message: str, progress: MoveProgress) -> None:
        self.progress = progress
        """The latest counts, with the reasons."""
        super().__init__(message)


class VerifiedCopy(Result, frozen=True, kw_only=True):
    """What one holder found."""

    peer: str
    """The holder's peer ID. It is empty if the condition concerns the whole pin."""
    peername: str
    condition: str
    """``whole``, ``healed``, ``damaged``, ``missing``, ``not_checked`` or ``not_pinned``."""
    reason: str


class VerifiedPin(Result, frozen=True, kw_only=True):
    """A pin of which some copy was not whole."""

    cid: str
    name: str
    copies: tuple[VerifiedCopy, ...]


class Verification(Result, frozen=True, kw_only=True):
    """``total``, ``checked`` and ``not_pinned`` count pins, and the other numbers count copies."""

    total: int = 0
    """It grows while named CIDs are read, and with the parts of sharded files."""
    checked: int = 0
    whole: int = 0
    healed: int = 0
    damaged: int = 0
    missing: int = 0
    not_checked: int = 0
    """The copies that nobody has read, for example on a Go member or on one that is down."""
    not_pinned: int = 0
    findings: tuple[VerifiedPin, ...] = ()
    """The result has the first 1000 findings. A progress has those since the previous one."""
    is_complete: bool = False

    @property
    def is_whole(self) -> bool:
        """Whether each copy of each pin was checked, and is whole now."""
        doubts = self.damaged + self.missing + self.not_checked + self.not_pinned
        return self.is_complete and not doubts
