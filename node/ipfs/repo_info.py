"""Encodes and decodes what peers exchange about the repositories of their IPFS daemons."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from keys.peer_id import PeerID
from node.ipfs.blocks import RemovedBlock, RepoStat, signed_size
from node.rpc.codecs import EMPTY, Codec
from node.rpc.limits import MAX_GARBAGE_REPLY_BYTES
from node.rpc.methods import REPO_GC_LOCAL, REPO_STAT
from node.rpc.remote_method import RemoteMethod
from node.rpc.wire import decode_object, encode_object, read_text, without_empty
from pinstate import go_msgpack

REFUSED: Final = "refused, because"
"""The start of the error of a ``Refusal``. On the wire, nothing else tells it from a failure."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerGarbage:
    """What garbage collection removed on one peer (``api.RepoGC`` in IPFS Cluster)."""

    peer: PeerID
    peername: str = ""
    removed: Sequence[RemovedBlock] = ()
    error: str = ""
    """Why garbage collection failed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Refusal(PeerGarbage):
    """The result of a member that has deleted nothing, because that might destroy pinned content."""

    pins: Mapping[bytes, str] = field(default_factory=dict)
    """Why the content of each CID is in danger."""


def encode_garbage(garbage: PeerGarbage) -> bytes:
    """Encode the reply of ``Cluster.RepoGCLocal``. Like Go, omit empty fields except the list."""
    fields = {
        "p": garbage.peer.multihash,
        "pn": garbage.peername,
        "k": [without_empty({"k": block.cid, "e": block.error}) for block in garbage.removed],
        "e": garbage.error,
    }
    return encode_object({key: value for key, value in fields.items() if value or key == "k"})


def _parse_garbage(data: bytes) -> PeerGarbage:
    """Decode the reply of ``Cluster.RepoGCLocal``; unknown fields are ignored."""
    fields = _fields(go_msgpack.unpack_first(data), b"p", b"pn", b"k", b"e")
    removed = (_fields(block, b"k", b"e") for block in go_msgpack.read_list(fields.get(b"k")) or ())
    error = read_text(fields.get(b"e"))
    return (Refusal if error.startswith(REFUSED) else PeerGarbage)(
        peer=PeerID.from_bytes(go_msgpack.read_bytes(fields.get(b"p"))),
        peername=read_text(fields.get(b"pn")),
        removed=tuple(
            RemovedBlock(
                cid=go_msgpack.read_bytes(block.get(b"k")),
                error=read_text(block.get(b"e")),
            )
            for block in removed
        ),
        error=error,
    )


def encode_repo_stat(stat: RepoStat) -> bytes:
    """Encode the reply of ``IPFSConnector.RepoStat``. Only an empty size is omitted, as in Go."""
    return encode_object(without_empty({"r": stat.size_bytes}) | {"s": stat.max_bytes})


def _parse_repo_stat(data: bytes) -> RepoStat:
    """Decode the reply of ``IPFSConnector.RepoStat``; unknown fields are ignored."""
    fields = _fields(go_msgpack.unpack_first(data), b"r", b"s")
    # Go members and earlier releases pass on a negative count of their Kubo.
    size_bytes = signed_size(go_msgpack.read_uint(fields.get(b"r")))
    return RepoStat(
        size_bytes=max(size_bytes, 0),
        max_bytes=go_msgpack.read_uint(fields.get(b"s")),
        is_miscounted=size_bytes < 0,
    )


def encode_block(cid: bytes, data: bytes) -> bytes:
    """Encode an argument of ``IPFSConnector.BlockStream`` (``api.NodeWithMeta``)."""
    return encode_object(without_empty({"d": data, "c": cid}))


def _fields(value: object, *names: bytes) -> dict[bytes, object]:
    return dict(go_msgpack.read_struct(value, names, skip_unknown=True))


def _parse_cids(data: bytes) -> list[bytes]:
    cids = decode_object(data)
    if not (isinstance(cids, list) and all(isinstance(cid, bytes) for cid in cids)):
        raise ValueError("expected byte strings")
    return cids


def _parse_result(data: bytes) -> PeerGarbage | list[bytes]:
    return _CIDS.decode(data) if isinstance(decode_object(data), list) else _parse_garbage(data)


def _encode_result(result: PeerGarbage | list[bytes]) -> bytes:
    return encode_garbage(result) if isinstance(result, PeerGarbage) else _CIDS.encode(result)


_CIDS: Final = Codec[list[bytes]]("list of CIDs", encode_object, _parse_cids, iter)
_RESULT: Final = Codec("result", _encode_result, _parse_result)
REPO_GC_UNLESS: Final = RemoteMethod(
    "Cluster", "RepoGCUnless", _CIDS, _RESULT, max_reply_bytes=MAX_GARBAGE_REPLY_BYTES
)
"""Takes a list of CIDs. The reply is a list of those blocks that the called peer may have. If there is
none, the peer has collected its garbage, and the reply is that of ``RepoGCLocal``."""
REPO_GC: Final = REPO_GC_LOCAL.with_codecs(
    EMPTY, Codec("list of garbage", encode_garbage, _parse_garbage)
)
REPO_SIZE: Final = REPO_STAT.with_codecs(EMPTY, Codec("size", encode_repo_stat, _parse_repo_stat))
