"""A folder gets the same blocks, whichever folders Kubo has sharded."""

from hashlib import sha256
from random import Random
from typing import TypeAlias

import pytest

from node.errors import IPFSError
from node.ipfs import folders
from node.ipfs.folders import Folders
from node.ipfs.multipart import BadUpload
from node.ipld import folder_writer
from node.ipld.dag_pb import Kind, Link, Node, UnixFS, encode_node
from pinstate.cid import cid_text

Tree: TypeAlias = dict[bytes, "Tree | bytes"]


class Blocks(dict[bytes, bytes]):
    """Stands in for the IPFS daemon."""

    writes = 0

    async def get_block(self, cid: bytes) -> bytes:
        return self[cid]

    async def put_blocks(self, blocks: list[tuple[bytes, bytes]]) -> None:
        self.writes += len(blocks)
        assert [cid for cid, _ in blocks] == [self.put(data) for _, data in blocks]

    def put(self, data: bytes) -> bytes:
        cid = b"\x12\x20" + sha256(data).digest()
        self[cid] = data
        return cid

    async def add(self, tree: Tree | bytes, added: list[bytes], *, shards: bool) -> Link:
        """Store ``tree`` as Kubo does, and append its folders to ``added``."""
        if isinstance(tree, bytes):
            node = Node(
                [], {UnixFS.KIND: Kind.FILE, UnixFS.DATA: tree, UnixFS.FILE_BYTES: len(tree)}
            )
        else:
            links = [
                (await self.add(tree[name], added, shards=shards))._replace(name=name)
                for name in sorted(tree)
            ]
            node = Node(links, {UnixFS.KIND: Kind.FOLDER})
        data = encode_node(node)
        link = Link(b"", self.put(data), len(data) + sum(link.size_bytes for link in node.links))
        if isinstance(tree, dict):
            link = (shards and await Folders(self).settle(link.cid)) or link
            added.append(link.cid)
        return link


def _shard_above(patch: pytest.MonkeyPatch, size_bytes: int | None) -> None:
    for module in (folders, folder_writer):
        patch.setattr(module, "SHARDING_BYTES", size_bytes)


async def settled(tree: Tree, kubo_bytes: int | None) -> tuple[Link, int]:
    """Return the root if Kubo shards above ``kubo_bytes``, and the number of rewritten blocks."""
    blocks, added = Blocks(), []
    with pytest.MonkeyPatch.context() as patch:
        _shard_above(patch, kubo_bytes)
        root = await blocks.add(tree, added, shards=kubo_bytes is not None)
    blocks.writes, upload = 0, Folders(blocks)
    results = [await upload.settle(cid) for cid in added]
    return results[-1] or root, blocks.writes


@pytest.mark.slow
@pytest.mark.parametrize("kubo_bytes", [None, 1024])
@pytest.mark.parametrize(
    ("last_names", "cid", "size_bytes"),
    [
        ((115, 115), "QmY9m9LfbMNb5xXaxNBcnTHHBxcStWWeV9Enx8bYM6MCmF", 283445),
        ((115, 116), "QmR8N3jFXfQoGCvFKPbXMJEfSVuU4fJLMi61b4ncCs1MyL", 306629),
    ],
    ids=["at the limit", "one byte more"],
)
async def test_folder_has_the_cid_that_ipfs_cluster_gave_it(
    last_names: tuple[int, int], cid: str, size_bytes: int, kubo_bytes: int | None
) -> None:
    lengths = enumerate([*[200] * 1119, *last_names])
    tree: Tree = {(b"%05d" % n).ljust(size, b"x"): b"%d" % (n % 7) for n, size in lengths}

    root, _ = await settled(tree, kubo_bytes)

    assert (cid, size_bytes) == (cid_text(root.cid), root.size_bytes)


def any_tree(rng: Random, depth: int) -> Tree:
    return {
        rng.randbytes(rng.randint(1, 40)): any_tree(rng, depth - 1)
        if depth and rng.random() < 0.2
        else b"a"
        for _ in range(rng.choice([0, 3, 8, 12, 30]) if depth < 2 else 40)
    }


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
async def test_nested_folders_do_not_depend_on_the_limit_of_kubo(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    _shard_above(monkeypatch, 500)
    tree = any_tree(Random(seed), 2)

    expected, writes = await settled(tree, 500)

    assert 0 == writes
    for kubo_bytes in (None, 50, 400, 1000):
        assert expected == (await settled(tree, kubo_bytes))[0]


async def test_names_with_one_hash_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    _shard_above(monkeypatch, 1)
    monkeypatch.setattr(folder_writer, "hash_name", lambda _name: bytes(8))

    with pytest.raises(BadUpload, match="has the hash of another one"):
        await settled({b"a": b"1", b"b": b"2"}, None)


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"\x0a\x05", "malformed folder"),
        (encode_node(Node([], {UnixFS.KIND: Kind.SHARD, UnixFS.FANOUT: 16})), "max-hamt-fanout"),
    ],
)
async def test_unexpected_folder_fails_the_upload(data: bytes, reason: str) -> None:
    blocks = Blocks()

    with pytest.raises(IPFSError, match=reason):
        await Folders(blocks).settle(blocks.put(data))
