"""Fuzz targets of reads: a block of a file, folder or shard in each form, and the links of other codecs."""

from __future__ import annotations

import io
import json
import tarfile
from contextlib import suppress

import trio

from node.errors import IPFSError
from node.ipfs.car import CarReader
from node.ipfs.dag_pb import DAG_PB
from node.unixfs.errors import BadDag, NoSuchPath
from tests.fuzz.target import Target
from tests.node.cars import DAG_JSON, block, list_of
from tests.node.dags import MemoryBlocks

_STORED = MemoryBlocks()
_ENTRIES = [(b"a", _STORED.doubled(b"ab", 2)), (b"b", _STORED.symlink(b"a"))]
_STORED.file([(_ENTRIES[0][1], 8)], b"data")
_STORED.folder([*_ENTRIES, (b"c", _STORED.trie(_ENTRIES))])
_LEAF = block(b"ab")
_REFUSALS = (BadDag, NoSuchPath, IPFSError)


def _with(data: bytes, codec: int) -> tuple[MemoryBlocks, bytes]:
    blocks = MemoryBlocks()
    blocks.data |= _STORED.data
    return blocks, blocks.put(data, codec)


async def _unixfs(data: bytes) -> None:
    blocks, root = _with(data, DAG_PB)
    with suppress(*_REFUSALS):
        await blocks.read(root, b"a")
    described = json.loads(await blocks.read(root, form="json"))
    if described["kind"] == "file":
        whole = await blocks.read(root)
        assert described["size"] == len(whole)
        assert whole[3:7] == await blocks.read(root, span=(3, 7))
    with tarfile.open(fileobj=io.BytesIO(await blocks.read(root, form="tar"))) as archive:
        names = archive.getnames()
    assert len(names) == len(set(names))
    assert not any({"", ".", ".."} & set(name.split("/")) for name in names)


async def _export(data: bytes) -> None:
    blocks, root = _with(data[1:], (DAG_PB, 0x71, DAG_JSON)[sum(data[:1]) % 3])
    reader = CarReader()
    assert set(reader.feed(await blocks.read(root, form="car"))) <= blocks.data.items()
    reader.end()


def _nodes() -> list[bytes]:
    return [data for cid, data in _STORED.data.items() if cid[1] == DAG_PB]


def _export_seeds() -> list[bytes]:
    cbor = b"\x81\xd8\x2a\x58\x25\x00" + _LEAF.cid
    return [b"\0" + _nodes()[-1], b"\1" + cbor, b"\2" + list_of(_LEAF).data]


TARGETS = (
    Target("unixfs", lambda data: trio.run(_unixfs, data), _nodes, _REFUSALS),
    Target("car_export", lambda data: trio.run(_export, data), _export_seeds, _REFUSALS),
)
