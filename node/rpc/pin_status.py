"""The status of a CID on a peer (``api.PinInfo`` in IPFS Cluster), and its encoding.

It is a map in the order ``c m p o g t md pn i ia st ts e a y`` without empty fields. The first seven
describe the pin, and the others what the peer does about it.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from enum import IntFlag
from functools import lru_cache
from itertools import chain
from typing import Final

from keys.peer_id import PeerID
from node.config.peer_multiaddr import with_one_peer_id
from node.errors import Cause
from node.rpc.causes import causes_in
from node.rpc.limits import MAX_IPFS_ADDRESSES
from node.rpc.wire import read_text
from pinstate import go_msgpack
from pinstate.cid import check_cid_bytes, raw_sha256_cid
from pinstate.multiaddr_check import check_multiaddr, parse_multiaddr
from pinstate.pin import Pin
from pinstate.pin_msgpack import pack_metadata, pack_strings, pin_of_unpacked
from raft_over_libp2p.errors import MalformedMessage

CLOCK_CID: Final = raw_sha256_cid(b"raft-node asks for the time")
"""Members read each other's clocks from the status of this CID. The IPFS daemon is not asked about it."""
READY_CID: Final = raw_sha256_cid(b"is this peer ready?")
"""A leader asks a starting member for the status of this CID, which nobody pins."""
_KEYS: Final = tuple(b"c m p o g t md pn i ia st ts e a y".split())
_KEYS_OF_PIN: Final = {b"m": b"n", b"o": b"a", b"g": b"g", b"t": b"i", b"md": b"m"}
"""Fields of the pin, and their names in ``api.Pin``."""


class TrackerStatus(IntFlag):
    """What a peer does about a CID. The numbers are those of IPFS Cluster, one bit each.

    The names in lower case are those of IPFS Cluster's API.
    """

    CLUSTER_ERROR = 2
    """The status is not known: the peer or its IPFS daemon does not answer."""
    PIN_ERROR = 4
    UNPIN_ERROR = 8
    PINNED = 16
    PINNING = 32
    UNPINNING = 64
    UNPINNED = 128
    REMOTE = 256
    """The CID is in the pinset, but other members store its content and this peer does not have to."""
    PIN_QUEUED = 512
    UNPIN_QUEUED = 1024
    SHARDED = 2048
    UNEXPECTEDLY_UNPINNED = 4096
    """The pinset says that this peer must store the CID, but its IPFS daemon has no pin of it."""


KNOWN_STATUSES: Final = sum(TrackerStatus)


@dataclass(frozen=True, slots=True, kw_only=True)
class PinInfo:
    """The status of one CID on one peer (``api.PinInfo`` in IPFS Cluster). Times are as in ``Pin``."""

    cid: bytes
    status: TrackerStatus
    since: int
    """When the status began."""
    peer: PeerID
    peername: str = ""
    ipfs_id: str = ""
    ipfs_addresses: tuple[str, ...] = ()
    error: str = ""
    attempts: int = 0
    is_priority: bool = False
    blocks: int = 0
    """Blocks that an unfinished pin has fetched so far. Go peers neither send nor receive this."""
    pin: Pin = field(default_factory=Pin)
    """The pin in the cluster's pinset. Only its name, allocations, origins, timestamp and metadata are
    sent between peers. ``Pin()`` if the CID is not in the pinset."""

    def has_cause(self, cause: Cause) -> bool:
        """Tell whether ``error`` states ``cause``.

        Members and programs' own trackers give only the text. Decoding it for each status would slow
        down listings and surveys. So it is decoded on demand, and only for this cause.
        """
        return bool(causes_in(self.error, cause))


