"""Checks the arguments of a call, and writes the options of a pin as the query of a request."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeAlias, cast

from node.api.errors import InvalidRequest

if TYPE_CHECKING:
    from keys.peer_id import PeerLike


class HasCID(Protocol):
    """A result or an event about one CID, such as a ``Pin`` or a ``PinStatus``."""

    @property
    def cid(self) -> str | bytes: ...


class HasPeerID(Protocol):
    """A result about one member, such as a ``PeerInfo``."""

    @property
    def id(self) -> str: ...


CIDLike: TypeAlias = str | bytes | HasCID
"""The text or the bytes of a CID, or a result that has one."""
MemberLike: TypeAlias = "PeerLike | bytes | HasPeerID"
"""A peer ID in a form that ``PeerID.of`` takes, an item of ``Pin.allocations``, or a ``PeerInfo``."""
PinFields: TypeAlias = dict[str, Any]
"""A pin in IPFS Cluster's JSON form; fields with their default value may be missing."""
EXPIRE_IN: Final = "expire_in"
"""The lifetime of a pin, which is sent in the URL and never in JSON. The peer computes the expiry from
it, because the cluster detects a wrong clock on a peer, but not on a client."""
_FACTORS: Final = ("replication_factor_min", "replication_factor_max")
KEEP_OPTIONS_PATH: Final = "/raft/keep-options"
"""The routes below this path keep those options of a stored pin that the request does not name."""
CHECKED_ADD_PATH: Final = "/raft/add"
"""Works like ``/add``. A Go peer lacks it, and would pin a CAR whose DAG is incomplete."""
PEER_HEADER: Final = "X-Raft-Peer"
"""The ID of the peer that a request is meant for. Any other peer answers 421, but Go ignores the header."""
PEER_PATH: Final = "/raft/peer"
"""A peer that checks ``PEER_HEADER`` answers 204 at this path if the header names it."""
KEEP_NAMES_PATH: Final = "/raft/keep-names"
"""The routes below this path work like those without it. A daemon that cannot keep names lacks them."""
KEEP_NAMES: Final = "keep-names"
"""The key in a pin's fields or query that demands a daemon which keeps names. It rules out an edit."""
KEEP_OPTIONS: Final = "keep-options"
"""The key in a pin's fields or query that asks for an edit, as ``KEEP_OPTIONS_PATH`` does."""
SHOW_PIN: Final = "show-pin"
"""The parameter that asks for the committed pin in the last line of an upload."""
SHOW_REPLACED: Final = "show-replaced"
"""The parameter that asks which options of a stored pin the request has replaced."""

_QUERY_NAMES: Final = {
    "name": "name",
    "mode": "mode",
    "replication_factor_min": "replication-min",
    "replication_factor_max": "replication-max",
    "expire_at": "expire-at",
    EXPIRE_IN: "expire-in",
    "user_allocations": "user-allocations",
    "origins": "origins",
    KEEP_NAMES: KEEP_NAMES,
    KEEP_OPTIONS: KEEP_OPTIONS,
}


def query_of(fields: PinFields) -> dict[str, str]:
    """Return ``fields`` as the query of a request for one pin."""
    query = {
        _QUERY_NAMES[name]: ",".join(value) if isinstance(value, list) else str(value)
        for name, value in fields.items()
        if name in _QUERY_NAMES and value
    }
    metadata = fields.get("metadata") or {}
    return query | {f"meta-{key}": value for key, value in metadata.items()}


def completed_factors(given: tuple[int, int], defaults: tuple[int, int]) -> tuple[int, int]:
    """Return the minimum and the maximum of holders, with ``defaults`` in place of each 0 in ``given``.

    If only one factor is given, and the other's default contradicts it, both get the given value.
    """
    least, most = given[0] or defaults[0], given[1] or defaults[1]
    if given.count(0) == 1 and not 0 < least <= most:
        least = most = given[0] or given[1]
    return least, most


def completed_fields(given: PinFields, defaults: tuple[int, int]) -> PinFields:
    """Return the result of :func:`completed_factors` as the two fields of a pin."""
    return dict(zip(_FACTORS, completed_factors(factors_in(given), defaults), strict=True))


def factors_in(fields: PinFields) -> tuple[int, int]:
    """Return the minimum and the maximum of holders in ``fields``, and 0 for a missing one."""
    return fields.get(_FACTORS[0]) or 0, fields.get(_FACTORS[1]) or 0


