"""A pin: a CID to keep, with its options (``api.Pin`` in IPFS Cluster 1.x)."""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from types import UnionType
from typing import Any, Final

from msgspec import Struct, structs

from pinstate.cid import check_cid_bytes, check_multihash, cid_bytes, cid_text, decode_multibase
from pinstate.deprecation import DataclassFields, warn_deprecated
from pinstate.metadata import Metadata
from pinstate.pin_fields import LAST_TIME_UNIX_S as LAST_TIME_UNIX_S  # noqa: PLC0414 - a released name
from pinstate.pin_fields import NANOSECONDS_PER_S as NANOSECONDS_PER_S  # noqa: PLC0414 - a released name
from pinstate.pin_fields import ZERO_TIME_UNIX_S as ZERO_TIME_UNIX_S  # noqa: PLC0414 - a released name
from pinstate.pin_fields import PinMode as PinMode  # noqa: PLC0414 - a released name
from pinstate.pin_fields import PinType as PinType  # noqa: PLC0414 - a released name
from pinstate.pin_fields import json_of_pin, listed_time
from pinstate.pin_fields import valid_text as valid_text  # noqa: PLC0414 - a released name

DEPTH_OF_MODE: Final = {PinMode.RECURSIVE: -1, PinMode.DIRECT: 0}
"""``Pin.max_depth`` of each mode."""


