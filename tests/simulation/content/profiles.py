"""The cluster, the settings, the requests and the faults that a seed draws."""

from dataclasses import dataclass, replace
from random import Random

REQUESTS = (
    "pin",
    "upload",
    "remove",
    "pin_again",
    "replace",
    "pin_with_expiry",
    "pin_on_kubo",
    "read_status",
    "race",
    "overtake",
    "move",
    "pin_many",
    "list_statuses",
)
"""The methods of ``Users``."""
_ALWAYS = ("upload", "upload_car", "move")
FAULTS = (
    "crash",
    "crash_at_next_pin",
    "restart",
    "partition",
    "partition_kubos",
    "fill_kubo",
    "stop_kubo",
    "empty_kubo",
    "shift_clock",
)
"""The methods of ``Nemesis``."""
_QUICK_RESTARTS = ("crash_briefly", "restart_kubo")
DISK_FAULTS = (
    "damage_block",
    "damage_garbage",
    "damage_two_copies",
    "damage_all_copies",
    "cut_power",
    "hide_block",
)
"""The methods of ``DiskFaults``. Only a scrub finds all their damage."""
HEALING_REQUESTS = ("pin_own_content", "collect_garbage", "verify", "recover", "update")
"""More methods of ``Users``."""
_FACTORS = ((1, 1), (1, 1), (1, 1), (1, 2), (2, 2), (2, 3), (-1, -1))
_GROUPS = {2: ["ba"], 3: ["aba", "baa"], 4: ["abaa", "baca", "abcc"]}
"""The last member is never in the group ``b``, because a Go holder takes no pin back."""
PROCEDURES = (
    "drain",
    "repair",
    "remove_member",
    "lose_raft_folder",
    "lose_record",
    "lose_folder",
    "found_again",
    "restore",
    "put_back_folders",
    "recover_cluster",
)
"""The methods of ``Administrator``."""
CALM_STEPS = ("even_out", "await_space", "stay_idle", "fill_disk", "drain_tightly")
"""Methods of ``CalmPhase``."""
MANAGED_REQUESTS = ("add_big_file", "add_version", "remove")
"""Methods of ``ManagedUsers``."""
POWER_FAULTS = (
    "cut_power_before_sync",
    "cut_power_before_sync",
    "fail_sync",
    "restart_managed_kubo",
)
"""More methods of ``DiskFaults``. A managed member must survive them without a scrub."""
QUICK_SYNC_S = 0.01
MANAGED_STEPS = (
    "undo_removal",
    "refuse_upload",
    "await_room",
    "need_garbage",
    "move_versions",
    "lose_room",
    "churn",
    "spare_holder",
)
"""Methods of ``ManagedPhase``."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Profile:
    size: int
    has_go_holder: bool
    files: int
    requests: tuple[str, ...]
    faults: tuple[str, ...]
    procedures: tuple[str, ...]
    loses_member: bool
    """Whether one machine is lost for good at the end."""
    faults_s: float
    request_pause_s: float
    """The mean time between two requests. The other pauses are means, too."""
    fault_pause_s: float
    garbage_pause_s: float
    interference: float
    """The probability that a user writes a pin at the same time as a duty."""
    delay_s: float
    """The time that a message between members takes."""
    kubo_s: float
    """The longest time that Kubo needs for one step."""
    repins: bool
    """The opposite of ``disable_repinning``."""
    compacts_log: bool
    """Whether a member that is behind gets a snapshot."""
    max_append_entries: int
    has_store: bool = False
    """Whether the first member keeps its pins in a store of its own."""
    groups: str = ""
    """A letter for the group of each member, such as ``aab``."""
    factors: tuple[tuple[int, int], ...] = _FACTORS
    """The replication factors from which users choose."""
    has_database: bool = True
    """Whether the members keep the pinset in SQLite, as daemons do."""
    has_tiny_limits: bool = False
    """Whether the tracker parks almost all operations on disk, and works in pages and batches of two."""
    restores: bool = False
    """Whether a member that lost its Raft folder acts as one that joins with a list of founders."""
    state_sync_interval_s: int = 10
    pin_recover_interval_s: int = 40
    scrub_interval_s: int = 0
    repair_after_s: int = 0
    has_old_kubo: bool = False
    """Whether the Kubo of the second member cannot drop a block."""
    last_outage: str = ""
    """A key of ``LAST_OUTAGES``."""
    limits: tuple[float, ...] = ()
    """The ``StorageMax`` of each Kubo during the faults, in its share of one copy of up to twelve files.
    With limits, an operator runs rebalances."""
    gc_watermark: int = 0
    is_managed: bool = False
    """Whether each member with our tracker and a Kubo takes that Kubo for a managed one."""
    sync_s: float = QUICK_SYNC_S
    """The longest time of a managed member's sync during the faults."""
    undoes_record: bool = False
    """Whether a power failure may undo the latest transactions of a managed member's record of pins."""
    bounds: tuple[str, ...] = ("limit", "disk")
    """What may leave a managed member little room in the calm phase."""
    needs: tuple[str, ...] = ("pin", "upload", "floor", "move")
    """What may need the room of its garbage then."""
    calm_steps: tuple[str, ...] = ()
    """What an operator does after the faults, without dead pins."""
    calm_factors: tuple[int, ...] = (1, 1, 2)
    """The replication factors of the uploads in that phase."""
    manners: tuple[str, ...] = ("alone", "interrupted", "concurrent")
    """How the rebalance of that phase may run."""
    rest_s: int = 0
    """How long the cluster must be at rest in the end. 0 turns that check off."""
    recovery_s: float = 1200
    """For the cluster to come to rest. Longer than a member keeps an upload with an unknown outcome."""

    def with_healing(self, rng: Random) -> Profile:
        """Return this profile with damaged blocks, a scrub and the automatic repair."""
        return replace(
            self,
            requests=(*self.requests, *rng.sample(HEALING_REQUESTS, rng.randint(1, 4))),
            faults=(
                *self.faults[:3],
                *_QUICK_RESTARTS,
                *rng.sample(DISK_FAULTS, rng.randint(1, 5)),
            ),
            procedures=self.procedures[: rng.choice([0, 1, 4])],
            fault_pause_s=rng.choice([3, 8]),
            repins=rng.random() < 0.3,
            scrub_interval_s=rng.choice([20, 200]),
            repair_after_s=rng.choice([20, 60]),
            has_old_kubo=rng.random() < 0.25,
            last_outage=rng.choice(["", "", "kubos", "member"]),
        )

    def with_hardships(self, rng: Random) -> Profile:
        """Return this profile with groups and difficult content. With a scrub, reads fail, too."""
        odd = rng.choice(["add_deep_file", "add_long_hash"])
        rare = rng.choice([(), ("pin_rare_file", "force_collection")])
        hard = replace(
            self,
            groups=rng.choice(_GROUPS[self.size]),
            factors=rng.choice([_FACTORS, ((1, 2), (2, 2), (2, 2), (2, 3))]),
            requests=(*self.requests, odd, "read_verdict", *rare),
            faults=(*self.faults, "stop_group"),
        )
        if not self.scrub_interval_s:
            return hard
        last_outage = rng.choice(["group", "group", "fatal block", self.last_outage])
        return replace(
            hard,
            faults=(*hard.faults, rng.choice(["break_sector", "make_block_fatal"])),
            faults_s=min(self.faults_s, 80),  # The last outage takes time, too.
            last_outage=last_outage,
            scrub_interval_s=30 if last_outage == "fatal block" else self.scrub_interval_s,
        )

    def with_limits(self, rng: Random) -> Profile:
        """Return this profile with unequal limits, full disks, rebalances and automatic collections."""
        return replace(
            self,
            limits=tuple(rng.choice([0.5, 1, 2, 4]) for _ in range(self.size)),
            gc_watermark=rng.choice([20, 50, 90]),
            calm_steps=(*CALM_STEPS[:2], *rng.sample(CALM_STEPS[2:], 2)),
            requests=(*self.requests, "remove"),
            faults=(*self.faults, "fill_kubo"),
            faults_s=min(self.faults_s, 80),  # The calm phase takes time, too.
            request_pause_s=max(self.request_pause_s, 2),
            garbage_pause_s=rng.choice([self.garbage_pause_s, 1000]),
        )

    def with_managed_kubos(self, rng: Random) -> Profile:
        """Return this profile with managed members, large files, power failures, and a program that takes space."""
        # The calm phase needs two managed members.
        is_mixed = self.size - self.has_go_holder - self.has_store >= 2
        return replace(
            self,
            is_managed=True,
            has_go_holder=self.has_go_holder and is_mixed,
            has_store=self.has_store and is_mixed,
            calm_steps=tuple(rng.sample(MANAGED_STEPS, 2)),
            factors=rng.choice([self.factors, ((-1, -1),)]),
            requests=(*self.requests, *MANAGED_REQUESTS * 3),
            faults_s=min(self.faults_s, 80),  # The calm phase takes time, too.
            request_pause_s=max(self.request_pause_s, 2),
            garbage_pause_s=rng.choice([self.garbage_pause_s, 1000, 1000]),
            kubo_s=min(self.kubo_s, 0.05),  # A large file takes forty steps.
            faults=(*self.faults, *POWER_FAULTS * rng.choice([0, 1, 1, 3])),
            fault_pause_s=min(self.fault_pause_s, rng.choice([5, 20])),
            sync_s=rng.choice([QUICK_SYNC_S, 0.5, 5, 5]),
            undoes_record=rng.random() < 0.7,
        )

    @staticmethod
    def draw(rng: Random) -> Profile:
        return Profile(
            size=rng.choice([2, 3, 3, 3, 3, 4]),
            has_go_holder=rng.random() < 0.25,
            files=rng.choice([4, 12, 40]),
            requests=(*_ALWAYS, *rng.sample(REQUESTS, rng.randint(3, len(REQUESTS)))),
            faults=tuple(rng.sample(FAULTS, rng.randint(0, 5))),
            procedures=tuple(rng.sample(PROCEDURES, rng.randint(0, 4))),
            loses_member=rng.random() < 0.25,
            faults_s=rng.choice([40, 80, 140]),
            request_pause_s=rng.choice([0.7, 2, 5]),
            fault_pause_s=rng.choice([5, 20]),
            garbage_pause_s=rng.choice([1, 10, 100]),
            interference=rng.choice([0, 0.3]),
            delay_s=rng.choice([0.001, 0.02, 0.1]),
            kubo_s=rng.choice([0.002, 0.05, 0.4]),
            repins=rng.random() < 0.6,
            compacts_log=rng.random() < 0.4,
            max_append_entries=rng.choice([1, 64]),
        )
