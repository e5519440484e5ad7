"""Encodes and decodes what peers exchange about the repositories of their IPFS daemons."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import msgpack

from keys.peer_id import PeerID
from node.ipfs.daemon import RemovedBlock, RepoStat
from pinstate import go_msgpack
from raft_over_libp2p.errors import MalformedMessage


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerGarbage:
    """What garbage collection removed on one peer (``api.RepoGC`` in IPFS Cluster)."""

    peer: PeerID
    peername: str = ""
    removed: Sequence[RemovedBlock] = ()
    error: str = ""
    """Why garbage collection failed."""


def encode_garbage(garbage: PeerGarbage) -> bytes:
    """Encode the reply of ``Cluster.RepoGCLocal``. Like Go, omit empty fields except the list."""
    fields = {
        "p": garbage.peer.multihash,
        "pn": garbage.peername,
        "k": [_without_empty({"k": block.cid, "e": block.error}) for block in garbage.removed],
        "e": garbage.error,
    }
    return _pack({key: value for key, value in fields.items() if value or key == "k"})


def decode_garbage(data: bytes) -> PeerGarbage:
    """Decode the reply of ``Cluster.RepoGCLocal``; unknown fields are ignored.

    Raises:
        MalformedMessage: the reply is malformed.

    """
    try:
        fields = _fields(go_msgpack.unpack_first(data), b"p", b"pn", b"k", b"e")
        removed = (
            _fields(block, b"k", b"e") for block in go_msgpack.read_list(fields.get(b"k")) or ()
        )
        return PeerGarbage(
            peer=PeerID.from_bytes(go_msgpack.read_bytes(fields.get(b"p"))),
            peername=_read_text(fields.get(b"pn")),
            removed=tuple(
                RemovedBlock(
                    cid=go_msgpack.read_bytes(block.get(b"k")),
                    error=_read_text(block.get(b"e")),
                )
                for block in removed
            ),
            error=_read_text(fields.get(b"e")),
        )
    except ValueError as error:
        raise MalformedMessage(f"malformed report of garbage collection: {error}") from error


def encode_repo_stat(stat: RepoStat) -> bytes:
    """Encode the reply of ``IPFSConnector.RepoStat``. Only an empty size is omitted, as in Go."""
    return _pack(_without_empty({"r": stat.size_bytes}) | {"s": stat.max_bytes})


def decode_repo_stat(data: bytes) -> RepoStat:
    """Decode the reply of ``IPFSConnector.RepoStat``; unknown fields are ignored.

    Raises:
        MalformedMessage: the reply is malformed.

    """
    try:
        fields = _fields(go_msgpack.unpack_first(data), b"r", b"s")
        return RepoStat(
            size_bytes=go_msgpack.read_uint(fields.get(b"r")),
            max_bytes=go_msgpack.read_uint(fields.get(b"s")),
        )
    except ValueError as error:
        raise MalformedMessage(f"malformed size of a repository: {error}") from error


def encode_block(cid: bytes, data: bytes) -> bytes:
    """Encode an argument of ``IPFSConnector.BlockStream`` (``api.NodeWithMeta``)."""
    return _pack(_without_empty({"d": data, "c": cid}))


def _read_text(value: object) -> str:
    return go_msgpack.read_bytes(value).decode("utf-8", "replace")


def _fields(value: object, *names: bytes) -> dict[bytes, object]:
    return dict(go_msgpack.read_struct(value, names, skip_unknown=True))


def _without_empty(fields: Mapping[str, object]) -> dict[str, object]:
    return {key: value for key, value in fields.items() if value}


def _pack(fields: Mapping[str, object]) -> bytes:
    return msgpack.packb(fields, use_bin_type=False)  # type: ignore[no-any-return]
