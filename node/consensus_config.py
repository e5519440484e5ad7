"""The settings of ``Consensus``."""

from dataclasses import dataclass, field
from typing import Final

from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.errors import LocalProtocolError

DIAL_TIMEOUT_S: Final = 3.0
"""The default timeout of one dial, as in IPFS Cluster's setting ``dial_peer_timeout``."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsensusConfig:
    """The settings of ``Consensus``, with IPFS Cluster's names. Times are in seconds.

    Raises:
        LocalProtocolError: a value is out of range; the message names the setting.

    """

    commit_retries: int = 2
    """Maximum attempts for an operation. It is repeated only if it was definitely not done."""
    commit_retry_delay_s: float = 0.2
    leader_timeout_s: float = 15.0
    """How long an operation waits for a leader (IPFS Cluster's ``wait_for_leader_timeout``)."""
    network_timeout_s: float = 10.0
    """How long an operation waits for the leader's answer."""
    dial_timeout_s: float = DIAL_TIMEOUT_S
    """For one attempt to connect to a peer (IPFS Cluster's ``dial_peer_timeout``)."""
    raft_max_snapshots: int = 5
    """The number of snapshots that are kept on disk."""
    raft: RaftConfig = field(default_factory=RaftConfig)

    def __post_init__(self) -> None:
        if self.commit_retries < 1:
            raise LocalProtocolError("commit_retries counts attempts; it must be at least 1")
        if self.raft_max_snapshots < 1:
            raise LocalProtocolError("raft_max_snapshots must be at least 1")
        times = ("commit_retry_delay_s", "leader_timeout_s", "network_timeout_s", "dial_timeout_s")
        for name in times:
            if not getattr(self, name) > 0:
                raise LocalProtocolError(f"{name} must be positive")
