"""What a write does to the pin that its CID has already. These rules do no I/O.

Equal content has one pin, so the writer may be another job than the one that made the pin. A write has
two steps. The first turns the request into the options of its own name: :func:`no_weaker`, :func:`as_given`
or :func:`edited`. Then :func:`merged` combines these with the other names. Invariants:

1. A write changes no name but those that it gives. It drops only the names that have expired.
2. No name gets the expiry of another. Only an edit gives a new name the other options of the pin.
3. While a pin has several names, no write lowers a factor or makes it direct.
4. Only a request that gives the CID can lower a factor or shorten an expiry, and only by giving that value.
   The sender of an upload does not know that its content is pinned already.
5. No name counts as the name "". But on a pin that lacks "", a request without a name may be an edit.
   It is refused if that edit would take copies or time away, because guessing could lose content.

The first step gets the stored pin without its expired names.
"""

import shlex
from typing import Final

from node import limits
from node.api.pin_lists import line_of
from node.api.pin_names import (
    Name,
    as_named,
    has_record,
    names_of,
    shown_name,
    with_names,
)
from node.api.pin_query import completed_factors
from node.escaping import quoted_names
from pinstate.pin import NANOSECONDS_PER_S, Pin, PinMode, PinType
from pinstate.pin_json import peer_text

_NOT_GIVEN: Final = (0, 0)


class NameRefused(Exception):
    """The pin cannot take the write; the message tells why."""


# -- the options of the request's own name


def no_weaker(request: Pin, stored: Pin | None) -> Pin:
    """Return ``request`` with the copies of ``stored``, and the metadata and the life of its name."""
    if stored is None or stored.type != PinType.DATA:
        return request
    own = names_of(stored).get(request.name)
    if own and not has_record(request):  # An edit of several names has their options already.
        if own.end_s > shown_name(request).end_s:
            request = request.replace(expire_at=own.expire_s * NANOSECONDS_PER_S or None)
        if own.metadata:
            request = request.replace(metadata={**own.metadata, **(request.metadata or {})})
    return _with_needs_of(stored, request)


def as_given(
    request: Pin, stored: Pin | None, factors: tuple[int, int] = _NOT_GIVEN, *, is_job: bool = False
) -> Pin:
    """Return ``request`` with the copies of ``stored`` and the metadata of its name, unless it gives its own.

    ``factors`` are those that the request gives, and 0 for the others. ``is_job`` tells that the request is
    no edit, even if it has no name. Raises ``NameRefused``.
    """
    if stored is None or stored.type != PinType.DATA:
        return request
    least, most = completed_factors(factors, _factors_of(_with_needs_of(stored, request)))
    own = names_of(stored).get(request.name)
    new = request.replace(
        replication_factor_min=least,
        replication_factor_max=most,
        metadata=request.metadata or (own and own.metadata) or request.metadata,
    )
    is_lower = _factors_of(_with_needs_of(stored, new)) != (least, most)
    if not (is_job or request.name or own) and (is_lower or _ends_before(request, stored)):
        raise _ambiguous(request, stored, factors)
    return new


def edited(request: Pin, stored: Pin, given: dict[str, object], *, is_edit: bool) -> Pin:
    """Return the part of the ordinary pin ``stored`` whose other options a list or an edit keeps.

    ``given`` has the fields that ``request`` gives. ``is_edit`` tells that its user has asked for an edit.
    Then a request without a name changes the pin as it is. Raises ``NameRefused``.
    """
    names, is_bare = names_of(stored), not (request.metadata or given.keys() - {"mode"})
    is_named = "name" in given or has_record(request)
    if is_edit and not is_named and "expire_at" not in given:
        return stored
    if request.name in names:
        own = as_named(stored, request.name)
        # A request with only a CID asks to keep the content, so it removes the expiry.
        return own.replace(expire_at=None) if is_bare else own
    if not is_edit and (is_named or is_bare):
        return request
    if not (is_named or (is_edit and not _ends_before(request, stored))):
        factors = tuple(given.get(f"replication_factor_{end}", 0) for end in ("min", "max"))
        raise _ambiguous(request, stored, factors)
    return as_named(stored, request.name if is_named or len(names) > 1 else stored.name)


def _ends_before(request: Pin, stored: Pin) -> bool:
    return shown_name(request).end_s < shown_name(stored).end_s


