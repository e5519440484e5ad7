"""The cluster that a seed simulates: its size, its settings and its faults."""

import random
from dataclasses import dataclass, field, replace

from raft_over_libp2p.config import RaftConfig
from tests.simulation.core.real_disk_profile import RealDiskProfile

FAULT_KINDS = (
    "drop",
    "duplicate",
    "slow_network",
    "reset",
    "partition",
    "crash",
    "crash_at_write",
    "slow_disk",
    "disk_full",
    "pause",
    "clock_drift",
    "timeout_now",
    "stranger",
    "change",
    "wipe",
    "hand_over",
    "snapshot",
    "slow_snapshot",
    "snapshot_broken",
    "snapshot_damaged",
    "snapshot_fails",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Profile:
    """Probabilities are per message, write or server. ``*_every_s`` are mean intervals; 0 means never."""

    voters: int = 3
    nonvoters: int = 0
    spares: int = 0
    """Servers with an empty log that are not members until they are added."""
    blank: int = 0
    """Members that start with an empty log, and get the entries from a bootstrapped one."""
    raft: RaftConfig = field(default_factory=RaftConfig)
    latency_s: tuple[float, float] = (0.0005, 0.005)
    call_timeout_s: float = 2.0
    flush_s: tuple[float, float] = (0.0002, 0.004)
    turn_s: float = 0.0
    """Maximum time to collect inputs for one turn of the core; 0 means a turn for each input."""
    apply_s: float = 0.0
    client_every_s: float = 0.1
    proposal_size: int = 1
    read_share: float = 0.2
    fails_alone: bool = False
    """Whether calls fail one by one. Otherwise all calls on a stream fail together."""
    has_small_limits: bool = False
    """Whether the core's caches and windows hold only a few entries."""
    go_peers: frozenset[int] = frozenset()
    """Positions of the servers that are Go peers. At least one of the first voters is not."""
    go_is_1_6: bool = False
    """Whether the Go peers run a release without pre-vote."""
    go_races: bool = False
    """Whether heartbeats can change a Go peer's term during other requests (hashicorp/raft #695)."""
    uses_wire: bool = False
    """Whether every message is encoded and decoded, as on a real stream."""
    real_disk: RealDiskProfile | None = None
    """Faults of the real storage code, for all servers except Go peers; None to simulate disks."""

    storms: frozenset[str] = frozenset()
    """The kinds of ``storms.STORMS`` that occur."""

    drop: float = 0.0
    duplicate: float = 0.0
    slow_network: float = 0.0
    reset_every_s: float = 0.0
    partition_every_s: float = 0.0
    crash_every_s: float = 0.0
    crash_at_write: float = 0.0
    slow_disk: float = 0.0
    disk_full_every_s: float = 0.0
    pause_every_s: float = 0.0
    clock_drift: float = 0.0
    stranger_every_s: float = 0.0
    """A server that is in no configuration requests votes in a very high term."""
    change_every_s: float = 0.0
    """An operator adds, removes or demotes a server."""
    wipe_every_s: float = 0.0
    """The folder of a removed server is emptied."""
    hand_over_every_s: float = 0.0
    """An operator transfers leadership to a random server, which may be down."""
    snapshot_every_s: float = 0.0
    """An operator requests a snapshot, in addition to the automatic ones."""
    retain: int = 2
    """Number of snapshots that a server keeps."""
    slow_snapshot: float = 0.0
    """Probability of a delay when a snapshot is written, when it is sent, and when it arrives."""
    restore_s: float = 0.0
    """If set, half of the leaders' snapshots are adopted up to so long before they are decoded."""
    snapshot_broken: float = 0.0
    """The stream of a snapshot is reset before its end."""
    snapshot_damaged: float = 0.0
    """A received snapshot has a wrong checksum."""
    snapshot_fails: float = 0.0
    """Writing a snapshot fails although the disk has space."""
    timeout_now_every_s: float = 0.0
    """A random server gets TimeoutNow, usually in the name of a leader. Its log may be outdated."""

    @staticmethod
    def draw_mixed(dice: random.Random, mixed: random.Random) -> Profile:
        """Draw a profile. About a quarter of the profiles have Go peers.

        These are drawn from ``mixed``, so that clusters without Go peers do not depend on them.
        """
        profile = Profile.draw(dice)
        dice = mixed
        everyone = profile.voters + profile.nonvoters + profile.spares
        if everyone < 2 or dice.random() >= 0.25:
            return profile
        count = dice.randint(1, everyone - 1)
        peers = frozenset(dice.sample(range(everyone), count))
        if peers.issuperset(range(profile.voters)):
            peers -= {dice.randrange(profile.voters)}
        return replace(
            profile, go_peers=peers, go_is_1_6=dice.random() < 0.3, go_races=dice.random() < 0.1
        )

    @staticmethod
    def draw(dice: random.Random) -> Profile:
        """Draw a profile with about half of the kinds of faults (swarm testing)."""
        on = {kind for kind in FAULT_KINDS if dice.random() < 0.5}

        def chance(kind: str, low: float, high: float) -> float:
            drawn = low * (high / low) ** dice.random()
            return drawn if kind in on else 0.0

        voters = dice.choice((1, 2, 3, 3, 3, 3, 3, 3, 4, 5, 5, 5))
        nonvoters = 1 if dice.random() < 0.2 else 0
        others = voters + nonvoters - 1
        blank = dice.randint(1, others) if others and dice.random() < 0.3 else 0
        raft = RaftConfig(
            heartbeat_timeout_s=dice.choice((0.6, 1.0, 1.0)),
            election_timeout_s=dice.choice((1.0, 1.0, 2.0)),
            max_append_entries=dice.choice((1, 2, 8, 64)),
            max_inflight_appends=dice.choice((1, 2, 4)),
            pre_vote_disabled=dice.random() < 0.2,
            snapshot_threshold=dice.choice((1, 4, 20, 8192)),
            snapshot_interval_s=dice.choice((0.1, 1.0, 5.0)),
            trailing_logs=dice.choice((0, 0, 3, 30)),
            join_timeout_s=dice.choice((1.0, 5.0, 30.0)),
        )
        return Profile(
            voters=voters,
            nonvoters=nonvoters,
            blank=blank,
            raft=raft,
            latency_s=dice.choice(((0.0001, 0.001), (0.0005, 0.005), (0.01, 0.05))),
            call_timeout_s=dice.choice((0.5, 2.0, 10.0)),
            flush_s=dice.choice(((0.00005, 0.0005), (0.0002, 0.004), (0.005, 0.05))),
            turn_s=dice.choice((0.0, 0.0, 0.002, 0.02)),
            apply_s=dice.choice((0.0, 0.0, 0.005)),
            client_every_s=dice.choice((0.02, 0.1, 0.3)),
            proposal_size=dice.choice((1, 1, 4)),
            read_share=dice.choice((0.0, 0.2, 0.5)),
            fails_alone=dice.random() < 0.3,
            has_small_limits=dice.random() < 0.25,
            uses_wire=dice.random() < 0.15,
            drop=chance("drop", 0.002, 0.1),
            duplicate=chance("duplicate", 0.01, 0.2),
            slow_network=chance("slow_network", 0.002, 0.1),
            reset_every_s=chance("reset", 0.3, 5.0),
            partition_every_s=chance("partition", 1.0, 8.0),
            crash_every_s=chance("crash", 1.0, 10.0),
            crash_at_write=chance("crash_at_write", 0.001, 0.03),
            slow_disk=chance("slow_disk", 0.002, 0.05),
            disk_full_every_s=chance("disk_full", 2.0, 10.0),
            pause_every_s=chance("pause", 1.0, 8.0),
            clock_drift=chance("clock_drift", 0.01, 0.05),
            stranger_every_s=chance("stranger", 0.5, 10.0),
            timeout_now_every_s=chance("timeout_now", 1.0, 10.0),
            spares=dice.choice((0, 1, 2)) if "change" in on else 0,
            change_every_s=chance("change", 0.2, 5.0),
            wipe_every_s=chance("wipe", 0.5, 5.0),
            hand_over_every_s=chance("hand_over", 0.5, 10.0),
            snapshot_every_s=chance("snapshot", 0.3, 5.0),
            retain=dice.choice((2, 3)),
            slow_snapshot=chance("slow_snapshot", 0.05, 0.5),
            snapshot_broken=chance("snapshot_broken", 0.05, 0.5),
            snapshot_damaged=chance("snapshot_damaged", 0.02, 0.3),
            snapshot_fails=chance("snapshot_fails", 0.02, 0.3),
        )
