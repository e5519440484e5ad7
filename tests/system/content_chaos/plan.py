"""The settings of a run."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True)
class Plan:
    folder: Path
    seed: int
    seconds: float
    settle_s: float
    """The longest wait for all copies after the last fault."""
    scrub_interval_s: float
    repair_after_s: float
    program: tuple[str, ...]
    """The command that starts a peer."""
    is_hard: bool
    dags: tuple[str, ...]
    """The names of the unusual DAGs that a hard run pins."""
    scenes: tuple[str, ...]
    """The names of the scenes with which a hard run ends."""

    @property
    def retry_interval_s(self) -> float:
        """With the default of 12 minutes, a short run would end before a failed pin is retried."""
        return 40 if self.is_hard else 20

    @property
    def pin_timeout_s(self) -> float:
        """A retry without a pause shows only if an attempt is much shorter than the interval."""
        return 6 if self.is_hard else 20

    @property
    def rest_s(self) -> float:
        """The length of a measurement at rest. It has room for only one retry."""
        return 0.8 * self.retry_interval_s

    @property
    def environment(self) -> dict[str, str]:
        return {
            "CLUSTER_RAFTNODE_SCRUBINTERVAL": f"{self.scrub_interval_s}s",
            "CLUSTER_RAFTNODE_REPAIRAFTER": f"{self.repair_after_s}s",
            "CLUSTER_PINRECOVERINTERVAL": f"{self.retry_interval_s}s",
            "CLUSTER_IPFSHTTP_PINTIMEOUT": f"{self.pin_timeout_s}s",
            # The watermark is low, so that members are above it in a short run, too.
            "CLUSTER_RAFTNODE_GCWATERMARK": "5" if self.is_hard else "0",
        }
