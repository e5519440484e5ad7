"""Tests CAR export against a reference traversal, and path resolution in UnixFS, DAG-CBOR and DAG-JSON."""

import json
import random
from types import SimpleNamespace

import cbor2
import pytest
import trio

from node.ipfs.car import CarReader
from node.ipfs.links import DAG_CBOR, DAG_JSON, RAW
from node.ipld.car_writer import encode_header
from node.ipld.dag_pb import DAG_PB, Kind, Link, Node, UnixFS, decode_node, encode_node
from node.unixfs import dag as dag_module
from node.unixfs import export
from node.unixfs.errors import BadDag, NoSuchPath
from pinstate.cid import cid_text
from tests.support.node.cars import IDENTITY, block
from tests.support.node.dags import MemoryBlocks


@pytest.fixture
def dag() -> MemoryBlocks:
    return MemoryBlocks()


async def cids_in(dag, root, *names, **selection) -> list[bytes]:
    car = await dag.read(root, *names, form="car", **{"is_trustless": True} | selection)
    return [each.cid for each in CarReader().feed(car)]


def walk(dag, cid, start, stop):
    yield cid
    if cid[1] != RAW:
        node, offset = decode_node(dag.data[cid]), 0
        for link, size in zip(node.links, node.block_bytes, strict=True):
            if offset < stop and start < offset + size:
                yield from walk(dag, link.cid, start - offset, stop - offset)
            offset += size


@pytest.mark.slow
async def test_ranges_of_files_with_shared_parts_are_in_depth_first_order(dag) -> None:
    chance = random.Random(1)
    for _ in range(150):
        parts = [(dag.put(bytes(size)), size) for size in range(1, 6)]
        for _ in range(6):
            below = chance.choices(parts, k=3)
            parts.append((dag.file(below), sum(size for _, size in below)))
        root, size = parts[-1]
        first, last = sorted(chance.choices(range(size), k=2))
        asked = first - chance.choice([0, size]), last - chance.choice([0, size])
        for selection, expected in (
            ({}, list(walk(dag, root, 0, size))),
            ({"scope": "entity", "entity_bytes": asked}, list(walk(dag, root, first, last + 1))),
        ):
            assert expected == await cids_in(dag, root, has_duplicates=True, **selection)
            assert list(dict.fromkeys(expected)) == await cids_in(dag, root, **selection)


@pytest.mark.parametrize("outside", [(8, 20), (-30, -20), (5, -6)])
async def test_range_without_bytes_has_only_the_first_block(dag, outside) -> None:
    root = dag.doubled(b"ab", 2)
    assert [root] == await cids_in(dag, root, scope="entity", entity_bytes=outside)


async def test_range_of_an_endless_file_costs_only_its_stored_blocks(dag, monkeypatch) -> None:
    monkeypatch.setattr(export, "MAX_COUNTED_BLOCKS", 200)
    root = dag.doubled(b"ab", 50)

    assert 51 == len(await cids_in(dag, root, scope="entity", entity_bytes=(1, -2)))
    with pytest.raises(BadDag, match="more than 200 blocks with links"):
        await cids_in(dag, root, has_duplicates=True)


async def test_range_in_a_part_that_is_no_file_is_refused(dag) -> None:
    root = dag.file([(dag.folder([(b"a", dag.put(b"a"))]), 9)])
    with pytest.raises(BadDag, match="no valid part"):
        await cids_in(dag, root, scope="entity", entity_bytes=(1, 2))


async def test_file_without_sizes_is_sent_whole_or_refused(dag) -> None:
    part = dag.put(b"data")
    root = dag.put(encode_node(Node([Link(b"", part, 0)], {UnixFS.KIND: Kind.FILE})), DAG_PB)

    assert [root, part] == await cids_in(dag, root, scope="entity")
    with pytest.raises(BadDag, match="no known ranges"):
        await cids_in(dag, root, scope="entity", entity_bytes=(1, 2))


async def test_export_without_duplicates_forgets_nothing_or_fails(dag, monkeypatch) -> None:
    monkeypatch.setattr(export, "_MAX_LEAVES", 2)
    parts = [(dag.put(b"%d" % number), 1) for number in range(9)]
    root = dag.file([(dag.file(parts), 9), (dag.file(parts[::-1]), 9)])

    assert 12 == len(await cids_in(dag, root, has_duplicates=False)) < len(await cids_in(dag, root))
    monkeypatch.setattr(export, "MAX_COUNTED_BLOCKS", 11)
    with pytest.raises(BadDag, match="limit of dups=n"):
        await cids_in(dag, root, has_duplicates=False)