def checked_fields(
    name: str,
    replication: int | tuple[int, int] | None,
    holders: Iterable[object] | None,
    metadata: Mapping[str, str] | None,
    expire_in_s: float | None,
    origins: Iterable[object] | None,
    *,
    keep_names: bool = False,
) -> PinFields:
    """Return the fields of a pin for the arguments of a call.

    This refuses what a query would change or drop, and what a Go daemon would ignore. The peer checks
    the rest.
    """
    if not isinstance(keep_names, bool):
        raise InvalidRequest(f"keep_names must be a bool, not {type(keep_names).__name__}")
    least, most = _factors(replication)
    lifetime_s = None if expire_in_s is None else checked_seconds("expire_in_s", expire_in_s)
    return {
        "name": checked_text("name", name),
        "replication_factor_min": least,
        "replication_factor_max": most,
        EXPIRE_IN: lifetime_s and f"{lifetime_s:f}s",
        "user_allocations": [checked_peer_id(each) for each in _items("holders", holders)],
        "origins": [
            checked_address("an item of origins", each) for each in _items("origins", origins)
        ],
        "metadata": checked_metadata(metadata),
        KEEP_NAMES: keep_names,
    }


def checked_metadata(metadata: Mapping[str, str] | None) -> dict[str, str]:
    """Return ``metadata`` if a query can hold it."""
    if not isinstance(metadata, Mapping | None) or "" in (metadata or {}):
        raise InvalidRequest("metadata must be a mapping, and its keys must not be empty")
    return {
        checked_text("a key of metadata", key): checked_text("a value of metadata", value)
        for key, value in (metadata or {}).items()
    }


def _factors(replication: object) -> tuple[int, int]:
    """Return the minimum and the maximum. 0 stands for the peer's default."""
    match replication if isinstance(replication, tuple) else (replication, replication):
        case (None, None):
            return 0, 0
        case (int(least), int(most)) if type(least) is type(most) is int and (
            0 < least <= most or least == most == -1
        ):
            return least, most
    raise InvalidRequest(
        "replication must be a number of holders, a pair (minimum, maximum), or -1 for all "
        f"members, not {replication!r:.40}"
    )


def _items(argument: str, items: object) -> Iterable[object]:
    if items is None:  # as in the fields of a pin
        return ()
    if isinstance(items, str | bytes) or not isinstance(items, Iterable):
        raise InvalidRequest(f"{argument} must be a list of str, not {type(items).__name__}")
    return items


def checked_text(argument: str, value: object) -> str:
    """Return ``value`` if it is Unicode text."""
    if not isinstance(value, str):
        raise InvalidRequest(f"{argument} must be a str, not {type(value).__name__}")
    try:
        value.encode()
    except UnicodeEncodeError as error:
        raise InvalidRequest(f"{argument} is not Unicode text: {error.reason}") from error
    return value


def checked_seconds(argument: str, value: object) -> float:
    """Return ``value`` if it is a finite time above zero."""
    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 < value < math.inf:
        raise InvalidRequest(f"{argument} must be a finite number above 0, not {value!r:.40}")
    return value


def text_of_cid(value: object) -> str:
    """Return the text of a ``CIDLike``. A ``str`` is not checked, because it may be a path."""
    from pinstate.cid import check_cid_bytes, cid_bytes, cid_text

    cid = getattr(value, "cid", value)
    if isinstance(cid, str):
        return checked_text("cid", cid)
    if not isinstance(cid, bytes):
        raise InvalidRequest(f"cid must be a str or a result with a CID, not {type(cid).__name__}")
    try:
        check_cid_bytes(cid := cid_bytes(cid))
    except ValueError as error:
        raise InvalidRequest(str(error)) from error
    return cid_text(cid)


def checked_cid(value: object) -> str:
    """Return the CID in ``value``, which may begin with ``/ipfs/``."""
    from pinstate.cid import cid_text, parse_cid

    text = text_of_cid(value)
    try:
        return cid_text(parse_cid(text.removeprefix("/ipfs/")))
    except ValueError as error:
        raise InvalidRequest(str(error)) from error


def checked_path(value: object) -> str:
    """Return a CID, or an IPFS path that the peer must resolve."""
    text = text_of_cid(value).rstrip("/")
    match text.split("/"):
        case [cid] | ["", "ipfs", cid]:
            return checked_cid(cid)
        case ["", "ipfs" | "ipns" | "ipld", *names] if names and not {"", ".", ".."} & set(names):
            return text
    raise InvalidRequest(f"{text!r:.80} is neither a CID nor a path such as /ipfs/CID/a/b")


def checked_peer_id(value: object) -> str:
    """Return the usual text of a peer ID, which may be any ``MemberLike``."""
    from keys.peer_id import PeerID

    try:
        if isinstance(value, bytes):
            return str(PeerID.from_bytes(value))
        return str(PeerID.of(cast("PeerLike", getattr(value, "id", value))))
    except (TypeError, ValueError) as error:
        raise InvalidRequest(f"{value!r:.80} is not a peer ID: {error}") from error


def checked_address(argument: str, value: object) -> str:
    """Return ``value`` as text if it is text, a ``Multiaddr`` or an item of ``Pin.origins``."""
    from keys.peer_id import PeerMultiaddr
    from pinstate.origins import origin_text

    if isinstance(value, bytes):
        try:
            return origin_text(value)
        except ValueError as error:
            raise InvalidRequest(f"{argument}: {error}") from error
    return checked_text(argument, str(value) if isinstance(value, PeerMultiaddr) else value)
