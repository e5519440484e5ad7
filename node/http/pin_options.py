"""Parses the CID and the options of a pin request, with IPFS Cluster's names.

IPFS Cluster ignores malformed options, such as an unknown mode. This parser refuses them: a pin that
differs from the request is worse than an error.
"""

import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from starlette.datastructures import QueryParams

from keys.peer_id import PeerID
from node import limits
from node.api.pin_merging import as_given, edited, json_bytes, no_weaker
from node.api.pin_names import NAMES_KEY, has_record, names_of, with_metadata, without_record
from node.api.pin_query import (
    KEEP_NAMES,
    KEEP_OPTIONS,
    PinFields,
    completed_factors,
    completed_fields,
)
from node.config.durations import parse_duration
from node.config.settings import ReplicationFactors
from node.config.values import FALSE_TEXTS, TRUE_TEXTS
from node.http.api_error import APIError, bad_request
from pinstate.cid import parse_cid
from pinstate.origins import parse_origin
from pinstate.pin import DEPTH_OF_MODE, NANOSECONDS_PER_S, Pin, PinMode, PinType
from pinstate.pin_fields import LAST_LISTED_NS
from pinstate.pin_json import parse_time, pin_from_json, pin_to_json, time_text

STORED_OPTIONS: Final = (
    "name",
    "mode",
    "replication_factor_min",
    "replication_factor_max",
    "expire_at",
    "metadata",
    "origins",
    "shard_size",
)
"""The options that the pinset keeps, by their names in JSON."""
_FLAGS: Final = dict.fromkeys(TRUE_TEXTS, True) | dict.fromkeys(FALSE_TEXTS, False)
"""The values that Go's ``strconv.ParseBool`` accepts."""
_META: Final = "meta-"
_MODES: Final = {"recursive": PinMode.RECURSIVE, "direct": PinMode.DIRECT}
_FILTERS: Final = {
    "all": frozenset(PinType),
    "pin": frozenset({PinType.DATA}),
    "meta-pin": frozenset({PinType.META}),
    "clusterdag-pin": frozenset({PinType.CLUSTER_DAG}),
    "shard-pin": frozenset({PinType.SHARD}),
}
_MAX_UINT64: Final = 2**64 - 1
_MAX_INT32: Final = 2**31 - 1
_ALWAYS_FITS_BYTES: Final = 2048
"""A name and metadata up to this total size always fit into ``MAX_PIN_JSON_BYTES``, even when escaped."""
_JSON_FIELDS: Final = (
    "cid",
    "replication_factor_min",
    "replication_factor_max",
    "name",
    "shard_size",
    "expire_at",
    "metadata",
    "origins",
    "allocations",
    "user_allocations",
)
_QUERY_NAMES: Final = {
    "replication_factor_min": ("replication", "replication-min"),
    "replication_factor_max": ("replication", "replication-max"),
    "name": ("name",),
    "mode": ("mode",),
    "shard_size": ("shard-size",),
    "expire_at": ("expire-at", "expire-in"),
    "origins": ("origins",),
    "allocations": (),
    "user_allocations": ("user-allocations",),
}
"""The options in a URL that set each field."""


def cid_of(text: str) -> bytes:
    """Return the CID in a path, or raise APIError with IPFS Cluster's message."""
    try:
        return parse_cid(text)
    except ValueError as error:
        raise APIError(400, f"error decoding Cid: {error}") from error


def flag(query: QueryParams, name: str, *, default: bool = False) -> bool:
    """Return the boolean parameter ``name``, or raise ``APIError``."""
    text = query.get(name)
    if not text:
        return default
    if text not in _FLAGS:
        raise APIError(400, f"parameter {name} invalid: it is true or false, not {text[:40]!r}")
    return _FLAGS[text]


def strict_flag(query: QueryParams, name: str) -> bool:
    """As :func:`flag`, but accept only ``true`` and ``false``."""
    if (value := query.get(name, "false")) not in {"true", "false"}:
        raise APIError(400, f"{name} is true or false, not {value[:40]!r}")
    return value == "true"