class Pin(Struct, frozen=True, kw_only=True, gc=False):
    """A pin with all fields of IPFS Cluster 1.x. It is immutable and hashable.

    Times are nanoseconds since 1970 UTC, or None for Go's zero time. (A
    :class:`datetime.datetime` has only microseconds.) CIDs, peer IDs and multiaddrs are bytes.
    ``type`` and ``mode`` may also be unknown numbers from a peer. A list that is nil in Go is
    None here, and an empty one is ``()``.

    ``Pin()`` is Go's zero pin. Use :meth:`of` to create a pin as Cluster's API does, and
    :meth:`replace` to change fields.
    """

    cid: bytes = b""
    """Empty for Go's undefined CID, which the state never holds."""
    type: int = 0
    allocations: tuple[bytes, ...] | None = None
    """Multihashes of the peers that hold the content. Empty if all peers do: use :meth:`is_allocated_to`."""
    max_depth: int = 0
    reference: bytes | None = None
    timestamp: int | None = None
    """The time of pinning."""
    replication_factor_min: int = 0
    """-1 for all peers."""
    replication_factor_max: int = 0
    name: str = ""
    """Bytes that are not UTF-8 become surrogates (PEP 383). The state does not accept those."""
    mode: int = PinMode.RECURSIVE
    shard_size: int = 0
    user_allocations: tuple[bytes, ...] | None = None
    """Peers that the user asked for. The state does not hold them."""
    expire_at: int | None = None
    metadata: Mapping[str, str] | None = None
    """Converted to a ``dict`` that is immutable and hashable."""
    pin_update: bytes | None = None
    """The CID of an older version. IPFS fetches only the difference."""
    origins: tuple[bytes, ...] | None = None
    """Multiaddrs of peers outside the cluster that have the content."""

    def __post_init__(self) -> None:
        if self.metadata is not None and not isinstance(self.metadata, Metadata):
            structs.force_setattr(self, "metadata", Metadata(self.metadata))

    @staticmethod
    def of(
        cid: bytes | str,
        *,
        name: str = "",
        mode: PinMode = PinMode.RECURSIVE,
        replication_factor_min: int = -1,
        replication_factor_max: int = -1,
        allocations: Sequence[object] = (),
        timestamp: int | None = None,
        expire_at: timedelta | datetime | int | None = None,
        metadata: Mapping[str, str] | None = None,
    ) -> Pin:
        """Return a data pin of ``cid``, by default on all peers.

        ``cid`` may be text. ``allocations`` are multihashes, ``PeerID``, libp2p ``ID``, or their texts.
        ``expire_at`` is a ``timedelta`` from now, a ``datetime`` with a time zone, or an integer in
        **nanoseconds** since 1970 UTC. The pin has a ``timestamp`` only if you give one, in that unit.

        The pin equals the one that the pinset holds after a commit, so its times have whole seconds.

        Raises:
            InvalidCid: ``cid`` is not one whole CID.
            TypeError, ValueError: an allocation is no peer ID, a factor needs more than 32 bits, or
                ``expire_at`` has no time zone or is plainly not in nanoseconds.

        """
        cid = cid_bytes(cid)
        check_cid_bytes(cid)
        expire_at = _time_ns(expire_at)
        check_expiry_unit(expire_at)
        if abs(replication_factor_min) > _MAX_FACTOR or abs(replication_factor_max) > _MAX_FACTOR:
            raise ValueError(f"a replication factor is at most {_MAX_FACTOR}; -1 means all peers")
        return Pin(
            cid=cid,
            type=PinType.DATA,
            allocations=tuple(map(_multihash_of, allocations)),
            max_depth=DEPTH_OF_MODE[PinMode(mode)],
            timestamp=_stored_time(timestamp),
            replication_factor_min=replication_factor_min,
            replication_factor_max=replication_factor_max,
            name=name,
            mode=mode,
            expire_at=_stored_time(expire_at),
            metadata=metadata or None,
            origins=(),
        )

    def replace(self, **changes: Any) -> Pin:  # noqa: ANN401 - each field has its own type
        """Return a copy in which the named fields have other values.

        A new ``mode`` sets ``max_depth``, and a new ``max_depth`` sets ``mode``, unless you give both.
        If the two then disagree, a commit stores the mode of ``max_depth``.
        Every depth but 0 is recursive. ``expire_at`` may have the forms that :meth:`of` takes.
        """
        if "max_depth" in changes:
            mode = PinMode.RECURSIVE if changes["max_depth"] else PinMode.DIRECT
            changes.setdefault("mode", mode)
        elif changes.get("mode") == PinMode.DIRECT:
            changes["max_depth"] = DEPTH_OF_MODE[PinMode.DIRECT]
        elif changes.get("mode") == PinMode.RECURSIVE:
            changes["max_depth"] = self.max_depth or DEPTH_OF_MODE[PinMode.RECURSIVE]
        if "expire_at" in changes:
            changes["expire_at"] = _time_ns(changes["expire_at"])
        return structs.replace(self, **changes)

    @property
    def is_everywhere(self) -> bool:
        """Whether all peers hold the content."""
        return self.replication_factor_min < 0

    def is_allocated_to(self, peer: object) -> bool:
        """Tell whether ``peer`` must hold the content, also if all peers do (Go's ``!IsRemotePin``).

        ``peer`` has one of the forms of an allocation in :meth:`of`. Nobody holds a pin of the type
        ``META``, because the content of a sharded file is in the pins of its shards.

        Raises:
            TypeError, ValueError: ``peer`` is no peer ID.

        """
        # Use a ``PeerID``'s bytes directly, because parsing its text is slow.
        known = getattr(peer, "multihash", None)
        multihash = known if isinstance(known, bytes) else _multihash_of(peer)
        is_named = self.is_everywhere or multihash in (self.allocations or ())
        return is_named and self.type != PinType.META

    @property
    def cid_text(self) -> str:
        """The CID as text."""
        return cid_text(self.cid)

    def to_json(self) -> dict[str, Any]:
        """Return the pin for :func:`json.dumps`, in the form of IPFS Cluster's REST API."""
        return json_of_pin(self)

    def __repr__(self) -> str:
        """Show the fields that are set, with CIDs, peer IDs, multiaddrs and times as text."""
        try:
            texts = self.to_json()
        except ValueError, TypeError, AttributeError:  # The constructor checks no field.
            texts = {}
        shown = (
            f"{name}={texts.get(name, value) if name in _SHOWN_AS_TEXT else value!r}"
            for name, value in structs.asdict(self).items()
            if value
        )
        return f"Pin({', '.join(shown)})"

    # -- deprecated forms

    __dataclass_fields__ = DataclassFields()

    def with_timestamp(self, timestamp: int | None) -> Pin:
        """Deprecated: use :meth:`replace`."""
        warn_deprecated("Pin.with_timestamp", "pin.replace(timestamp=...)")
        return self.replace(timestamp=timestamp)


