"""Profiles that make otherwise rare sequences of events likely."""

import random
from dataclasses import replace

from tests.simulation.core.profile import Profile
from tests.simulation.core.storms import AIMED, RESTORE


def draw_rare(profile: Profile, dice: random.Random) -> Profile:
    """Return ``profile``, or in 8 % of the cases a special one with fewer faults of other kinds.

    In 3 %, one server bootstraps the cluster, and is removed, emptied and added again. In 5 %, users
    restore snapshots on Go leaders that do not reach a majority.
    """
    drawn = dice.random()
    if drawn >= 0.08:
        return profile
    calm = replace(
        profile,
        nonvoters=0,
        blank=0,
        client_every_s=0.3,
        drop=0.0,
        slow_network=0.0,
        slow_disk=0.0,
        partition_every_s=0.0,
        pause_every_s=0.0,
    )
    if drawn < 0.03:
        return replace(
            calm,
            voters=1,
            spares=2,
            go_peers=frozenset(),
            raft=replace(profile.raft, max_append_entries=1, snapshot_threshold=8192),
            change_every_s=0.2,
            wipe_every_s=0.2,
            snapshot_every_s=0.0,
            storms=profile.storms | {AIMED},
        )
    return replace(
        calm,
        voters=5,
        go_peers=frozenset(dice.sample(range(5), dice.randint(2, 3))),
        storms=profile.storms | {AIMED, RESTORE},
    )
