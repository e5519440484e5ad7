"""The order in which the streams of one connection send, when the link is too slow for all."""

from enum import Enum, auto


class Priority(Enum):
    """The send priority of a stream. Only the muxer in ``raft_over_libp2p.host`` obeys it."""

    URGENT = auto()
    """Heartbeats, votes and responses. They overtake all waiting writes, so they must be small."""
    HIGH = auto()
    """Entries, snapshots and circuits. Their share of the link does not shrink as other streams open."""
    NORMAL = auto()
    """Content, and every protocol other than Raft."""