def timeout_of(query: QueryParams, default_s: float) -> float:
    """Return the request's time limit (``?timeout=5s``) in seconds."""
    text = query.get("timeout")
    if text is None:
        return default_s
    with bad_request("error parsing timeout"):
        seconds = parse_duration(text)
    if not 0 < seconds <= limits.MAX_OPERATION_TIMEOUT_S:
        most = limits.MAX_OPERATION_TIMEOUT_S
        raise APIError(
            400, f"error parsing timeout: {text} must be above 0 s and at most {most:g} s"
        )
    return seconds


def wanted_types(text: str) -> frozenset[int]:
    """Return the pin types that the filter ``text`` names."""
    wanted: frozenset[int] = frozenset()
    for name in text.split(","):
        if name not in _FILTERS:
            raise APIError(400, f"invalid filter value {name[:40]!r}; known: {', '.join(_FILTERS)}")
        wanted |= _FILTERS[name]
    return wanted


def pin_options(query: QueryParams, *, defaults: ReplicationFactors, now_ns: int) -> Pin:
    """Return a pin with the options in ``query``, but without CID and allocations.

    ``now_ns`` is the current time in nanoseconds since 1970 UTC.

    Raises:
        APIError: an option is malformed.

    """
    if len(query.multi_items()) > limits.MAX_QUERY_FIELDS:
        raise APIError(400, f"more than {limits.MAX_QUERY_FIELDS} options")
    mode = _mode(query)
    least, most = completed_factors(_given_factors(query), (defaults.minimum, defaults.maximum))
    update = query.get("pin-update")
    options = Pin(
        type=PinType.DATA,
        allocations=(),
        max_depth=DEPTH_OF_MODE[mode],
        timestamp=now_ns,
        replication_factor_min=least,
        replication_factor_max=most,
        name=query.get("name", ""),
        mode=mode,
        shard_size=_number(query, "shard-size", 0, _MAX_UINT64),
        user_allocations=_peers(query.get("user-allocations")),
        expire_at=_expiry(query, now_ns),
        metadata=metadata_of(query),
        pin_update=cid_of(update) if update else None,
        origins=_origins(query.get("origins")),
    )
    # A program may send a pin's metadata back. Its record of names could bring removed names back.
    options = without_record(options)
    _check_texts(options)
    options = _accepted(options)
    check_expiry(options, now_ns)
    return options


def _given_factors(query: QueryParams) -> tuple[int, int]:
    """Return the minimum and the maximum, and 0 for a missing one. ``ipfs-cluster-ctl`` sends that 0."""
    both = _number(query, "replication", -1, _MAX_INT32)
    return (
        both or _number(query, "replication-min", -1, _MAX_INT32),
        both or _number(query, "replication-max", -1, _MAX_INT32),
    )


def amend_of(query: QueryParams) -> Callable[[Pin, Pin | None], Pin]:
    """Return the rule of ``pin_merging`` for a request that pins a CID with the options in ``query``."""
    given = partial(as_given, factors=_given_factors(query), is_job=flag(query, KEEP_NAMES))
    return no_weaker if query.get("pin-update") else given  # An update has another pin's options.