def encode_pin_info(info: PinInfo) -> bytes:
    """Encode a reply of ``PinTracker.Status``, byte for byte as Go does.

    Metadata is in the order of its keys. Go's order is random.
    """
    pin = info.pin
    fields = (
        b"\xa1c" + go_msgpack.pack_bytes(info.cid),
        _encode_field(b"\xa1m", go_msgpack.pack_text, pin.name or None),
        b"\xa1p" + go_msgpack.pack_bytes(info.peer.multihash),
        _encode_field(b"\xa1o", pack_strings, pin.allocations),
        _encode_field(b"\xa1g", pack_strings, pin.origins),
        _encode_field(b"\xa1t", go_msgpack.pack_time, pin.timestamp),
        _encode_field(b"\xa2md", pack_metadata, pin.metadata),
        _encode_field(b"\xa2pn", go_msgpack.pack_text, info.peername or None),
        _encode_field(b"\xa1i", _pack_peer, info.ipfs_id or None),
        _encode_field(b"\xa2ia", _pack_addresses, info.ipfs_addresses or None),
        _encode_field(b"\xa2st", go_msgpack.pack_int, info.status or None),
        b"\xa2ts" + go_msgpack.pack_time(info.since),
        _encode_field(b"\xa1e", go_msgpack.pack_text, info.error or None),
        _encode_field(b"\xa1a", go_msgpack.pack_int, info.attempts or None),
        b"\xa1y\xc3" if info.is_priority else b"",
    )
    present = [each for each in fields if each]
    return go_msgpack.pack_map_header(len(present)) + b"".join(present)


def decode_pin_info(data: bytes) -> PinInfo:
    """Decode a reply of ``PinTracker.Status``. Unknown fields are ignored.

    Missing fields are empty. ``pin`` has only the fields that peers send, and no CID.

    Raises:
        MalformedMessage: ``data`` is not the status of a CID.

    """
    try:
        unpacked = go_msgpack.unpack_first(data)
        fields = dict(go_msgpack.read_struct(unpacked, _KEYS, skip_unknown=True))
        cid = go_msgpack.read_bytes(fields.get(b"c"))
        check_cid_bytes(cid)
        ipfs_id = go_msgpack.read_bytes(fields.get(b"i"))
        pin = pin_of_unpacked(
            [(name, fields[key]) for key, name in _KEYS_OF_PIN.items() if key in fields]
        )
        # A state holds only UTF-8. Other text would break the JSON of this peer's APIs.
        "".join((pin.name, *chain(*(pin.metadata or {}).items()))).encode()
        return PinInfo(
            cid=cid,
            status=TrackerStatus(go_msgpack.read_uint(fields.get(b"st")) & KNOWN_STATUSES),
            since=go_msgpack.read_time(fields.get(b"ts")) or 0,
            peer=_read_peer(go_msgpack.read_bytes(fields.get(b"p"))),
            peername=read_text(fields.get(b"pn")),
            ipfs_id=str(_read_peer(ipfs_id)) if ipfs_id else "",
            ipfs_addresses=_read_addresses(
                tuple(map(go_msgpack.read_bytes, go_msgpack.read_list(fields.get(b"ia")) or ()))
            ),
            error=read_text(fields.get(b"e")),
            attempts=go_msgpack.read_int(fields.get(b"a")),
            is_priority=fields.get(b"y") is True,
            pin=pin,
        )
    except ValueError as error:
        raise MalformedMessage(f"malformed status of a CID: {error}") from error


def with_flag(status: bytes, key: bytes) -> bytes:
    """Add the encoded ``key`` with the value true to an encoded status, which has at most 15 fields."""
    return go_msgpack.pack_map_header((status[0] & 0x0F) + 1) + status[1:] + key + b"\xc3"


def _encode_field[T](key: bytes, pack: Callable[[T], bytes], value: T | None) -> bytes:
    """Return the encoded field, or nothing for None."""
    return b"" if value is None else key + pack(value)


# All replies of a peer name the same IPFS daemon, and parsing its ID and addresses takes longer
# than the rest.


@lru_cache
def _pack_peer(text: str) -> bytes:
    return go_msgpack.pack_bytes(PeerID.parse(text).multihash)


@lru_cache
def _pack_addresses(addresses: tuple[str, ...]) -> bytes:
    return pack_strings(tuple(parse_multiaddr(address).to_bytes() for address in addresses))


@lru_cache
def _read_peer(multihash: bytes) -> PeerID:
    return PeerID(multihash)


@lru_cache
def _read_addresses(addresses: tuple[bytes, ...]) -> tuple[str, ...]:
    if len(addresses) > MAX_IPFS_ADDRESSES:
        raise ValueError(f"over {MAX_IPFS_ADDRESSES} IPFS addresses")
    for address in addresses:
        check_multiaddr(address)
    return tuple(with_one_peer_id(str(parse_multiaddr(address))) for address in addresses)
