"""Recommends Raft timeouts for the round trips that the leader measures, and after a lease has expired."""

import math
from typing import Final

from node.config.sections.consensus import NEW_LEASE_S
from raft_over_libp2p.config import RaftConfig

_ROUND_TRIPS: Final = 10
"""As etcd recommends. TCP can repeat a lost packet twice in this time."""
TIMEOUT_KEYS: Final = ("heartbeat_timeout", "election_timeout", "leader_lease_timeout")


def fitting_timeout_s(round_trip_s: float) -> int:
    """Return the whole seconds that each of the three timeouts should have at least."""
    return math.ceil(_ROUND_TRIPS * round_trip_s)


def lease_advice(name: str, expired_lease_s: float, config: RaftConfig) -> list[str]:
    """Advise a longer leader lease if the member ``name`` stepped down with one below ``NEW_LEASE_S``."""
    if expired_lease_s >= NEW_LEASE_S:
        return []
    *others, lease = TIMEOUT_KEYS
    keys = [*(key for key in others if getattr(config, f"{key}_s") < NEW_LEASE_S), lease]
    cause = f"{name} stopped leading after {expired_lease_s * 1000:.0f} ms without answers"
    return [f"{cause}: set {' and '.join(keys)} to {NEW_LEASE_S}s on all members"]


def timeout_advice(round_trip_s: float, config: RaftConfig) -> list[str]:
    """Return a sentence for each timeout that is too short for ``round_trip_s``."""
    if config.leader_lease_timeout_s >= _ROUND_TRIPS * round_trip_s:  # the shortest of the three
        return []
    needed_s = fitting_timeout_s(round_trip_s)
    return [
        f"a round trip takes {round_trip_s * 1000:.0f} ms: set {key} to {needed_s}s on all members"
        for key in TIMEOUT_KEYS
        if getattr(config, f"{key}_s") < needed_s
    ]