def pin_of_json(fields: object, options: Pin) -> Pin:
    """Return the pin in ``fields``, a JSON object as in ``/allocations`` or ``state export``.

    Only the CID is needed. For missing and empty fields the pin has the values of ``options``.
    The caller checks the expiry.

    Raises:
        APIError: a field is malformed.

    """
    with bad_request("error decoding the pin"):
        given = pin_from_json(fields)
    if not given.cid:
        raise APIError(400, 'error decoding the pin: it has no "cid"')
    if given.type not in {0, PinType.DATA}:
        raise APIError(
            400, "only pins of type pin can be added; this one is a part of a sharded pin"
        )
    changes = {name: value for name in _JSON_FIELDS if (value := getattr(given, name))}
    changes |= _factors_after(options, changes)
    mode = PinMode(given.mode or options.mode)
    pin = options.replace(**changes, mode=mode, max_depth=DEPTH_OF_MODE[mode])
    # A pin with a type comes from an exported pinset. Its texts are not checked, because a Go peer accepts
    # longer ones.
    if not given.type:
        _check_texts(pin)
    elif given.replication_factor_min > 0 > given.replication_factor_max:
        # A Go peer accepts a 64-bit maximum but stores only 32 bits, so a huge maximum can be exported as a
        # negative one.
        pin = pin.replace(replication_factor_max=_MAX_INT32)
    return _accepted(pin)


def given_fields(fields: Mapping[str, object], query: QueryParams) -> list[str]:
    """Return the fields of a pin that a line or a URL sets, except the metadata."""
    return [n for n, keys in _QUERY_NAMES.items() if n in fields or any(map(query.get, keys))]


def with_given_options(
    stored: Pin, pin: Pin, fields: Mapping[str, object], query: QueryParams
) -> Pin:
    """Return ``stored`` with those options of ``pin`` that ``fields`` or ``query`` name.

    This is a first step of ``pin_merging``.

    Raises:
        APIError, NameRefused: these options do not fit the stored pin.

    """
    given = {name: getattr(pin, name) for name in given_fields(fields, query)}
    if flag(query, KEEP_NAMES):  # Its sender is a job, even without a name.
        given["name"] = pin.name
    if stored.type == PinType.DATA:
        stored = edited(pin, stored, given, is_edit=flag(query, KEEP_OPTIONS))
    given |= _factors_after(stored, given)
    changes = {name: value for name, value in given.items() if value != getattr(stored, name)}
    if "mode" in changes:
        changes["max_depth"] = pin.max_depth
    changed = stored.replace(**changes)
    if pin.metadata:
        changed = with_metadata(changed, pin.metadata)
    if changed == stored:
        return stored
    if stored.type != PinType.DATA:
        raise APIError(409, "the CID is a part of a sharded pin, whose options cannot change")
    _check_texts(Pin(metadata=changed.metadata if pin.metadata else None))
    return _accepted(changed)


def _factors_after(pin: Pin, given: PinFields) -> PinFields:
    """Return both replication factors of ``pin`` after a request with the ``given`` fields."""
    before = pin.replication_factor_min, pin.replication_factor_max
    return completed_fields(given, before)


def changed_options(old: Pin, new: Pin) -> dict[str, tuple[object, object]]:
    """Return the old and the new value of each option that differs, as JSON has them."""
    is_shared = has_record(old) or has_record(new)
    before, after = (_options_of(pin, is_shared=is_shared) for pin in (old, new))
    return {name: (value, after[name]) for name, value in before.items() if value != after[name]}


def _options_of(pin: Pin, *, is_shared: bool) -> dict[str, object]:
    """Return the options of ``pin`` for comparison. The expiry is cut to seconds; empty values are None.

    If the pin ``is_shared``, ``names`` has the expiry of each name, in place of ``name`` and ``expire_at``.
    """
    fields = pin_to_json(without_record(pin))
    fields["expire_at"] = f"{str(fields['expire_at'])[:19]}Z" if pin.expire_at else None
    options = {name: fields[name] or None for name in STORED_OPTIONS}
    if is_shared:
        del options["name"], options["expire_at"]
        options["names"] = {
            text: time_text(name.expire_s * NANOSECONDS_PER_S) if name.expire_s else None
            for text, name in names_of(pin).items()
        }
    return options


def check_expiry(pin: Pin, now_ns: int) -> None:
    """Raise ``APIError`` if ``pin`` has less than a second left at the cluster's time ``now_ns``."""
    if pin.expire_at is not None and pin.expire_at < now_ns + NANOSECONDS_PER_S:
        raise APIError(400, "the pin would expire in less than a second")


