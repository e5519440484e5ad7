"""What the calls of peers and clients return, besides pins. The JSON forms are IPFS Cluster's."""

from collections.abc import Mapping
from datetime import datetime
from typing import Any

import msgspec
from msgspec import Struct, field, structs

from node.api.search_query import PageInJSON
from node.escaping import escape_controls
from pinstate.pin import Pin


class Result(Struct, frozen=True):
    """The base class of results."""

    def to_json(self) -> dict[str, Any]:
        """Return the fields for :func:`json.dumps`, under the names that the HTTP API gives them."""
        fields = zip(self.__struct_encode_fields__, structs.astuple(self), strict=True)
        return {name: _json_of(value) for name, value in fields}


def _json_of(value: object) -> object:
    if isinstance(value, Result | Pin):
        return value.to_json()
    if isinstance(value, Mapping):
        return {key: _json_of(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_json_of(item) for item in value]
    return msgspec.to_builtins(value, enc_hook=str)  # Errors and paths become their texts.


class PeerStatus(Result, frozen=True, kw_only=True):
    """What one member does about a CID."""

    status: str
    """``pinned``, ``pinning``, ``pin_queued``, ``pin_error``, ``unpinned``, ``unpinning``,
    ``unpin_queued``, ``unpin_error``, ``unexpectedly_unpinned`` or ``sharded``. It is ``remote`` if the
    content is allocated to other members, and ``cluster_error`` if the member did not answer."""
    peername: str = ""
    error: str = ""
    attempts: int = field(default=0, name="attempt_count")
    ipfs_id: str = field(default="", name="ipfs_peer_id")
    """The peer ID of the member's IPFS daemon, if it is known."""


class PinStatus(Result, frozen=True, kw_only=True):
    """The status of one CID on each member. ``print`` shows it in one line."""

    cid: str
    name: str = ""
    peers: Mapping[str, PeerStatus] = field(default_factory=dict, name="peer_map")
    """By the member's peer ID."""
    size_bytes: int | None = field(default=None, name="size")
    """The size of the content, or None if no holder knows it. It is always None in an event."""

    @property
    def holders(self) -> dict[str, PeerStatus]:
        """The entries of ``peers`` for the members to which the content is allocated."""
        return {peer_id: peer for peer_id, peer in self.peers.items() if peer.status != "remote"}

    @property
    def copies(self) -> int:
        """The number of stored copies. Members that share an IPFS daemon have one copy."""
        pinned = (item for item in self.peers.items() if item[1].status == "pinned")
        return len({peer.ipfs_id or peer_id for peer_id, peer in pinned})

    def __str__(self) -> str:
        texts = sorted(
            f"{peer.peername or peer_id} {peer.status}" + (f" ({peer.error})" if peer.error else "")
            for peer_id, peer in self.holders.items()
        )
        return escape_controls(f"{self.cid}: {', '.join(texts) or 'no holder'}")


class IPFSInfo(Result, frozen=True, kw_only=True):
    """The IPFS daemon of a member."""

    id: str = ""
    addresses: tuple[str, ...] = ()
    error: str = ""


class PeerInfo(Result, frozen=True, kw_only=True):
    """The ID, name and addresses that a cluster member reports."""

    id: str
    peername: str = ""
    addresses: tuple[str, ...] = ()
    """Multiaddrs that end in the peer ID. A new peer can join at each of them."""
    version: str = ""
    ipfs: IPFSInfo = IPFSInfo()
    error: str = ""
    """Why the member could not be asked."""


class SearchHit(Result, frozen=True, kw_only=True):
    """A pin that a search found."""

    pin: Pin
    created: datetime
    """The pin's date, or a millisecond after the previous pin's ``created`` if that is later.

    So it follows the order in which the answering peer got the pins, and may differ on other peers.

    For one of several names that is older than the pin's last write, it is that name's date."""
    holders: Mapping[str, str]
    """The names of the peers that are to hold the content, by peer ID. ``status`` tells whether they do."""

    @property
    def cid(self) -> str:
        """The CID of the pin."""
        return self.pin.cid_text


class SearchPage(Result, frozen=True, kw_only=True):
    """One page of the results of a search."""

    hits: tuple[SearchHit, ...]
    cursor: str | None
    """The argument of ``search`` for the next page. None on the last page."""


def search_page_from_json(fields: object) -> SearchPage:
    """Return the page in an answer of ``GET /raft/search``; raises ValueError."""
    from pinstate.pin_json import pin_from_json

    page = msgspec.convert(fields, PageInJSON)
    hits = (
        SearchHit(pin=pin_from_json(hit.pin), created=hit.created, holders=hit.holders)
        for hit in page.hits
    )
    return SearchPage(hits=tuple(hits), cursor=page.cursor)


def result_from_json[ResultT: Struct](fields: object, kind: type[ResultT]) -> ResultT:
    """Return the result in an object from ``json.loads``. Unknown and null fields are ignored.

    Raises:
        ValueError: ``fields`` is no such result.

    """
    try:
        return msgspec.convert(_without_nulls(fields), kind)
    except msgspec.ValidationError as error:
        raise ValueError(f"not a {kind.__name__}: {error}") from error


def _without_nulls(value: object) -> Any:  # noqa: ANN401 - any JSON value
    """Go writes an empty list or map as null."""
    if not isinstance(value, Mapping):
        return value
    return {key: _without_nulls(item) for key, item in value.items() if item is not None}
