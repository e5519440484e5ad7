"""Whatever a real Kubo can pin, the peer verifies and sends."""

import zlib
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from node.errors import IPFSError
from node.ipfs.car import Block
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.integrity import Fault, Flaw
from node.ipfs.links import links_in_steps
from pinstate.cid import cid_text, parse_cid, varint
from tests.support.node.odd_dags import block, chain, git_history, link
from tests.support.processes.go_build import build_ipfs
from tests.support.processes.kubo import Kubo
from tests.system.interop.kubo_blocks import connected, file_of

pytestmark = pytest.mark.go

LEAF = block(0x55, b"leaf")
GIT = git_history()
INLINE = Block(b"\x01\x71\x00\x29" + link(LEAF.cid), link(LEAF.cid))
EMPTY = Block(b"\x01\x55\x00\x00", b"")
SIGNATURES = b"\x6asignatures\x81\xa1\x69signature\x41s"
PAYLOAD = b"\x67payload\x58\x24" + LEAF.cid
KNOWN = {
    "git": GIT,
    "signed": [LEAF, block(0x85, b"\xa2" + PAYLOAD + SIGNATURES)],
    "identity": [LEAF, INLINE, EMPTY, block(0x71, b"\x82" + link(INLINE.cid) + link(EMPTY.cid))],
    "escape": [LEAF, block(0x0129, b'{"/":"\\u0062%b"}' % cid_text(LEAF.cid)[1:].encode())],
    "shared links": chain(60, links=2),
}
LONG_TAG = block(0x71, b"\xd9\x00" + link(LEAF.cid)[1:])
"""The tag of the link has two bytes instead of one. Kubo decodes that only before 0.43."""
UNKNOWN = {
    "compressed git": [GIT[0], block(0x300078, zlib.compress(GIT[1].data))],
    "signed, in another order": [LEAF, block(0x85, b"\xa2" + SIGNATURES + PAYLOAD)],
}


@pytest.fixture(scope="module")
def kubo(go_binaries, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kubo]:
    kubo = Kubo(build_ipfs(), tmp_path_factory.mktemp("kubo") / "ipfs")
    try:
        kubo.start()
        yield kubo
    finally:
        kubo.stop()


@pytest.fixture
async def ipfs(kubo: Kubo) -> AsyncIterator[IPFSDaemon]:
    async with connected(kubo) as daemon:
        yield daemon


