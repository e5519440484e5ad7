"""The result of ``usage``, which is also the JSON of ``GET /raft/usage``. None means not known."""

from node.api.results import Result


class Space(Result, frozen=True, kw_only=True):
    """The space for content of a member, or of the cluster. None means that a number is not known."""

    limit_bytes: int | None = None
    """Kubo's ``Datastore.StorageMax``. It is also None for a store, and if ``is_unlimited``."""
    used_bytes: int | None = None
    """The size of the IPFS repository."""
    pinned_bytes: int | None = None
    """The sum of the known sizes of the copies. It can exceed ``used_bytes`` if pins share blocks."""
    other_bytes: int | None = None
    """An estimate of the rest: garbage, the operator's own pins, and the copies of unknown size."""
    free_bytes: int | None = None
    unsized_pins: int | None = None
    """The number of copies whose size is not known."""
    is_unlimited: bool = False
    """A Kubo has no limit. Only its disk limits the free space then."""
    at_least: tuple[str, ...] = ()
    """The names of the fields that are lower bounds, because a part of their sum is not known."""


class MemberUsage(Space, frozen=True, kw_only=True):
    """The space of one member."""

    id: str
    name: str


class LargePin(Result, frozen=True, kw_only=True):
    """A pin and the size of one of its copies."""

    cid: str
    name: str
    size_bytes: int


class Usage(Result, frozen=True, kw_only=True):
    """What uses the space of the cluster."""

    members: tuple[MemberUsage, ...]
    """The members that store content."""
    total: Space
    """Members that share an IPFS daemon count once."""
    largest: tuple[LargePin, ...] = ()
    """The ten largest pins of known size, the largest first."""
    notes: tuple[str, ...] = ()
    """Sentences for people about what is not known, and why."""
