"""Draws accepted settings with which a healthy cluster has to keep its leader."""

from collections.abc import Sequence
from dataclasses import replace
from random import Random

from raft_over_libp2p import RaftConfig


def longest_pause_s(config: RaftConfig) -> float:
    """Return the longest pause between heartbeats that the manual promises."""
    return min(config.heartbeat_timeout_s / 5, 0.4 * config.leader_lease_timeout_s, 0.5)


def draw_timeouts(
    rng: Random, bases: Sequence[RaftConfig], floor_s: float, *, spread: float
) -> list[RaftConfig]:
    """Return ``bases`` with timeouts of their own, from just above ``floor_s`` to ``spread`` times that.

    Each heartbeat timeout exceeds the longest pause of every server.
    """

    def draw_s() -> float:
        return floor_s * rng.choice([1.01, spread, 1.01 * spread ** rng.random()])

    while True:
        configs = []
        for base in bases:
            lease_s, heartbeat_s, election_s = sorted(draw_s() for _ in range(3))
            configs.append(
                replace(
                    base,
                    leader_lease_timeout_s=lease_s,
                    heartbeat_timeout_s=heartbeat_s,
                    election_timeout_s=election_s,
                    commit_timeout_s=rng.choice([base.commit_timeout_s, draw_s()]),
                )
            )
        if max(map(longest_pause_s, configs)) < min(each.heartbeat_timeout_s for each in configs):
            return configs
