"""Encodes and decodes the status of a CID on a peer (``api.PinInfo`` in IPFS Cluster).

It is a map in the order ``c m p o g t md pn i ia st ts e a y`` without empty fields. The first seven
describe the pin, and the others what the peer does about it.
"""

from __future__ import annotations

from functools import lru_cache
from itertools import chain
from typing import Final

from keys.peer_id import PeerID
from node.config.peer_multiaddr import with_one_peer_id
from node.rpc.limits import MAX_IPFS_ADDRESSES
from node.rpc.pin_status import encode_field, encode_status, pack_strings
from node.rpc.wire import read_text
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate import go_msgpack
from pinstate.cid import check_cid_bytes
from pinstate.multiaddr_check import check_multiaddr, parse_multiaddr
from pinstate.pin_msgpack import pin_of_unpacked
from raft_over_libp2p.errors import MalformedMessage

_KEYS: Final = tuple(b"c m p o g t md pn i ia st ts e a y".split())
_KEYS_OF_PIN: Final = {b"m": b"n", b"o": b"a", b"g": b"g", b"t": b"i", b"md": b"m"}
"""Fields of the pin, and their names in ``api.Pin``."""
KNOWN_STATUSES: Final = sum(TrackerStatus)


def encode_pin_info(info: PinInfo) -> bytes:
    """Encode a reply of ``PinTracker.Status``, byte for byte as Go does.

    Metadata is in the order of its keys. Go's order is random.
    """
    fields = (
        encode_field(b"\xa2pn", go_msgpack.pack_text, info.peername or None),
        encode_field(b"\xa1i", _pack_peer, info.ipfs_id or None),
        encode_field(b"\xa2ia", _pack_addresses, info.ipfs_addresses or None),
        encode_field(b"\xa2st", go_msgpack.pack_int, info.status or None),
        b"\xa2ts" + go_msgpack.pack_time(info.since),
        encode_field(b"\xa1e", go_msgpack.pack_text, info.error or None),
        encode_field(b"\xa1a", go_msgpack.pack_int, info.attempts or None),
        b"\xa1y\xc3" if info.is_priority else b"",
    )
    return encode_status(info.cid, info.pin, info.peer, fields)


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
