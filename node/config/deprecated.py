"""The deprecated attributes of ``NodeConfig``."""

from __future__ import annotations

from typing import TYPE_CHECKING

from raft_over_libp2p.deprecation import warn_deprecated

if TYPE_CHECKING:
    from node.consensus_config import ConsensusConfig


def _moved(old: str, new: str = "") -> property:
    def get(config: DeprecatedSettings) -> object:
        warn_deprecated(f"NodeConfig.{old}", f"NodeConfig.consensus.{new or old}")
        return getattr(config.consensus, new or old)

    return property(get)


class DeprecatedSettings:
    """A base class of ``NodeConfig``, with the settings that moved into ``consensus``."""

    __slots__ = ()
    consensus: ConsensusConfig

    commit_attempts = _moved("commit_attempts", "commit_retries")
    commit_retry_delay_s = _moved("commit_retry_delay_s")
    leader_timeout_s = _moved("leader_timeout_s")
    network_timeout_s = _moved("network_timeout_s")
    raft_max_snapshots = _moved("raft_max_snapshots")
    raft = _moved("raft")

    def consensus_config(self) -> ConsensusConfig:
        """Deprecated: use ``consensus``."""
        warn_deprecated("NodeConfig.consensus_config", "NodeConfig.consensus")
        return self.consensus
