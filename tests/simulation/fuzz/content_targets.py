"""Fuzz targets of reads: the blocks of DAGs, the answers that a client gets, and the size of a pin."""

import io
import json
import tarfile
from collections.abc import Iterable
from contextlib import suppress
from functools import partial

import trio

from node.api.content_request import ContentPath, is_name
from node.api.content_results import listing_from_json
from node.api.content_tar import TarEntry, TarReader
from node.content.members.pin_sizes import PIN_SIZE, PinSize
from node.errors import IPFSError
from node.ipfs.car import CarReader
from node.ipld.dag_pb import DAG_PB
from node.unixfs.content import Form
from node.unixfs.errors import BadDag, NoSuchPath
from raft_over_libp2p.errors import MalformedMessage
from tests.simulation.fuzz.target import Target, cuts
from tests.support.node.cars import DAG_JSON, block, list_of
from tests.support.node.dags import MemoryBlocks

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
    with suppress(*_REFUSALS):
        await blocks.read(root, b"0", b"a", form="raw")
    with suppress(*_REFUSALS):
        await blocks.read(root, form="car", scope="entity", entity_bytes=(5, -2), is_trustless=True)
    reader = CarReader()
    assert set(reader.feed(await blocks.read(root, form="car"))) <= blocks.data.items()
    reader.end()


def _nodes() -> list[bytes]:
    return [data for cid, data in _STORED.data.items() if cid[1] == DAG_PB]


def _export_seeds() -> list[bytes]:
    cbor = b"\x81\xd8\x2a\x58\x25\x00" + _LEAF.cid
    return [b"\0" + _nodes()[-1], b"\1" + cbor, b"\2" + list_of(_LEAF).data]


def _tree_as(form: Form) -> list[bytes]:
    blocks = MemoryBlocks()
    inner = blocks.folder([(b"\xff" * 101, blocks.symlink(b"../a"))])
    file = blocks.put(b"data")
    root = blocks.folder([(b"a", file), (b"b", inner)])
    return [trio.run(partial(blocks.read, cid, form=form)) for cid in (root, file)]


def _entries_in(pieces: Iterable[bytes]) -> list[tuple[TarEntry, bytearray]]:
    reader, entries = TarReader(), list[tuple[TarEntry, bytearray]]()
    for piece in pieces:
        for item in reader.feed(piece):
            if isinstance(item, TarEntry):
                entries.append((item, bytearray()))
            else:
                entries[-1][1].extend(item)
    reader.end()
    return entries


def _with_checksums(data: bytes) -> bytes:
    """Repair the checksum of each header. Otherwise nearly every change would be refused there."""
    records = [data[start : start + 512] for start in range(0, len(data), 512)]
    return b"".join(
        b"%b%06o\0 %b" % (each[:148], sum(each[:148] + b" " * 8 + each[156:]), each[156:])
        if each[257:262] == b"ustar"
        else each
        for each in records
    )


def _tar(data: bytes) -> None:
    """Each entry lies in a folder of the tree, however the stream is cut."""
    data = _with_checksums(data)
    entries, folders = _entries_in([data]), set[tuple[bytes, ...]]()
    for index, (entry, content) in enumerate(entries):
        assert (entry.names and entry.names[:-1] in folders) if index else not entry.names
        assert all(map(is_name, entry.names))
        assert entry.kind == "file" or not content
        if entry.kind == "folder":
            folders.add(entry.names)
    try:
        assert entries == _entries_in(cuts(data))
    except ValueError as error:
        raise AssertionError(f"only the pieces are refused: {error}") from error


def _listing(data: bytes) -> None:
    for entry in listing_from_json(data, ContentPath("root", (b"a",))):
        assert entry.path.startswith("/ipfs/root/a")
        assert entry.name == json.loads(json.dumps(entry.to_json()))["name"]


def _size(data: bytes) -> None:
    size = PIN_SIZE.reply.decode(data)
    assert size == PIN_SIZE.reply.decode(PIN_SIZE.reply.encode(size))


def _size_seeds() -> list[bytes]:
    return [
        PIN_SIZE.reply.encode(PinSize()),
        PIN_SIZE.reply.encode(PinSize(kind="file", size_bytes=2**40)),
    ]


TARGETS = (
    Target("tar_reader", _tar, lambda: _tree_as("tar"), (ValueError,)),
    Target("listing", _listing, lambda: _tree_as("json"), (ValueError,)),
    Target("pin_size", _size, _size_seeds, (MalformedMessage,)),
    Target("unixfs", lambda data: trio.run(_unixfs, data), _nodes, _REFUSALS),
    Target("car_export", lambda data: trio.run(_export, data), _export_seeds, _REFUSALS),
)
