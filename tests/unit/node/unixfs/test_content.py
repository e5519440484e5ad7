"""Reads of valid, malformed and endless DAGs."""

import io
import json
import tarfile
from collections.abc import Callable
from itertools import combinations

import pytest

from node.ipfs.car import Block, CarReader
from node.ipfs.multipart import BadUpload
from node.unixfs.content import open_content
from node.unixfs.dag import Dag
from node.unixfs.errors import BadDag, NoSuchPath
from node.unixfs.export import Selection, export
from node.unixfs.paths import resolve
from tests.support.node.cars import list_of
from tests.support.node.dags import MemoryBlocks


@pytest.fixture
def dag() -> MemoryBlocks:
    return MemoryBlocks()


def _nested(cid: bytes, levels: int, wrap: Callable[[bytes], bytes]) -> bytes:
    for _ in range(levels):
        cid = wrap(cid)
    return cid


async def test_every_range_is_exact_and_fetches_only_its_blocks(dag: MemoryBlocks) -> None:
    inner = dag.file([(dag.put(b"de"), 2), (dag.put(b""), 0), (dag.put(b"fg"), 2)], b"c")
    root = dag.file([(inner, 5), (dag.file([], b"hij"), 3)], b"ab")
    for start, stop in combinations(range(11), 2):
        dag.fetched.clear()
        assert b"abcdefghij"[start:stop] == await dag.read(root, span=(start, stop))
        assert (dag.put(b"fg") in dag.fetched) == (start < 7 and stop > 5)


@pytest.mark.parametrize("stated", [0, 1, 3])
async def test_part_with_another_size_than_stated_fails(dag: MemoryBlocks, stated: int) -> None:
    with pytest.raises(BadDag, match="has 2 bytes, but its file states"):
        await dag.read(dag.file([(dag.put(b"ab"), stated)], b"start"))


@pytest.mark.slow
async def test_sharded_folder_is_listed_and_searched_by_hash(dag: MemoryBlocks) -> None:
    names = [b"\xff%d" % number for number in range(300)]
    root = dag.trie((name, dag.put(name)) for name in names)
    entries = json.loads(await dag.read(root))["entries"]
    assert sorted(names) == sorted(e["name"].encode(errors="surrogateescape") for e in entries)
    for name in names[:20]:
        dag.fetched.clear()
        assert name == await dag.read(root, name)
        assert len(dag.fetched) <= 4
    with pytest.raises(NoSuchPath):
        await dag.read(root, b"other")


async def test_tar_keeps_long_and_odd_names_and_equal_folders(dag: MemoryBlocks) -> None:
    long = b"\xfe\n" + b"n" * 150
    same = dag.folder([(b"f", dag.doubled(b"xy", 2)), (b"l", dag.symlink(long))])
    root = dag.folder([(b"top", dag.folder([(b"a", same), (b"b", same), (long, same)]))])
    data = await dag.read(root, b"top", form="tar")
    text = long.decode(errors="surrogateescape")
    with tarfile.open(fileobj=io.BytesIO(data), encoding="utf-8") as archive:
        below = [f"top/{name}{end}" for name in ("a", "b", text) for end in ("", "/f", "/l")]
        assert ["top", *below] == archive.getnames()
        assert text == archive.getmember("top/b/l").linkname
        file = archive.getmember(f"top/{text}/f")
    assert data[file.offset_data :][: file.size] == b"xy" * 4


@pytest.mark.parametrize("name", [b"", b".", b"..", b"a/b", b"a\0", b"twice"])
async def test_tar_refuses_unsafe_name_before_its_first_byte(
    dag: MemoryBlocks, name: bytes
) -> None:
    root = dag.folder([(b"sub", dag.folder([(name, dag.put(b"")), (b"twice", dag.put(b""))]))])
    with pytest.raises(BadDag, match=r"entry|entries"):
        async with open_content(dag, root, form="tar"):
            pass


_ENDLESS: dict[str, Callable[[MemoryBlocks], bytes]] = {
    "too deep: below": lambda d: _nested(d.put(b""), 300, lambda c: d.folder([(b"a", c)])),
    "too deep: it has": lambda d: _nested(d.put(b"a"), 70, lambda c: d.file([(c, 1)])),
    "too deep in a shard": lambda d: _nested(d.shard({}), 9, lambda c: d.shard({0: (b"", c)})),
    "entries": lambda d: _nested(d.put(b""), 60, lambda c: d.folder([(b"a", c), (b"bb", c)])),
    "empty blocks": lambda d: d.doubled(b"", 50),
    "small blocks": lambda d: d.doubled(b"a", 40),
    "TiB": lambda d: d.doubled(bytes(2**18), 40),
    "empty shard": lambda d: _nested(d.shard({}), 6, lambda c: d.shard({0: (b"", c), 1: (b"", c)})),
    "wrong place": lambda d: d.shard(dict.fromkeys(range(256), (b"a", d.put(b"")))),
}


@pytest.mark.slow
@pytest.mark.parametrize("reason", _ENDLESS)
async def test_endless_dag_is_refused_after_few_blocks(dag: MemoryBlocks, reason: str) -> None:
    root = dag.folder([(b"x", _ENDLESS[reason](dag))])
    with pytest.raises(BadDag, match=reason):
        async with open_content(dag, root, form="tar"):
            pass
    assert len(dag.fetched) < 3000


@pytest.mark.slow
async def test_many_equal_folders_and_a_terabyte_of_zeros_are_accepted(dag: MemoryBlocks) -> None:
    zeros = dag.doubled(bytes(2**18), 22)
    same = dag.folder((b"%04d" % n, dag.put(b"")) for n in range(1000))
    root = dag.folder([*((b"%04d" % n, same) for n in range(1000)), (b"zeros", zeros)])
    async with open_content(dag, root, form="tar") as content:
        assert content.length_bytes == 2**40 + 512 * (1 + 1000 * 1001 + 3 + 2)
    assert bytes(9) == await dag.read(zeros, span=(2**39 - 4, 2**39 + 5))


@pytest.mark.slow
async def test_car_has_each_block_once_and_no_part_of_it_looks_whole(dag: MemoryBlocks) -> None:
    dag.doubled(b"", 50)
    root = dag.put(list_of(*map(Block._make, dag.data.items())).data, 0x129)
    path = await resolve(Dag(dag), root, (), has_proof=False)
    pieces = [piece async for piece in export(Dag(dag), path, Selection())]
    assert sorted(dag.data.items()) == sorted(CarReader().feed(b"".join(pieces)))
    for count in range(1, len(pieces)):
        reader = CarReader()
        reader.feed(b"".join(pieces[:count]))
        with pytest.raises(BadUpload, match="cut short"):
            reader.end()


async def test_car_of_an_unknown_codec_fails(dag: MemoryBlocks) -> None:
    with pytest.raises(BadDag, match="codec 0x90 is unknown"):
        await dag.read(dag.folder([(b"eth", dag.put(b"block", 0x90))]), form="car")


@pytest.mark.slow
async def test_endless_file_is_refused_after_few_requests() -> None:
    dag = MemoryBlocks()
    with pytest.raises(BadDag, match="small blocks"):
        await dag.read(dag.doubled(b"x", 40))
    assert len(dag.fetched) <= 2 * len(dag.data)
