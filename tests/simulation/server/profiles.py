"""The cluster, the settings and the kinds of faults that a seed draws."""

from dataclasses import dataclass, replace
from random import Random

from raft_over_libp2p import RaftConfig

MOVES = (
    "crash",
    "crash_while_writing",
    "crash_new_leader",
    "stop",
    "partition",
    "fill_disk",
    "wipe",
    "wipe_witness",
    "wipe_elector",
    "swap_folder",
    "downgrade",
    "retire",
)
"""The methods of ``Nemesis`` that cause faults."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Profile:
    size: int
    founders: int
    moves: tuple[str, ...]
    calm_s: float
    """The time before the first fault. Without it, faults hit the founding and the first joins."""
    faults_s: float
    pause_s: float
    """The mean time between two faults."""
    delay_s: float
    disk_s: float
    """The longest time that a disk needs for a write."""
    member_file_survives: float
    adds_directly: float
    """The probability that the operator calls ``add_voter`` instead of ``join``."""
    reaction_s: float
    """The longest time that the operator needs to notice a wrong folder."""
    is_private: bool
    """Whether the network has a secret. Otherwise a server trusts only founders and members."""
    keeps_host: bool
    """Whether the host of a stopped server goes on, and rejects protocols like a Go peer."""
    raft: RaftConfig
    has_non_voters: bool = False
    """Whether the operator adds non-voters, and promotes and demotes members during the faults."""
    founding_s: float = 0
    """The time within which the servers start for the first time. Some crash in their first writes."""
    timeout_spread: float = 0
    """If set, each server has timeouts of its own, up to this multiple of the shortest possible."""
    forks: bool = False
    """Whether all servers but one return from older images at the end."""
    recoveries: int = 0
    """How often the cluster loses servers for good after the faults, and is recovered."""
    shrinks: bool = False
    """Whether the operator removes voters at the end, while others are dead."""
    slow_disks: bool = False
    """Whether the disks become slow at the end, and then hang."""
    lost_files: bool = False
    """Whether files are deleted under the running servers at the end."""
    small_disks: bool = False
    """Whether the limits of the log are a thousandth, and large operations fill the disks at the end."""
    bursts: bool = False
    """Whether clients write without a pause, also at the end, while followers stall."""
    old_every: int = 0
    """If set, every so many servers lack the current protocol for forwarded operations."""

    def with_operations(self, rng: Random) -> Profile:
        """Return this profile with some of the things that operators do to a cluster."""
        has_own_timeouts = rng.random() < 0.4
        return replace(
            self,
            size=max(self.size, rng.choice([2, 3, 5])),
            faults_s=rng.choice([2, 6]),
            delay_s=rng.choice([self.delay_s, 0.15 if has_own_timeouts else self.delay_s]),
            has_non_voters=rng.random() < 0.4,
            founding_s=rng.choice([0, 0, 0.3, 4]),
            timeout_spread=rng.choice([1.5, 4, 12]) if has_own_timeouts else 0,
            recoveries=rng.choice([0, 1, 1, 2, 3]),
            shrinks=rng.random() < 0.4,
        )

    @staticmethod
    def draw(rng: Random) -> Profile:
        size = rng.choice([2, 3, 3, 3, 3, 3, 4, 5])
        return Profile(
            size=size,
            founders=min(size, rng.choice([1, 1, 1, 2, 3, 3])),
            moves=tuple(rng.sample(MOVES, rng.randint(2, 8))),
            calm_s=rng.choice([0, 0, 2, 4]),
            faults_s=rng.choice([6, 10, 16]),
            pause_s=rng.choice([0.2, 0.5, 1.5]),
            delay_s=rng.choice([0, 0.002, 0.025]),
            disk_s=rng.choice([0, 0.005, 0.08]),
            member_file_survives=rng.choice([0, 0.5, 1]),
            adds_directly=rng.choice([0, 0, 0.7]),
            reaction_s=rng.choice([0, 0, 6]),
            is_private=rng.random() < 0.6,
            keeps_host=rng.random() < 0.4,
            raft=RaftConfig(
                commit_timeout_s=0.5,
                leader_lease_timeout_s=rng.choice([0.5, 1.0]),
                max_append_entries=rng.choice([1, 4, 64]),
                trailing_logs=rng.choice([0, 4, 1000]),
                snapshot_interval_s=2,
                snapshot_threshold=rng.choice([8, 1000]),
                join_timeout_s=4,
                pre_vote_disabled=rng.random() < 0.2,
            ),
        )
