"""What a search asks for, and the interface that answers it."""

from collections.abc import AsyncGenerator, Container, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple, Protocol

from node.api.pin_names import has_record, names_of, view_of, views
from node.pinset.holders import is_holder
from pinstate.pin import Pin, PinType

NAME_KEY_BYTES: Final = 96
"""The part of a name that the index holds, and by which a search for a prefix is ordered."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PinSearch:
    """Conditions that a pin must all meet. The defaults admit every pin."""

    name: str | None = None
    name_prefix: str = ""
    name_part: str = ""
    """Text anywhere in the name. No index finds it, so alone it takes a scan of the pinset."""
    ignores_case: bool = False
    """Applies to the three conditions on the name."""
    metadata: Mapping[str, str] = field(default_factory=dict)
    metadata_key: str | None = None
    """Admits the pins that have this key in their metadata, with any value. The order is not fixed."""
    holder: bytes | None = None
    """The multihash of a peer. It holds the pins that are allocated to it, and those for all peers."""
    allocated_to: bytes | None = None
    """As ``holder``, but without the pins for all peers."""
    lacks_holders: bool = False
    """Admits only the pins for which :func:`lacks_holders` is true."""
    types: frozenset[int] | None = None
    expired_at: int | None = None
    """A time as in ``Pin``. Admits the pins that have an expiry up to it."""
    before_ms: int | None = None
    """Admits the pins whose ``Hit.created_ms`` is lower."""
    after_ms: int | None = None
    """Admits the pins whose ``Hit.created_ms`` is higher."""
    now_ns: int = field(default=0, compare=False)
    """A search by name skips the names that have expired by this time (``pin_names``)."""

    @property
    def is_by_name(self) -> bool:
        """Whether there is a condition on the name."""
        return self.name is not None or bool(self.name_prefix or self.name_part)

    def matches(self, hit: Hit, keys: Container[bytes] | None = None) -> list[Hit]:
        """Return what this search finds of one pin.

        A search by name finds the view of the latest name that fits. With a prefix it finds one view for
        each :func:`name_key`, because each has its own place in the results. It then finds only those
        with the given ``keys``. A search by metadata finds a view, too, if only one name fits.
        """

        def key_of(text: str) -> bytes | None:
            """Return the place of a name among the results for this pin, or None if it has none."""
            if not self.name_prefix:
                return b""
            key = name_key(text)
            return key if keys is None or key in keys else None

        if self.metadata and not self.is_by_name and has_record(hit.pin):
            seen = (Hit(view, hit.created_ms) for view in views(hit.pin, self.now_ns))
            fitting = list(filter(self._admits, seen))
            return [hit] if fitting[1:] else fitting
        if not (self.is_by_name and has_record(hit.pin)):
            return [hit] if key_of(hit.pin.name) is not None and self._admits(hit) else []
        found: dict[bytes, Hit] = {}
        for name in reversed(names_of(hit.pin, self.now_ns).values()):
            key = key_of(name.text)
            if key is not None and key not in found and self._admits_name(name.text):
                view = Hit(view_of(hit.pin, name), hit.created_ms)
                if self._admits(view):
                    found[key] = view
        return list(found.values())

    def admits(self, hit: Hit) -> bool:
        """Tell whether this search finds the pin of ``hit``."""
        return bool(self.matches(hit))

    def _admits(self, hit: Hit) -> bool:
        pin = hit.pin
        metadata, allocations = pin.metadata or {}, pin.allocations or ()
        return (
            self._admits_name(pin.name)
            and all(metadata.get(key) == value for key, value in self.metadata.items())
            and (self.metadata_key is None or self.metadata_key in metadata)
            and (not self.lacks_holders or lacks_holders(pin))
            and (self.holder is None or is_holder(self.holder, pin))
            and (self.allocated_to is None or self.allocated_to in allocations)
            and (self.types is None or pin.type in self.types)
            and (self.expired_at is None or 0 < (pin.expire_at or 0) <= self.expired_at)
            and self.admits_time(hit.created_ms)
        )

    def admits_time(self, time_ms: int) -> bool:
        """Tell whether ``time_ms`` is between ``after_ms`` and ``before_ms``."""
        is_early = self.after_ms is not None and time_ms <= self.after_ms
        return not is_early and (self.before_ms is None or time_ms < self.before_ms)

    def _admits_name(self, name: str) -> bool:
        fold = str.casefold if self.ignores_case else str
        name = fold(name)
        return (
            (self.name is None or name == fold(self.name))
            and name.startswith(fold(self.name_prefix))
            and fold(self.name_part) in name
        )


class Hit(NamedTuple):
    """A pin that a search found."""

    pin: Pin
    created_ms: int
    """The pin's timestamp in milliseconds since 1970, but at least 1 more than the previous pin's value.

    So the values are unique on this peer, and follow the order in which it got the pins."""

    @property
    def place(self) -> Place:
        """Where a search continues after this hit."""
        return Place(name_key(self.pin.name), self.created_ms)


class Place(NamedTuple):
    """A place in the results of a search. It stays valid if its pin is removed."""

    name_key: bytes
    created_ms: int


def lacks_holders(pin: Pin) -> bool:
    """Tell whether ``pin`` needs allocations, and has none or fewer than its minimum."""
    needed = max(1, pin.replication_factor_min)
    return (
        pin.type != PinType.META and not pin.is_everywhere and len(pin.allocations or ()) < needed
    )


def name_key(name: str) -> bytes:
    """Return ``name`` as the index holds it."""
    return name.casefold().encode("utf-8", "surrogatepass")[:NAME_KEY_BYTES]


class PinIndex(Protocol):
    """Searches in this peer's pinset. They see all operations that it had applied when they began.

    A search is no snapshot: a pin that changes meanwhile may be found in either version, or not at all.
    The methods let other tasks run between two pages. They raise ``StorageError``.

    While the peer builds its indexes, ``find``, ``count`` and ``allocated_peers`` wait for them. These
    methods raise ``IndexesUnfinished`` if the build has stopped, for example on a full disk.
    """

    @property
    def generation(self) -> str:
        """Changes when the pins get new values of ``created_ms``. Earlier places are then invalid."""
        ...

    def check_complete(self) -> None:
        """Raise ``IndexesUnfinished`` if a search would wait for the build of the indexes."""
        ...

    def defers_scans(self) -> bool:
        """Tell whether a background scan of all pins should begin later, because it would slow the build.

        The answer is False once the build has failed, and ``MAX_SCAN_DELAY_S`` after the first call.
        """
        ...

    async def wait_until_complete(self) -> None:
        """Wait until the indexes are complete.

        Call this before reading data that could go stale meanwhile.
        """
        ...

    def find(self, search: PinSearch, after: Place | None = None) -> AsyncGenerator[list[Hit]]:
        """Yield the hits in pages that are not empty, newest first.

        A search with ``name_prefix`` is in the order of :func:`name_key`, and then oldest first. One with
        ``expired_at`` has no fixed order, and takes no ``after``.
        """
        ...

    async def count(self, search: PinSearch) -> int:
        """Return the number of hits."""
        ...

    async def get(self, cid: bytes) -> Hit | None:
        """Return the pin of ``cid``, or None."""
        return next(iter(await self.get_all([cid])), None)

    async def get_all(self, cids: Sequence[bytes]) -> list[Hit]:
        """Return the pins of those ``cids`` that have one, in their order. Pass at most a page of them."""
        ...

    async def allocated_peers(self) -> set[bytes]:
        """Return the multihashes of the peers to which pins are allocated. It may name further peers."""
        ...
