"""The result of counting the copies of all pins, and its encoding between members."""

from typing import Annotated, Final, TypeAlias, cast

import msgspec

from node.rpc.codecs import message, option
from node.rpc.remote_method import RemoteMethod

NEVER_S: Final = 1e9
_GRACE_S: Final = 20.0
"""Counts are stale if their successors are late by this time. An election or a silent member takes less."""

_Count: TypeAlias = Annotated[int, msgspec.Meta(ge=0, lt=2**62)]
_Seconds: TypeAlias = Annotated[float, msgspec.Meta(ge=0, le=NEVER_S)]


class GroupCounts(msgspec.Struct, frozen=True, kw_only=True):
    """How the confirmed copies are spread over the groups. New pins are left out."""

    groups: _Count = 0
    """The number of different groups that the members have published."""
    certain_groups: _Count = 0
    """Every pin has copies in at least this many groups."""
    in_one_group: _Count = 0
    """Pins whose copies are all known to be in one group."""
    spreadable: _Count = 0
    """Complete pins of which ``pin repair`` would move a copy to another group."""


class CopyCounts(msgspec.Struct, frozen=True, kw_only=True):
    """The number of pins in each condition. Each pin is in one, except the meta pins of sharded files."""

    complete: _Count = 0
    """Pins with all their copies."""
    too_few: _Count = 0
    none: _Count = 0
    unknown: _Count = 0
    """Pins whose condition depends on a member that did not tell."""
    new: _Count = 0
    """Recent pins whose holders are still fetching them, and pins that changed during the count."""
    certain_copies: _Count | None = None
    """The fewest confirmed copies of any pin that is not new. None without such pins, or from 0.3."""
    spread: GroupCounts | msgspec.UnsetType = msgspec.UNSET
    """Unset if release 0.4 or an older one counted."""
    movable: dict[str, tuple[_Count, ...]] | msgspec.UnsetType = msgspec.UNSET
    """The members to which some copy of each member may move, by the factors and groups of its pins.

    The keys are the IDs of all members, and each number is the position of a key. The field is unset with a
    program's allocator, and if release 0.4 or an older one counted.
    """
    allocated: dict[str, _Count] | msgspec.UnsetType = msgspec.UNSET
    """The number of pins that each member is to hold, by its ID. Unset if 0.4 or an older release counted."""
    waits_for_room: bool | msgspec.UnsetType = msgspec.UNSET
    """Whether a holder, or the automatic repair, has found no room for a copy. Unset up to release 0.5."""
    unknown_members: dict[str, str] = msgspec.field(default_factory=dict)
    """Why members did not tell, by their IDs."""
    holders: tuple[str, ...] = ()
    """The IDs of the members whose copies were counted."""
    lacking: tuple[str, ...] | None = None
    """The IDs of the members that lack a pin, even if it is a surplus copy. None if release 0.3 counted."""
    index: _Count = 0
    """The log index of the counted pinset."""
    age_s: _Seconds = 0.0
    """The time since the count began."""
    took_s: _Seconds = 0.0
    pause_s: _Seconds = 0.0
    """The least time from the end of this count to the next one."""
    repair_after_s: _Seconds | None = None
    """The time after which the counting member repairs a pin that lacks copies.

    It is ``NEVER_S`` if that member replaces only unhealable copies, and None for a follower or release 0.3.
    """

    @property
    def lifetime_s(self) -> float:
        """The age at which newer counts are overdue, even if they take twice as long as these."""
        return 3 * self.took_s + self.pause_s + _GRACE_S

    @property
    def is_repair_on(self) -> bool:
        """Whether the automatic repair is enabled on the member that made these counts."""
        return self.repair_after_s not in {None, NEVER_S}

    @property
    def is_stale(self) -> bool:
        """Whether newer counts are overdue."""
        return self.age_s > self.lifetime_s


COPY_COUNTS: Final = RemoteMethod(
    "Cluster",
    "CopyCounts",
    option("refresh"),
    message("counts of copies", cast("type[CopyCounts | None]", CopyCounts | None), is_json=True),
    caches_missing=True,
)
"""A member that shows the counts now sets the option, which release 0.3 ignores. The reply is None during
the first count."""