def _ambiguous(request: Pin, stored: Pin, factors: tuple[object, ...]) -> NameRefused:
    """Return the refusal with the command for each meaning of ``request``."""
    flags = [f"--{flag}={n}" for flag, n in zip(("rmin", "rmax"), factors, strict=True) if n]
    if request.expire_at and request.timestamp:
        flags.append(f"--expire-in={round((request.expire_at - request.timestamp) / 1e9)}s")
    if request.user_allocations:
        flags.append(f"--allocations={','.join(map(peer_text, request.user_allocations))}")
    flags += [f"--metadata={key}={value}" for key, value in (request.metadata or {}).items()]
    names, cid = names_of(stored), stored.cid_text
    # Only the user knows which of several names is meant, and a terminal shows an unprintable one escaped.
    name = stored.name if len(names) == 1 and stored.name.isprintable() else "ITS_NAME"
    edit = shlex.join(["--keep-options", f"--name={name}", *flags])
    limit = " Its factors can only rise while it has several names." * (len(names) > 1)
    return NameRefused(
        f"the CID is pinned as {quoted_names(names)}, and this request has no name. To change that pin, "
        f"run `echo {cid} | raft-node pin add {edit} -`.{limit} To keep the content under a name of "
        f"your own, run `raft-node pin add --name=NAME {shlex.join([*flags, cid])}`"
    )


# -- all names


def merged(
    request: Pin, stored: Pin | None, now_ns: int, reached_ns: int, listed: Pin | None = None
) -> Pin:
    """Return the pin to write for ``request``. The caller then gives it its holders and its timestamp.

    The request's name gets the date ``now_ns``. But a record, or a pin that is ``listed`` as in
    ``pin_dates``, keeps or restores dates. ``pin_names`` explains ``reached_ns``. Raises ``NameRefused``.
    """
    if request.type != PinType.DATA or (stored and stored.type != PinType.DATA):
        if has_record(request) or has_record(stored):
            raise NameRefused("the CID belongs to a sharded file, which can have only one name")
        return request
    names = names_of(stored, reached_ns) if stored else {}
    own = shown_name(request.replace(timestamp=now_ns))
    written = [own]
    if listed is not None or has_record(request):
        given = names_of(request.replace(timestamp=listed and listed.timestamp), reached_ns)
        written = [_from_list(name, names, own.date_s) for name in given.values()]
    for name in written:
        if name is own or name[:3] != names.get(name.text, ())[:3]:
            names.pop(name.text, None)  # The names are in the order of their last writes.
        names[name.text] = name
    if stored is None or len(names) <= 1:
        return with_names(request, names.values() or [own])
    deeper = request if request.mode == PinMode.RECURSIVE else stored
    # Go's re-pinning replaces a pin with ``pin_update`` by a copy of the older pin, which lacks these names.
    shared = with_names(_with_needs_of(stored, request), names.values()).replace(
        mode=deeper.mode, max_depth=deeper.max_depth, pin_update=None
    )
    # The pin must still fit into a line of a list, or its export could not be imported.
    if (size := json_bytes(shared)) > limits.MAX_PIN_JSON_BYTES and json_bytes(stored) < size:
        raise NameRefused(
            f"with its {len(names)} names and its metadata, the pin would exceed "
            f"{limits.MAX_PIN_JSON_BYTES} bytes in JSON; give less metadata, or remove a name with "
            "`raft-node pin rm --name NAME CID`"
        )
    return shared


def _from_list(name: Name, stored: dict[str, Name], now_s: int) -> Name:
    """Return ``name`` with the date and the expiry that a list gives it."""
    if (old := stored.get(name.text)) is None:
        return name._replace(date_s=min(name.date_s or now_s, now_s))
    # An old export must not bring back an expiry that a later write has extended.
    if name.end_s == old.end_s or (name.end_s < old.end_s and 0 < name.date_s < old.date_s):
        return old._replace(metadata=name.metadata)
    return name._replace(date_s=now_s)


def _with_needs_of(stored: Pin, request: Pin) -> Pin:
    """Return ``request`` with the higher factors, and with origins if only ``stored`` has any."""
    least, most = map(max, _factors_of(request), _factors_of(stored), strict=True)
    if request.is_everywhere or stored.is_everywhere:
        least, most, request = -1, -1, request.replace(allocations=())
    return request.replace(
        replication_factor_min=least,
        replication_factor_max=most,
        origins=request.origins or stored.origins,
    )


def _factors_of(pin: Pin) -> tuple[int, int]:
    return pin.replication_factor_min, pin.replication_factor_max


def json_bytes(pin: Pin) -> int:
    """Return the size of ``pin`` as a line of a list."""
    return len(line_of(pin.to_json()))
