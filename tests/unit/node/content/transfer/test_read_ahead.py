"""Reads of whole DAGs take each block once, in few round trips, and with bounded memory."""

import random
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing, asynccontextmanager, closing
from itertools import accumulate, takewhile

import pytest
import trio

from node.content.transfer import read_ahead
from node.content.transfer.read_ahead import ReadAhead
from node.errors import IPFSError
from node.ipld.dag_pb import linked_bytes
from node.rpc.blocks import FULL_REPLY_BYTES
from node.unixfs import tar
from node.unixfs.blocks import Blocks
from node.unixfs.content import Content, Form, open_content
from node.unixfs.errors import BadDag
from node.unixfs.memory import AHEAD_BYTES, Budget, Share
from tests.support.long_cases import first_in_ci
from tests.support.node.cars import RAW
from tests.support.node.dags import MemoryBlocks


class FarHolder(MemoryBlocks):
    """Answers after one second. With ``chance``, the delays and the lengths of its replies vary."""

    def __init__(self, chance: random.Random | None = None) -> None:
        super().__init__()
        self.chance, self.sent = chance, Counter[bytes]()
        self.budget = Budget()
        self.most_bytes = 0

    def put(self, data: bytes, codec: int = RAW) -> bytes:
        cid = super().put(data, codec)
        self.stated[cid] = len(data) + (linked_bytes(data) if codec != RAW else 0)
        return cid

    def leaf(self, size_bytes: int) -> bytes:
        return self.put(len(self.data).to_bytes(4).ljust(size_bytes))

    def photo(self, parts: int, part_bytes: int) -> bytes:
        return self.file([(self.leaf(part_bytes), part_bytes) for _ in range(parts)])

    def numbered(self, cids: Sequence[bytes]) -> bytes:
        return self.folder((b"%d" % number, cid) for number, cid in enumerate(cids))

    async def fetch(self, cids: Sequence[bytes]) -> list[bytes]:
        self.most_bytes = max(self.most_bytes, AHEAD_BYTES - self.budget.ahead_bytes)
        await trio.sleep(self.chance.random() if self.chance else 1)
        if not (cids := list(takewhile(self.data.__contains__, cids))):
            raise IPFSError("no holder has the block")
        sizes = accumulate(len(self.data[cid]) for cid in cids)
        count = 1 + sum(size_bytes < FULL_REPLY_BYTES for size_bytes in sizes)
        cids = cids[: self.chance.randint(1, count) if self.chance else count]
        self.sent.update(cids)
        return [self.data[cid] for cid in cids]

    @asynccontextmanager
    async def open(self, root: bytes, form: Form = "tar") -> AsyncIterator[Content]:
        async with trio.open_nursery() as nursery:
            with (
                closing(Share(self.budget)) as memory,
                closing(ReadAhead(self.fetch, lambda _: None, nursery, memory)) as ahead,
            ):
                async with open_content(Blocks(ahead.get, memory), root, form=form) as content:
                    yield content
        assert AHEAD_BYTES == self.budget.ahead_bytes

    async def download(self, root: bytes, form: Form = "tar") -> bytes:
        async with self.open(root, form) as content, aclosing(content.chunks()) as chunks:
            return b"".join([chunk async for chunk in chunks])


@pytest.mark.slow
async def test_tree_takes_one_round_trip_for_each_level(autojump_clock) -> None:
    holder = FarHolder()
    folders = [holder.numbered([holder.photo(2, 9) for _ in range(4)]) for _ in range(20)]

    await holder.download(holder.numbered(folders))

    assert (4, dict.fromkeys(holder.data, 1)) == (trio.current_time(), holder.sent)


@pytest.mark.slow
async def test_tree_beyond_the_memory_keeps_the_link_full(autojump_clock, monkeypatch) -> None:
    monkeypatch.setattr(tar, "_SCOUTED_BYTES", 1_000_000)
    holder = FarHolder()
    folders = [holder.numbered([holder.leaf(100_000) for _ in range(4)]) for _ in range(100)]

    await holder.download(holder.numbered(folders))

    assert dict.fromkeys(holder.data, 1) == holder.sent
    assert trio.current_time() <= 12
    assert holder.most_bytes < 20_000_000


async def test_equal_parts_of_a_file_are_fetched_once(autojump_clock) -> None:
    holder = FarHolder()

    await holder.download(holder.file([(holder.leaf(100_000), 100_000)] * 50), "bytes")

    assert (2, {1}) == (trio.current_time(), set(holder.sent.values()))


@pytest.mark.slow
async def test_endless_folder_behind_much_content_is_refused_before_its_first_entry(
    autojump_clock, monkeypatch
) -> None:
    monkeypatch.setattr(tar, "_SCOUTED_BYTES", 1_000_000)
    holder = FarHolder()
    endless, received = holder.put(b""), bytearray()
    for _ in range(40):
        endless = holder.folder([(b"a", endless), (b"b", endless)])
    files = holder.numbered([holder.leaf(100_000) for _ in range(30)])

    async with holder.open(holder.folder([(b"files", files), (b"endless", endless)])) as content:
        assert content.length_bytes is None
        with pytest.raises(BadDag, match="entries"):
            _ = [received.extend(chunk) async for chunk in content.chunks()]

    assert (True, False) == (b"/files/" in received, b"/endless" in received)
    assert trio.current_time() < 50


def random_dag(holder: FarHolder, chance: random.Random) -> bytes:
    """Return a folder whose files, parts and folders are often repeated."""
    files = [(holder.leaf(size), size) for size in chance.choices([9, 5000, 70_000], k=20)]
    files.append((b"\x01\x55\x00\x02hi", 2))
    holder.data[files[-1][0]] = b"hi"
    for _ in range(8):
        parts = chance.choices(files, k=3)
        files.append((holder.file(parts), sum(size for _, size in parts)))
    entries = [cid for cid, _ in files]
    for _ in range(8):
        named = [(b"%d" % n, cid) for n, cid in enumerate(chance.choices(entries, k=6))]
        entries += [chance.choice([holder.folder, holder.trie])(named)] * 2
    return holder.numbered(entries[-12:])


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(8, range(100)))
async def test_reading_ahead_changes_neither_the_bytes_nor_the_errors(
    seed, autojump_clock, monkeypatch
) -> None:
    holder = FarHolder(chance := random.Random(seed))
    root, form = random_dag(holder, chance), chance.choice(["tar", "tar", "car"])
    expected, needed = await holder.read(root, form=form), list(holder.fetched)
    monkeypatch.setattr(tar, "_SCOUTED_BYTES", chance.choice([1, 100_000, 1 << 24]))
    monkeypatch.setattr(read_ahead, "_AHEAD_LINKS", chance.choice([2, 10, 512]))
    monkeypatch.setattr(read_ahead, "_HELD_BYTES", chance.choice([1, 200_000, 1 << 24]))

    assert expected == await holder.download(root, form)

    del holder.data[chance.choice([cid for cid in needed if len(cid) > 10])]
    with pytest.RaisesGroup(IPFSError):
        await holder.download(root, form)
    assert AHEAD_BYTES == holder.budget.ahead_bytes