def _accepted(pin: Pin) -> Pin:
    """Return ``pin``, with an expiry that Go can list. Raise ``APIError`` for invalid options."""
    problem = ReplicationFactors(pin.replication_factor_min, pin.replication_factor_max).problem()
    if problem or pin.replication_factor_max > _MAX_INT32:
        raise APIError(400, problem or f"replication factors are at most {_MAX_INT32}")
    if sum(_text_bytes(pin)) > _ALWAYS_FITS_BYTES or pin.origins:
        line_bytes = json_bytes(pin)
        if line_bytes > limits.MAX_PIN_JSON_BYTES:
            most = limits.MAX_PIN_JSON_BYTES
            raise APIError(400, f"the pin has {line_bytes} bytes in JSON; the limit is {most}")
    if (pin.expire_at or 0) > LAST_LISTED_NS:  # The response must show what is stored.
        return pin.replace(expire_at=LAST_LISTED_NS)
    return pin


def _text_bytes(pin: Pin) -> tuple[int, int]:
    """Return the sizes of the name and of the metadata in UTF-8."""
    with bad_request("the pin's name or metadata is not Unicode text"):
        pairs = (pin.metadata or {}).items()
        return len(pin.name.encode()), sum(len(text.encode()) for pair in pairs for text in pair)


def _check_texts(pin: Pin) -> None:
    name_bytes, metadata_bytes = _text_bytes(pin := without_record(pin))
    if NAMES_KEY in (pin.metadata or ()):
        raise APIError(400, f"the key {NAMES_KEY} of metadata is reserved for the names of a pin")
    if len(pin.cid) > limits.MAX_PIN_CID_BYTES:
        raise APIError(400, f"the CID is longer than {limits.MAX_PIN_CID_BYTES} bytes")
    if name_bytes > limits.MAX_PIN_NAME_BYTES:
        raise APIError(400, f"the pin's name is longer than {limits.MAX_PIN_NAME_BYTES} bytes")
    if metadata_bytes > limits.MAX_PIN_METADATA_BYTES:
        raise APIError(400, f"the metadata is larger than {limits.MAX_PIN_METADATA_BYTES} bytes")


def _number(query: Mapping[str, str], key: str, low: int, high: int) -> int:
    text = query.get(key)
    if not text:
        return 0
    if not re.fullmatch(r"[+-]?[0-9]{1,20}", text) or not low <= int(text) <= high:
        raise APIError(
            400, f"error parsing {key}: {text[:40]!r} must be a whole number of at least {low}"
        )
    return int(text)


def _mode(query: QueryParams) -> PinMode:
    text = query.get("mode") or "recursive"
    if text not in _MODES:
        raise APIError(400, f"error parsing mode: {text[:40]!r} must be recursive or direct")
    return _MODES[text]


def _expiry(query: QueryParams, now_ns: int) -> int | None:
    at, within = query.get("expire-at"), query.get("expire-in")
    if at:
        with bad_request(f"error parsing expire-at: {at[:40]!r}"):
            return parse_time(at) or None  # Go peers mean "never" by 1970, too.
    if within:
        with bad_request("error parsing expire-in"):
            return now_ns + round(parse_duration(within) * NANOSECONDS_PER_S)
    return None


def metadata_of(query: QueryParams) -> dict[str, str]:
    """Return the options ``meta-KEY=VALUE``."""
    return {
        key.removeprefix(_META): value
        for key, value in query.multi_items()
        if key.startswith(_META) and key != _META
    }


def _peers(text: str | None) -> tuple[bytes, ...] | None:
    if not text:
        return None
    with bad_request("error parsing user-allocations"):
        return tuple(PeerID.parse(part).multihash for part in text.split(","))


def _origins(text: str | None) -> tuple[bytes, ...] | None:
    if not text:
        return None
    with bad_request("error parsing origins"):
        return tuple(map(parse_origin, text.split(",")))
