"""Files and folders with DAG-PB leaves, whose links state true sizes."""

from typing import NamedTuple

from node.ipld.dag_pb import Kind, Link, Node, UnixFS, encode_node
from tests.support.kubo.blocks import node_cid


class SizedDag(NamedTuple):
    cid: bytes
    blocks: dict[bytes, bytes]
    size_bytes: int
    file_bytes: int


def leaf_of(data: bytes) -> SizedDag:
    return _dag((), {UnixFS.KIND: Kind.FILE, UnixFS.DATA: data, UnixFS.FILE_BYTES: len(data)})


def file_of(*parts: SizedDag) -> SizedDag:
    sizes = [part.file_bytes for part in parts]
    return _dag(parts, {UnixFS.KIND: Kind.FILE, UnixFS.FILE_BYTES: sum(sizes)}, sizes)


def folder_of(*entries: SizedDag) -> SizedDag:
    return _dag(entries, {UnixFS.KIND: Kind.FOLDER})


def _dag(parts, fields, sizes=()) -> SizedDag:
    links = [Link(b"" if sizes else b"%04d" % n, p.cid, p.size_bytes) for n, p in enumerate(parts)]
    data = encode_node(node := Node(links, fields, sizes))
    blocks = {cid: block for part in parts for cid, block in part.blocks.items()}
    size_bytes = len(data) + sum(part.size_bytes for part in parts)
    return SizedDag(node_cid(data), blocks | {node_cid(data): data}, size_bytes, node.file_bytes)