def peak_mb(kubo: Kubo) -> int:
    status = Path(f"/proc/{kubo.process.pid}/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) // 1024


async def check_whole(ipfs: IPFSDaemon, blocks: list[Block]) -> None:
    root = blocks[-1].cid
    assert None is await ipfs.find_fault(root, is_recursive=True)
    assert sorted(blocks) == sorted([each async for each in ipfs.blocks(root)])
    assert len(blocks) == await ipfs.check_complete(root)


@pytest.mark.parametrize("name", [*KNOWN, *UNKNOWN])
async def test_walk_follows_the_links_that_kubo_follows(kubo, ipfs, name: str) -> None:
    blocks = (KNOWN | UNKNOWN)[name]
    root, lowest = blocks[-1].cid, blocks[0].cid
    await ipfs.put_blocks(blocks)
    refs = set(map(parse_cid, kubo.run("refs", "-r", "-u", cid_text(root)).split()))
    assert {each.cid for each in blocks[:-1]} == refs
    if name in KNOWN:  # A download of a CAR has no daemon to ask.
        assert refs == {cid for each in blocks for cid in links_in_steps(*each) if cid}
    await check_whole(ipfs, blocks)

    await ipfs.remove_block(lowest)

    assert Fault(lowest, Flaw.MISSING) == await ipfs.find_fault(root, is_recursive=True)
    assert set() == await ipfs.whole_among([root])


async def test_walk_follows_a_long_tag_that_newer_kubos_refuse(kubo, ipfs) -> None:
    """An older Kubo may have pinned the block, so the peer must verify and send it after an upgrade."""
    root = cid_text(LONG_TAG.cid)
    await ipfs.put_blocks([LEAF, LONG_TAG])
    if int(kubo.post("version")["Version"].split(".")[1]) < 43:
        assert cid_text(LEAF.cid) == kubo.run("refs", "-r", "-u", root)
    else:
        assert "integer not minimally encoded" in kubo.post("pin/add", arg=root)["Message"]
    assert [LEAF.cid] == [cid for cid in links_in_steps(*LONG_TAG) if cid]
    await check_whole(ipfs, [LEAF, LONG_TAG])

    await ipfs.remove_block(LEAF.cid)

    assert Fault(LEAF.cid, Flaw.MISSING) == await ipfs.find_fault(LONG_TAG.cid, is_recursive=True)
    assert set() == await ipfs.whole_among([LONG_TAG.cid])


async def test_block_that_nobody_can_decode_is_not_taken_for_a_leaf(ipfs) -> None:
    await ipfs.put_blocks([unknown := block(0x90, b"an Ethereum block")])
    with pytest.raises(IPFSError, match="links are unknown"):
        await ipfs.find_fault(unknown.cid, is_recursive=True)
    assert None is await ipfs.find_fault(unknown.cid, is_recursive=False)


@pytest.mark.parametrize(
    ("code", "size_bytes"),
    [
        (0x12, 20),
        (0x13, 33),
        (0x19, 64),
        (0x1B, 21),
        (0x1E, 21),
        (0x1E, 33),
        (0x1E, 128),
        (0x56, 32),
        (0xB214, 20),
        (0xB260, 32),
    ],
)
async def test_hash_of_any_length_is_checked(kubo, ipfs, code: int, size_bytes: int) -> None:
    like = b"\x01\x55" + varint(code) + varint(size_bytes) + bytes(size_bytes)
    [cid] = await ipfs.put_like(like, b"data")
    await ipfs.put_blocks([root := block(0x71, link(cid))])
    await check_whole(ipfs, [Block(cid, b"data"), root])
    assert [] == [each async for each in ipfs.altered_blocks(drops=False)]

    file_of(kubo, cid_text(cid)).write_bytes(b"date")
    fault = await ipfs.find_fault(root.cid, is_recursive=True)
    await ipfs.remove_block(cid)
    assert Fault(cid, Flaw.ALTERED) == fault


async def test_block_that_is_too_large_to_be_sent_is_verified(ipfs) -> None:
    large = block(0x55, bytes(7_000_000))
    root = block(0x71, b"\x82" + link(large.cid) + link(LEAF.cid))
    await ipfs.put_blocks([large, LEAF, root])
    assert None is await ipfs.find_fault(root.cid, is_recursive=True)
    with pytest.raises(IPFSError, match="too large"):
        _ = [each async for each in ipfs.blocks(root.cid)]


async def test_count_notices_a_missing_leaf_that_it_does_not_read(kubo, ipfs) -> None:
    root = kubo.add("".join(f"{n:4}" for n in range(100)), chunker="size-4")
    assert 101 == await ipfs.check_complete(parse_cid(root))
    await ipfs.remove_block(parse_cid(kubo.run("refs", root).split()[70]))
    with pytest.raises(IPFSError, match="not found"):
        await ipfs.check_complete(parse_cid(root))


async def test_chain_is_verified_with_little_memory(kubo, ipfs) -> None:
    entries = chain(2000)
    for cid, data in entries:  # This is much faster than puts, which are synced.
        file_of(kubo, cid_text(cid)).parent.mkdir(exist_ok=True)
        file_of(kubo, cid_text(cid)).write_bytes(data)
    kubo.kill()
    kubo.start()
    before_mb = peak_mb(kubo)
    assert None is await ipfs.find_fault(entries[-1].cid, is_recursive=True)
    assert peak_mb(kubo) - before_mb < 60

    altered = entries[1800].cid
    file_of(kubo, cid_text(altered)).write_bytes(b"\x80")
    fault = await ipfs.find_fault(entries[-1].cid, is_recursive=True)
    await ipfs.remove_block(altered)
    assert Fault(altered, Flaw.ALTERED) == fault


async def test_missing_blocks_of_a_dag_are_fetched(kubo, ipfs, tmp_path) -> None:
    other = Kubo(build_ipfs(), tmp_path / "ipfs")
    try:
        other.start()
        root = parse_cid(other.add("".join(f"{n:5}" for n in range(50)), chunker="size-5"))
        kubo.connect(other)
        await ipfs.fetch_dag(root, timeout_s=30)
    finally:
        other.kill()
    assert 51 == await ipfs.check_complete(root)


async def test_log_with_attachments_is_verified_with_little_memory(kubo, ipfs) -> None:
    entry = LEAF
    await ipfs.put_blocks([entry])
    for number in range(130):
        attached = [block(0x55, bytes([number]) * 2_000_000)] if number < 64 else []
        links = [link(each.cid) for each in (entry, *attached)]
        entry = block(0x71, bytes([0x80 + len(links)]) + b"".join(links))
        await ipfs.put_blocks([*attached, entry])
    kubo.kill()
    kubo.start()
    before_mb = peak_mb(kubo)

    assert None is await ipfs.find_fault(entry.cid, is_recursive=True)
    assert peak_mb(kubo) - before_mb < 60


async def test_altered_block_that_is_too_large_to_be_sent_is_damage(kubo, ipfs) -> None:
    large = block(0x55, bytes(5_000_000))
    await ipfs.put_blocks([large])
    file_of(kubo, cid_text(large.cid)).write_bytes(large.data + b"!")

    assert Fault(large.cid, Flaw.ALTERED) == await ipfs.find_fault(large.cid, is_recursive=True)
