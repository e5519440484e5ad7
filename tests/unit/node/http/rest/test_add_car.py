"""CAR uploads to a model of Kubo: the response, the pin, and the blocks that the holders get."""

from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

from node.http.rest.app import build_app
from node.http.upload import held_lines
from node.ipfs.car import Block
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.repo_info import encode_block
from pinstate.cid import cid_text
from tests.support.kubo.blocks import MULTIPART, multipart, split
from tests.support.kubo.client import CONFIG, KuboClient
from tests.support.kubo.model import Answers, KuboModel, Request
from tests.support.kubo.scripted import ScriptedKubo
from tests.support.node.cars import block, car
from tests.support.node.cluster_fakes import OTHER, THIRD
from tests.support.node.fakes import api_config, client_of, fake_backend
from tests.support.node.upload_fakes import Cluster

TEXT = b"a file of three blocks"
ROOT, _BLOCKS = split(TEXT)
BLOCKS = [Block(*item) for item in _BLOCKS.items()]
WHOLE = multipart(car(ROOT, *BLOCKS))


class Peer:
    def __init__(self, folder: Path) -> None:
        self.cluster, self.kubo = Cluster(block_count=len(BLOCKS)), ScriptedKubo(1)
        parts = dict.fromkeys(("owned_pins", "rpc", "directory"), self.cluster)
        ipfs = IPFSDaemon(KuboClient(self.kubo), CONFIG)
        self._app = build_app(
            fake_backend(
                self.cluster.consensus,
                api_config(folder),
                content=self.cluster.content(ipfs),
                ipfs=ipfs,
                **parts,
            )
        )

    async def add(self, body: bytes | AsyncIterator[bytes], query: str = "") -> tuple[int, Any]:
        async with client_of(self._app) as client:
            answer = await client.post(
                f"/add?format=car&replication=1&{query}",
                content=body,
                headers={"Content-Type": MULTIPART},
            )
        return answer.status_code, answer.json()

    @property
    def pinned(self) -> list[bytes]:
        return [pin.cid for pin in self.cluster.consensus.committed]

    def after_import(self, event: Callable[[], object]) -> None:
        def read_later(request: Request) -> Answers:
            event()
            return self.kubo.answer("block/get", request)

        self.kubo.script("block/get", read_later)


@pytest.fixture
def peer(tmp_path: Path) -> Peer:
    return Peer(tmp_path)


@pytest.mark.parametrize("piece_bytes", [1, 1000])
async def test_root_is_pinned_and_described(peer: Peer, piece_bytes: int) -> None:
    async def pieces() -> AsyncIterator[bytes]:
        for start in range(0, len(WHOLE), piece_bytes):
            yield WHOLE[start : start + piece_bytes]

    assert (200, {
        "name": "file",
        "cid": cid_text(ROOT),
        "bytes": sum(len(each.data) for each in BLOCKS),
        "size": len(TEXT),
        "allocations": [str(OTHER)],
    }) == await peer.add(pieces())  # fmt: skip
    assert ([ROOT], {OTHER}) == (peer.pinned, peer.cluster.copies())


@pytest.mark.slow
@pytest.mark.parametrize("count", [2, 150])
async def test_all_blocks_of_a_partial_dag_reach_the_holder_without_a_pin(
    peer: Peer, monkeypatch: pytest.MonkeyPatch, count: int
) -> None:
    monkeypatch.setattr(held_lines, "MAX_MEMORY_BYTES", 1000)
    blocks = [block(b"%d" % number) for number in range(count)]

    status, line = await peer.add(multipart(car(ROOT, *blocks)), "no-pin=true")

    assert (200, cid_text(ROOT), []) == (status, line["cid"], peer.pinned)
    assert "size" not in line
    assert {encode_block(*each) for each in blocks} == peer.cluster.holders[OTHER].blocks


async def test_split_dag_reaches_a_holder_that_missed_its_first_part(peer: Peer) -> None:
    await peer.add(multipart(car(ROOT, *BLOCKS[2:])), "no-pin=true")

    status, _ = await peer.add(multipart(car(ROOT, *BLOCKS[:2])), f"user-allocations={THIRD}")

    assert (200, [ROOT], {THIRD}) == (status, peer.pinned, peer.cluster.copies())


@pytest.mark.parametrize("query", ["", "local=true&progress=true"])
@pytest.mark.parametrize(
    ("body", "reason"),
    [
        (multipart(car(ROOT, *BLOCKS[1:])), "do not contain the whole DAG"),
        (multipart(car(ROOT, *BLOCKS[:-1])), "do not contain the whole DAG"),
        (multipart(car(ROOT, *BLOCKS, Block(block(b"a").cid, b"b"))), "content integrity"),
        (multipart(car(ROOT, *BLOCKS, block(b"a"))[:-1]), "cut short"),
        (multipart(car(ROOT)), "has no blocks"),
        (multipart(b""), "is empty"),
        (WHOLE.removesuffix(b"--\r\n"), "the body is incomplete"),
        (WHOLE.removesuffix(b"--boundary--\r\n") + WHOLE, "a second part"),
        (WHOLE.replace(b"\r\n", b"\r\nContent-Type: application/x-directory\r\n", 1), "no folder"),
        (b"--boundary--\r\n", "contains no file"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
async def test_bad_car_gets_400_and_no_pin(
    peer: Peer, query: str, body: bytes, reason: str
) -> None:
    provider = KuboModel(2, lambda: 0)
    provider.blocks, peer.kubo.peers = dict(_BLOCKS), [provider]

    status, error = await peer.add(body, query)

    assert (400, "not-done", [], []) == (status, error["outcome"], peer.pinned, peer.cluster.kept)
    assert reason in error["message"]
    assert cid_text(ROOT) not in error["message"]


@pytest.mark.parametrize("query", ["", "no-pin=true", "no-pin=true&local=true"])
async def test_garbage_collection_is_not_blamed_on_the_client(peer: Peer, query: str) -> None:
    peer.after_import(lambda: peer.kubo.blocks.pop(BLOCKS[1].cid, None))

    status, error = await peer.add(WHOLE, query)

    assert (502, []) == (status, peer.pinned)
    assert "garbage collection" in error["message"]


@pytest.mark.slow
async def test_loss_of_a_late_block_fails_a_large_upload_without_pin(peer: Peer) -> None:
    blocks = [block(b"%d" % number) for number in range(70)]
    peer.after_import(lambda: peer.kubo.blocks.pop(blocks[-1].cid, None))

    assert 502 == (await peer.add(multipart(car(ROOT, *blocks)), "no-pin=true&local=true"))[0]


async def test_full_disk_is_not_blamed_on_the_client(peer: Peer) -> None:
    error = 'import failed at block "x": write /ipfs/blocks/t: no space left on device'
    peer.kubo.script("dag/import", error=error)

    assert 502 == (await peer.add(WHOLE))[0]
