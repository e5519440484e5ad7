"""The parts of a status (``api.PinInfo`` in IPFS Cluster) that peers with and without a tracker share.

``node.tracker.pin_info`` has the whole message.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from enum import IntFlag
from typing import Final, TypeVar

from keys.peer_id import PeerID
from pinstate import go_msgpack
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin

_T = TypeVar("_T")

CLOCK_CID: Final = raw_sha256_cid(b"raft-node asks for the time")
"""Members read each other's clocks from the status of this CID. The IPFS daemon is not asked about it."""
READY_CID: Final = raw_sha256_cid(b"is this peer ready?")
"""A leader asks a starting member for the status of this CID, which nobody pins."""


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


def encode_status(cid: bytes, pin: Pin, peer: PeerID, fields_of_peer: Iterable[bytes]) -> bytes:
    """Encode a status. ``fields_of_peer`` are the encoded fields that tell what ``peer`` does."""
    fields = (
        b"\xa1c" + go_msgpack.pack_bytes(cid),
        encode_field(b"\xa1m", go_msgpack.pack_text, pin.name or None),
        b"\xa1p" + go_msgpack.pack_bytes(peer.multihash),
        encode_field(b"\xa1o", pack_strings, pin.allocations),
        encode_field(b"\xa1g", pack_strings, pin.origins),
        encode_field(b"\xa1t", go_msgpack.pack_time, pin.timestamp),
        encode_field(b"\xa2md", _pack_metadata, pin.metadata),
        *fields_of_peer,
    )
    present = [field for field in fields if field]
    return go_msgpack.pack_map_header(len(present)) + b"".join(present)


def with_flag(status: bytes, key: bytes) -> bytes:
    """Add the encoded ``key`` with the value true to an encoded status, which has at most 15 fields."""
    return go_msgpack.pack_map_header((status[0] & 0x0F) + 1) + status[1:] + key + b"\xc3"


def encode_field(key: bytes, pack: Callable[[_T], bytes], value: _T | None) -> bytes:
    """Return the encoded field, or nothing for None."""
    return b"" if value is None else key + pack(value)


def pack_strings(items: tuple[bytes, ...]) -> bytes:
    """Encode an array of byte strings."""
    return go_msgpack.pack_array([go_msgpack.pack_bytes(item) for item in items])


def _pack_metadata(metadata: Mapping[str, str]) -> bytes:
    pairs = [
        go_msgpack.pack_text(key) + go_msgpack.pack_text(metadata[key]) for key in sorted(metadata)
    ]
    return go_msgpack.pack_map_header(len(pairs)) + b"".join(pairs)
