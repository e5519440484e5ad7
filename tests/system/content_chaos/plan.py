"""The settings of a run."""

from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True)
class Plan:
    folder: Path
    seed: int
    seconds: float
    settle_s: float
    """The longest wait for all copies after the last fault."""
    scrub_interval_s: float | None
    repair_after_s: float | None
    """For both, None leaves the value that ``init`` writes."""
    program: tuple[str, ...]
    """The command that starts a peer."""
    is_hard: bool
    is_managed: bool
    dags: tuple[str, ...]
    """The names of the unusual DAGs that a hard run pins."""
    scenes: tuple[str, ...]
    """The names of the scenes with which a hard run ends."""

    @property
    def has_scenes(self) -> bool:
        """The scenes need two groups, pebble, and Kubos that the run starts itself."""
        return self.is_hard and not self.is_managed

    @property
    def destroys_blocks(self) -> bool:
        """With the default settings, the scrub and the repair would come after the end of the run."""
        return self.is_hard or not self.is_managed

    @property
    def retry_interval_s(self) -> float:
        """With the default of 12 minutes, a short run would end before a failed pin is retried."""
        return 40 if self.is_hard else 20

    @property
    def pin_timeout_s(self) -> float:
        """A retry without a pause shows only if an attempt is much shorter than the interval."""
        return 6 if self.has_scenes else 20

    @property
    def rest_s(self) -> float:
        """The length of a measurement at rest. It has room for only one retry."""
        return 0.8 * self.retry_interval_s

    @property
    def environment(self) -> dict[str, str]:
        times_s = {
            "CLUSTER_RAFTNODE_SCRUBINTERVAL": self.scrub_interval_s,
            "CLUSTER_RAFTNODE_REPAIRAFTER": self.repair_after_s,
        }
        if self.destroys_blocks:
            times_s["CLUSTER_PINRECOVERINTERVAL"] = self.retry_interval_s
            times_s["CLUSTER_IPFSHTTP_PINTIMEOUT"] = self.pin_timeout_s
        environment = {name: f"{time_s}s" for name, time_s in times_s.items() if time_s is not None}
        if not self.is_managed:
            # The watermark is low, so that members are above it in a short run, too.
            environment["CLUSTER_RAFTNODE_GCWATERMARK"] = "5" if self.is_hard else "0"
        return environment
