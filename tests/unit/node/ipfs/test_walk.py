"""Tests of the walk through a DAG, behind a proxy that misbehaves."""

from collections import Counter
from contextlib import aclosing, nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest

from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.block_list import BlockList
from node.ipfs.car import Block
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.integrity import Fault, Flaw
from node.ipld.dag_pb import Link, Node, encode_node
from node.kubo.block_files import block_path
from node.pinset import scratch_tables
from pinstate.cid import cid_text
from tests.support.kubo.client import CONFIG, KuboClient
from tests.support.kubo.model import Answers, Request
from tests.support.kubo.scripted import ScriptedKubo, canned
from tests.support.node.odd_dags import block, chain

LEAVES = [block(0x55, b"%d" % n) for n in range(100)]
ROOT = block(0x70, encode_node(Node([Link(b"", leaf.cid, 0) for leaf in LEAVES], {})))


class Proxy(KuboClient):
    """A proxy in front of Kubo that forwards at most seven requests at once. It empties ``refs`` answers."""

    def __init__(self, *blocks: Block) -> None:
        super().__init__(kubo := ScriptedKubo(blocks=dict(blocks)))
        self.blocks, self.reads = kubo.blocks, kubo.reads
        self.cuts = Counter[bytes]()
        """How many reads of a block return nothing, without an error."""
        self.decoded = b""
        self.can_pipeline = True
        self.ipfs = IPFSDaemon(self, CONFIG)
        kubo.script("refs", lambda _: canned())
        kubo.script("dag/get", lambda _: canned(self.decoded))
        kubo.script("block/get", self._cut, only=lambda request: self.cuts[request.cids[0]])

    def _cut(self, request: Request) -> Answers:
        self.cuts.subtract(request.cids)
        return canned()

    async def read_each(self, command: str, queries, **options) -> list[bytes | None]:
        if len(queries) > 1 and not self.can_pipeline:
            raise IPFSUnavailable("it closed the connection")
        return await super().read_each(command, queries[:7], **options)


@pytest.mark.parametrize("can_pipeline", [True, False])
@pytest.mark.parametrize("blocks", [[*LEAVES, ROOT], chain(100, links=3)], ids=["wide", "deep"])
async def test_each_block_is_read_once(blocks: list[Block], *, can_pipeline: bool) -> None:
    proxy = Proxy(*blocks)
    proxy.can_pipeline = can_pipeline
    assert None is await proxy.ipfs.find_fault(blocks[-1].cid, is_recursive=True)
    assert dict.fromkeys(proxy.blocks, 1) == proxy.reads


async def test_group_reads_no_leaf_of_a_file_that_it_cannot_finish() -> None:
    large, first, second, tiny = roots = [
        block(0x70, encode_node(Node([Link(b"", leaf.cid, size_bytes)], {})))
        for leaf, size_bytes in zip(LEAVES, (3_000_000, 1_500_000, 1_500_000, 1), strict=False)
    ]
    proxy = Proxy(*LEAVES, *roots)

    whole = await proxy.ipfs.whole_among([large.cid, first.cid, second.cid, tiny.cid])

    assert {first.cid, tiny.cid} == whole
    assert [0, 1, 0, 1] == [proxy.reads[leaf.cid] for leaf in LEAVES[:4]]


async def test_one_answer_that_is_cut_short_is_no_damage() -> None:
    proxy = Proxy(*LEAVES, ROOT)
    proxy.cuts[ROOT.cid] = 1
    assert None is await proxy.ipfs.find_fault(ROOT.cid, is_recursive=True)
    assert proxy.blocks.keys() == proxy.reads.keys()


async def test_node_that_is_cut_short_is_not_taken_for_a_leaf() -> None:
    proxy = Proxy(*LEAVES, ROOT)
    proxy.cuts[ROOT.cid] = 100
    assert set() == await proxy.ipfs.whole_among([ROOT.cid])
    with pytest.raises(IPFSError, match="wrong hash"):
        await proxy.ipfs.check_complete(ROOT.cid)
    with pytest.raises(IPFSError, match="wrong hash"):
        _ = [each async for each in proxy.ipfs.blocks(ROOT.cid)]


async def test_refs_that_are_cut_short_hide_no_missing_leaf() -> None:
    with pytest.raises(IPFSError, match="could not find"):
        await Proxy(*LEAVES[:-1], ROOT).ipfs.check_complete(ROOT.cid)


@pytest.mark.parametrize("flaw", ["none", "no file", "empty", "cut short", "has links"])
async def test_leaves_of_a_managed_kubo_are_found_by_their_files(tmp_path, flaw: str) -> None:
    leaves = [block(0x70, encode_node(Node([], {2: b"%d" % n * 50}))) for n in range(100)]
    if flaw in {"has links", "empty"}:
        leaves[70] = ROOT if flaw == "has links" else LEAVES[0]
    root = block(0x70, encode_node(Node([Link(b"", leaf.cid, 0) for leaf in leaves], {})))
    proxy = Proxy(root, *leaves)
    proxy.ipfs.kubo = SimpleNamespace(config=SimpleNamespace(repository=tmp_path))
    for cid, data in leaves:
        (path := block_path(tmp_path, cid[2:])).parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)
    cid, data = leaves[70]
    if flaw in {"no file", "empty", "cut short"}:
        del proxy.blocks[cid]
        (path := block_path(tmp_path, cid[2:])).write_bytes(data[:-1] * (flaw == "cut short"))
    if flaw == "no file":
        path.unlink()

    with nullcontext() if flaw == "none" else pytest.raises(IPFSError, match="could not find"):
        assert 101 == await proxy.ipfs.check_complete(root.cid)

    assert leaves[50].cid not in proxy.reads


async def test_links_of_an_unknown_codec_need_a_whole_answer_about_an_intact_copy() -> None:
    proxy = Proxy(unknown := block(0x90, b"data"))
    whole = proxy.decoded = b'[1,{"/":"%b"}]' % cid_text(ROOT.cid).encode()
    fault = await proxy.ipfs.find_fault(unknown.cid, is_recursive=True)
    assert Fault(ROOT.cid, Flaw.MISSING) == fault
    for decoded, stored in [(b"", b"data"), (whole[:3], b"data"), (whole, b"altered")]:
        proxy.decoded, proxy.blocks[unknown.cid] = decoded, stored
        with pytest.raises(IPFSError, match="links are unknown"):
            await proxy.ipfs.links_in(*unknown)


async def test_walk_without_room_for_its_list_fails(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(scratch_tables, "MAX_MEMORY_BYTES", 0)
    ipfs = Proxy(*LEAVES, ROOT).ipfs
    ipfs._config = replace(ipfs._config, scratch_folder=tmp_path / "absent")
    with pytest.raises(IPFSError, match="temporary table"):
        await ipfs.find_fault(ROOT.cid, is_recursive=True)


async def test_links_of_the_last_page_are_visited_first(tmp_path) -> None:
    async with aclosing(BlockList(tmp_path)) as blocks:
        await blocks.add([b"a", b"b", b"c"])
        assert [b"a"] == blocks.take(1)
        await blocks.add([b"d", b"a", b"c", b"e"])
        assert [[b"d", b"e", b"b"], [b"c"], []] == [blocks.take(3) for _ in range(3)]