@pytest.mark.slow
async def test_chain_of_versions_holds_each_shared_link_once(dag, monkeypatch) -> None:
    monkeypatch.setattr(dag_module, "MAX_HELD_BYTES", 20_000)
    files, root = [(b"f%d" % n, dag.put(b"%d" % n)) for n in range(20)], dag.put(b"")
    for _ in range(100):
        root = dag.folder([(b"before", root), *files])

    assert sorted(dag.data) == sorted(await cids_in(dag, root))


async def test_only_a_trustless_car_has_the_path_and_lacks_inline_blocks(dag) -> None:
    inline, long = (block(data, hash_code=IDENTITY) for data in (b"hi", bytes(300)))
    dag.data.update([inline, long])
    root = dag.folder([(b"sub", sub := dag.folder([(b"inline", inline.cid)]))])

    assert [root, sub] == await cids_in(dag, root, b"sub")
    assert [sub, inline.cid] == await cids_in(dag, root, b"sub", is_trustless=False)
    assert encode_header(inline.cid) == await dag.read(inline.cid, form="car", is_trustless=True)
    with pytest.raises(BadDag, match="too long"):
        await cids_in(dag, long.cid)


@pytest.mark.parametrize("codec", [DAG_CBOR, DAG_JSON])
async def test_path_leads_through_maps_lists_and_links(dag, codec) -> None:
    folder = dag.folder([(b"f", file := dag.put(b"data"))])
    link = cbor2.CBORTag(42, b"\0" + folder) if codec == DAG_CBOR else {"/": cid_text(folder)}
    value = {"a": [1.5, {"ö": None}, "x" * 300, link], "ö": [[-70000], {"to": link}]}
    root = dag.put(cbor2.dumps(value) if codec == DAG_CBOR else json.dumps(value).encode(), codec)

    assert [root, folder, file] == await cids_in(dag, root, "ö".encode(), b"1", b"to", b"f")
    assert b"data" == await dag.read(root, b"a", b"3", b"f")
    assert [root] == await cids_in(dag, root, b"a", b"1", scope="entity")
    for path in b"b", b"a/4", b"a/-1", b"a/2/0", b"a/3/g", b"\xff":
        with pytest.raises(NoSuchPath, match="has no entry"):
            await cids_in(dag, root, *path.split(b"/"))


@pytest.mark.parametrize(
    ("data", "codec", "reason"),
    [
        (b"\xbb" + b"\xff" * 8, DAG_CBOR, "ends early"),
        (b"\xbf\x61a\x01\xff", DAG_CBOR, "without a length"),
        (b"\xa1\x61a\xd8\x2a\x01", DAG_CBOR, "cannot be searched"),
        (b"[" * 200_000, DAG_JSON, "nested"),
        (b" " * 3_000_000, DAG_JSON, "2 MiB"),
        (b'{"a":{"/":"x"}}', DAG_JSON, "cannot be searched"),
        (b"blob 0\0", 0x78, "codec 0x78"),
    ],
    ids=range(7),
)
async def test_path_through_a_block_that_cannot_be_searched(dag, data, codec, reason) -> None:
    with pytest.raises(BadDag, match=reason):
        await cids_in(dag, dag.put(data, codec), b"a")


@pytest.mark.parametrize("layout", [MemoryBlocks.folder, MemoryBlocks.trie])
async def test_files_of_a_folder_cost_each_block_once(dag, layout) -> None:
    names = [b"%d" % number for number in range(300)]
    root = layout(dag, [(name, dag.put(name)) for name in names])

    assert names == [await dag.read(root, name) for name in names]
    assert sorted(dag.data) == sorted(dag.fetched)


@pytest.mark.parametrize("data", [b"{}", b"{malformed"])
async def test_decoding_json_takes_at_most_half_of_the_time(
    dag, autojump_clock, monkeypatch, data
) -> None:
    starts, loads = [], json.loads

    def slow_loads(text):
        starts.append(trio.current_time())
        autojump_clock.jump(1)
        return loads(text)

    async def read() -> None:
        with pytest.raises((NoSuchPath, BadDag)):
            await dag.read(dag.put(data, DAG_JSON), b"a")

    monkeypatch.setattr("node.ipfs.documents.json", SimpleNamespace(loads=slow_loads))
    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(read)
    assert [0, 2, 4] == starts


async def test_name_that_occurs_twice_is_refused_each_time(dag) -> None:
    root = dag.folder((b"a", dag.put(b"%d" % number)) for number in range(3))
    for _ in range(2):
        with pytest.raises(BadDag, match="several entries"):
            await dag.read(root, b"a")