_SHOWN_AS_TEXT: Final = frozenset(
    {"cid", "reference", "pin_update", "allocations", "user_allocations", "origins"}
    | {"timestamp", "expire_at"}
)
_TYPE_OF_FIELD: Final[dict[str, type | UnionType]] = {
    "cid": bytes,
    "name": str,
    **dict.fromkeys(("type", "mode", "max_depth", "shard_size"), int),
    **dict.fromkeys(("replication_factor_min", "replication_factor_max"), int),
    **dict.fromkeys(("timestamp", "expire_at"), int | None),
    **dict.fromkeys(("reference", "pin_update"), bytes | None),
}
_LIBP2P_KEY_PREFIX: Final = b"\x01\x72"
_YEAR_1970: Final = datetime.fromtimestamp(0, UTC)
_MAX_FACTOR: Final = 2**31 - 1
"""Go stores a factor in 32 bits."""
_MIN_EXPIRY_NS: Final = 10**17
"""March 1973. In microseconds, this number means the year 5138."""


def check_field_types(pin: Pin) -> None:
    """Raise TypeError if a field of ``pin`` has a wrong type. The constructor does not check that."""
    for name, kind in _TYPE_OF_FIELD.items():
        if not isinstance(value := getattr(pin, name), kind):
            raise TypeError(f"Pin.{name} cannot be of type {type(value).__name__}; see Pin.of")
    for name in ("allocations", "user_allocations", "origins"):
        for item in getattr(pin, name) or ():
            if not isinstance(item, bytes | bytearray | memoryview):
                raise TypeError(f"Pin.{name} must contain bytes, not {type(item).__name__}")
    for key, value in pin.metadata.items() if pin.metadata else ():
        if not (isinstance(key, str) and isinstance(value, str)):
            raise TypeError("the keys and values of Pin.metadata must be of type str")


def check_expiry_unit(expire_at: int | None) -> None:
    """Raise ValueError if ``expire_at`` is plainly in seconds, milliseconds or microseconds."""
    if isinstance(expire_at, int | float) and 0 < expire_at < _MIN_EXPIRY_NS:
        raise ValueError(
            f"expire_at counts nanoseconds since 1970, so {expire_at} is long past, and the pin would "
            "be removed at once. Give Pin.of a timedelta or a datetime"
        )


def _stored_time(time_ns: int | None) -> int | None:
    """Return the time as the pinset holds it: in whole seconds, and None for Go's two forms of no time."""
    if not isinstance(time_ns, int):  # A commit refuses a wrong type.
        return time_ns
    seconds = (listed_time(time_ns) or 0) // NANOSECONDS_PER_S
    return None if seconds in {0, ZERO_TIME_UNIX_S} else seconds * NANOSECONDS_PER_S


def _time_ns(expiry: timedelta | datetime | int | None) -> int | None:
    if isinstance(expiry, timedelta):
        since_1970 = datetime.now(UTC) - _YEAR_1970 + expiry
    elif isinstance(expiry, datetime):
        if expiry.utcoffset() is None:  # A wrong guess could remove the content hours too early.
            raise ValueError("expire_at has no time zone; use datetime.now(UTC), or a timedelta")
        since_1970 = expiry - _YEAR_1970
    else:
        return expiry
    return since_1970 // timedelta(microseconds=1) * 1000


def _multihash_of(peer: object) -> bytes:
    if isinstance(peer, bytes | bytearray | memoryview):
        return bytes(peer)
    if not (isinstance(peer, str) or hasattr(peer, "multihash") or hasattr(peer, "to_base58")):
        raise TypeError(f"an allocation must be a peer ID, not {type(peer).__name__}")
    text = str(peer)
    try:
        multihash = decode_multibase(f"z{text}" if text.startswith("1") else text)
        if not text.startswith(("1", "Qm")):
            if not multihash.startswith(_LIBP2P_KEY_PREFIX):
                raise ValueError("it is not the CID of a libp2p key")  # noqa: TRY301
            multihash = multihash.removeprefix(_LIBP2P_KEY_PREFIX)
        check_multihash(multihash)
    except ValueError as error:
        raise ValueError(f"the allocation {text!r:.80} is not a peer ID: {error}") from None
    return multihash
