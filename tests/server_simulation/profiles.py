"""The cluster, the settings and the kinds of faults that a seed draws."""

from __future__ import annotations

from dataclasses import dataclass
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
