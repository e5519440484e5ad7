"""The pins that are removed together with the meta pin of a sharded file."""

from collections.abc import Iterable
from dataclasses import dataclass, field

import pytest
import trio

from node.content.status import shards
from node.content.status.shards import needed_parts, parts_of
from node.errors import IPFSError
from node.pinset.scanning import ScanningIndex
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin, PinType
from pinstate.state import PinState


def cid(text: str) -> bytes:
    return raw_sha256_cid(text.encode())


@dataclass
class Files:
    """The pins of sharded files as Go makes them, and an IPFS daemon that has their cluster DAGs."""

    pins: dict[bytes, Pin] = field(default_factory=dict)
    blocks: dict[bytes, list[bytes]] = field(default_factory=dict)

    def add(self, name: str, contents: Iterable[str]) -> Pin:
        links = [cid(content) for content in contents]
        dag = raw_sha256_cid(b"".join(links))
        for number, link in enumerate(links):
            self._pin(link, PinType.SHARD, f"{name}-shard-{number}", None)
        if len(links) > shards.MAX_LINKS:
            leaves = {
                cid(f"leaf {start}"): links[start : start + shards.MAX_LINKS]
                for start in range(0, len(links) + 1, shards.MAX_LINKS)
            }
            self.blocks |= leaves
            links = list(leaves)
        self.blocks[dag] = links
        self._pin(dag, PinType.CLUSTER_DAG, f"{name}-clusterDAG", cid(name))
        return self._pin(cid(name), PinType.META, name, dag)

    def _pin(self, key: bytes, kind: PinType, name: str, reference: bytes | None) -> Pin:
        self.pins[key] = Pin.of(key, name=name).replace(type=kind, reference=reference)
        return self.pins[key]

    async def links(self, block: bytes, *, is_offline: bool) -> list[bytes]:
        if block not in self.blocks:
            if is_offline:
                raise IPFSError("block was not found locally (offline)")
            await trio.sleep_forever()
        return self.blocks[block]

    async def parts(self, meta: Pin) -> list[Pin]:
        state = PinState(self.pins.values())
        return await parts_of(meta, state, ScanningIndex(lambda: state), self)


@pytest.fixture
def files(monkeypatch: pytest.MonkeyPatch) -> Files:
    monkeypatch.setattr(shards, "MAX_LINKS", 3)
    return Files()


@pytest.mark.parametrize("contents", ["a", "abc", "abcd", "abcdef"])
async def test_removal_of_sharded_file_can_be_repeated_after_each_part(
    files: Files, contents: str
) -> None:
    meta = files.add("film", contents)
    left = [*map(cid, contents), meta.reference]
    while left:
        assert [pin.cid for pin in await files.parts(meta)] == left
        del files.pins[left.pop(0)]
    assert await files.parts(meta) == []


@pytest.mark.parametrize("contents", ["abc", "abcdef"], ids=["direct", "indirect"])
async def test_file_needs_a_shard_that_is_missing_in_the_pinset(
    files: Files, contents: str
) -> None:
    meta = files.add("film", contents)
    del files.pins[cid("b")]

    needed = await needed_parts(meta, PinState(files.pins.values()), files)

    assert [*map(cid, contents), meta.reference] == needed


@pytest.mark.parametrize("other", ["ax", "wxyza"])
async def test_shard_of_two_files_is_removed_with_the_second(files: Files, other: str) -> None:
    first, second = files.add("first", "ab"), files.add("second", other)
    assert [pin.cid for pin in await files.parts(first)] == [cid("b"), first.reference]
    del files.pins[first.reference]
    assert [pin.cid for pin in await files.parts(second)] == [*map(cid, other), second.reference]


async def test_shared_shard_stays_if_the_other_file_is_written_during_a_search(
    files: Files,
) -> None:
    other, meta = files.add("other", "ax"), files.add("film", "ab")
    files.pins[other.reference] = files.pins[other.reference].replace(timestamp=10**18)
    state = PinState(files.pins.values())

    class MissesTheWrite(ScanningIndex):
        async def find(self, search, after=None):
            async for page in super().find(search, after):
                yield [hit for hit in page if search.after_ms or hit.pin.cid != other.reference]

    parts = await parts_of(meta, state, MissesTheWrite(lambda: state), files)

    assert [cid("b"), meta.reference] == [pin.cid for pin in parts]


async def test_file_added_with_two_shard_sizes_leaves_no_part_behind(files: Files) -> None:
    files.add("film", "ab")
    meta = files.add("film", "xyz")
    assert {pin.cid for pin in await files.parts(meta)} == files.pins.keys() - {meta.cid}


async def test_ordinary_pin_of_a_shards_cid_is_no_part(files: Files) -> None:
    meta = files.add("film", "ab")
    files.pins[cid("a")] = Pin.of(cid("a"))
    assert [pin.cid for pin in await files.parts(meta)] == [cid("b"), meta.reference]


@pytest.mark.parametrize("lost", ["root", "leaf", "other file"])
async def test_lost_block_of_cluster_dag_is_an_error(
    files: Files, lost: str, autojump_clock: object
) -> None:
    meta, other = files.add("film", "abcd"), files.add("other", "a")
    blocks = {"root": meta.reference, "leaf": cid("leaf 0"), "other file": other.reference}
    del files.blocks[blocks[lost]]
    with pytest.raises(IPFSError, match=r"lists the shards of .* no IPFS peer provided it in 10 s"):
        await files.parts(meta)
