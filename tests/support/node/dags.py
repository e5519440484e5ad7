"""Builds UnixFS DAGs in memory, also malformed ones."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import aclosing

from node.errors import IPFSError
from node.ipld.dag_pb import DAG_PB, MURMUR3, Kind, Link, Node, UnixFS, encode_node, hash_name
from node.unixfs.blocks import Blocks
from node.unixfs.content import Form, open_content
from node.unixfs.export import Selection
from tests.support.node.cars import RAW, block


class MemoryBlocks(Blocks):
    """The methods that add a block return its CID."""

    def __init__(self) -> None:
        super().__init__(self.get)
        self.data: dict[bytes, bytes] = {}
        self.fetched: list[bytes] = []
        self.stated: dict[bytes, int] = defaultdict(int)
        """The size that links state, if a test sets it."""

    async def get(self, cid: bytes, _walk: object = None) -> bytes:
        if cid not in self.data:
            raise IPFSError("no holder has the block")
        self.fetched.append(cid)
        return self.data[cid]

    def put(self, data: bytes, codec: int = RAW) -> bytes:
        cid = block(data, codec).cid
        self.data[cid] = data
        return cid

    def file(self, parts: Sequence[tuple[bytes, int]], data: bytes = b"") -> bytes:
        """Add a file's block, with the CID and the stated size of each part."""
        links = [Link(b"", cid, self.stated[cid]) for cid, _ in parts]
        node = Node(links, {UnixFS.KIND: Kind.FILE, UnixFS.DATA: data}, [size for _, size in parts])
        return self.put(encode_node(node), DAG_PB)

    def symlink(self, target: bytes) -> bytes:
        node = Node([], {UnixFS.KIND: Kind.SYMLINK, UnixFS.DATA: target})
        return self.put(encode_node(node), DAG_PB)

    def folder(self, entries: Iterable[tuple[bytes, bytes]]) -> bytes:
        links = [Link(name, cid, self.stated[cid]) for name, cid in entries]
        return self.put(encode_node(Node(links, {UnixFS.KIND: Kind.FOLDER})), DAG_PB)

    def shard(self, slots: dict[int, tuple[bytes, bytes]]) -> bytes:
        links = [Link(b"%02X%b" % (n, name), cid, 0) for n, (name, cid) in sorted(slots.items())]
        fields: dict[int, int | bytes] = {
            UnixFS.KIND: Kind.SHARD,
            UnixFS.DATA: sum(1 << slot for slot in slots).to_bytes(32),
            UnixFS.HASH: MURMUR3,
            UnixFS.FANOUT: 256,
        }
        return self.put(encode_node(Node(links, fields)), DAG_PB)

    def trie(self, entries: Iterable[tuple[bytes, bytes]], level: int = 0) -> bytes:
        slots = defaultdict(list)
        for entry in entries:
            slots[hash_name(entry[0])[level]].append(entry)
        return self.shard(
            {
                slot: (b"", self.trie(shared, level + 1)) if shared[1:] else shared[0]
                for slot, shared in slots.items()
            }
        )

    def doubled(self, leaf: bytes, times: int) -> bytes:
        """Add a file that consists of ``2**times`` copies of ``leaf``."""
        cid = self.put(leaf)
        for level in range(times):
            cid = self.file([(cid, len(leaf) << level)] * 2)
        return cid

    async def read(
        self,
        root: bytes,
        *names: bytes,
        form: Form = "bytes",
        span: tuple[int, ...] = (),
        **selection,
    ) -> bytes:
        async with (
            open_content(self, root, names, form, Selection(**selection)) as content,
            aclosing(content.chunks(*span)) as chunks,
        ):
            data = b"".join([chunk async for chunk in chunks])
        assert span or content.length_bytes in {None, len(data)}
        return data
