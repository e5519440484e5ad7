"""Vectors and fixtures from IPFS Cluster, and strategies for random pins."""

import json
from typing import Any

import pytest
from hypothesis import strategies as st

from pinstate import LogOp, Pin, PinMode, PinType, base32, go_msgpack
from pinstate.pin_msgpack import decode_pin, encode_pin
from tests.support import paths

FIXTURES = paths.VECTORS / "fixtures" / "ipfs-cluster"
VECTORS: dict[str, Any] = json.loads((paths.VECTORS / "ipfs-cluster.json").read_bytes())
PINS: dict[str, Pin] = {v["name"]: decode_pin(bytes.fromhex(v["msgpack"])) for v in VECTORS["pins"]}
STORED_PINS = [v for v in VECTORS["pins"] if v["name"] != "zero"]
LOG_OPS = VECTORS["logops"]


def cases(vectors: list[dict[str, Any]]) -> pytest.MarkDecorator:
    """Run a test once for each of ``vectors``, and use their names as test IDs."""
    names = [vector.get("name", str(number)) for number, vector in enumerate(vectors)]
    return pytest.mark.parametrize("vector", vectors, ids=names)


def go_entry(op: LogOp) -> bytes:
    """Return the log entry as IPFS Cluster writes it, without empty fields."""
    parts = []
    if op.subject != Pin():
        parts.append(b"\xa1c" + encode_pin(op.subject))
    if op.type:
        parts.append(b"\xa1p" + go_msgpack.pack_int(op.type))
    return go_msgpack.pack_map_header(len(parts)) + b"".join(parts)


cids = st.one_of(
    st.binary(min_size=32, max_size=32).map(lambda digest: b"\x12\x20" + digest),
    st.binary(min_size=32, max_size=32).map(lambda digest: b"\x01\x55\x12\x20" + digest),
    st.binary(max_size=40).map(lambda data: b"\x01\x71\x00" + bytes((len(data),)) + data),
)
_peers = st.binary(min_size=32, max_size=32).map(lambda key: bytes.fromhex("002408011220") + key)
_peer_lists = st.none() | st.lists(_peers, max_size=3).map(tuple)
_times = st.none() | st.integers(-(10**18), 10**20)
_texts = st.text(st.characters(codec="utf-8"), max_size=40)
_factors = st.integers(-1, 1000) | st.integers(-(1 << 31), (1 << 31) - 1)

pins = st.builds(
    Pin,
    cid=cids,
    type=st.sampled_from(list(PinType)) | st.integers(0, (1 << 64) - 1),
    allocations=_peer_lists,
    max_depth=st.integers(-1, 1),
    reference=st.none() | cids,
    timestamp=_times,
    replication_factor_min=_factors,
    replication_factor_max=_factors,
    name=_texts,
    mode=st.sampled_from(list(PinMode)),
    shard_size=st.integers(0, (1 << 64) - 1),
    user_allocations=_peer_lists,
    expire_at=_times,
    metadata=st.none() | st.dictionaries(_texts, _texts, max_size=3),
    pin_update=st.none() | cids,
    origins=st.none() | st.just((bytes.fromhex("047f000001060fa1"),)) | st.just(()),
)
ops = st.builds(LogOp, st.integers(0, 5), pins)


def datastore_key(cid: bytes) -> str:
    """Return the key of a pin in Go's datastore: ``/r/`` and upper-case base32."""
    return "/r/" + base32.encode(cid).decode()
