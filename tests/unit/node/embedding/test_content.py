"""Embedded peers read content without an HTTP API. The blocks come from memory."""

import asyncio
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from node import AsyncioClusterPeer, BlockingClusterPeer, ClusterPeer, NotFound, Unavailable
from node.embedding import local_cluster
from node.http.rest.content import ContentHandlers
from pinstate import cid_text
from tests.support.node.dags import MemoryBlocks
from tests.support.node.embedded_peers import local
from tests.support.waiting import eventually

_LARGE = b"0123456789abcdef" * 2**18


class _Held(MemoryBlocks):
    def __init__(self) -> None:
        super().__init__()
        self.stalls = False
        large = self.doubled(_LARGE[: 2**18], 4)
        entries = [(b"a %?#\xff", self.put(b"odd")), (b"large", large)]
        self.root = cid_text(self.folder([*entries, (b"link", self.symlink(b"../up"))]))

    async def get(self, cid: bytes, _walk: object = None) -> bytes:
        if self.stalls:
            await trio.sleep_forever()
        return await super().get(cid)

    @asynccontextmanager
    async def below(self, _root: bytes):
        yield self


@pytest.fixture
def held(monkeypatch: pytest.MonkeyPatch) -> _Held:
    held = _Held()
    handlers = ContentHandlers(SimpleNamespace(held_blocks=held))
    monkeypatch.setattr(local_cluster, "ContentHandlers", lambda _backend: handlers)
    return held


@pytest.mark.slow
def test_blocking_peer_lists_reads_and_downloads(held: _Held, tmp_path: Path) -> None:
    with BlockingClusterPeer.open(tmp_path / "peer", **local()) as peer:
        odd, large, link = peer.ls(held.root)
        assert (b"odd", len(_LARGE), "../up") == (peer.read(odd), large.size_bytes, link.target)
        with peer.open_file(large) as file:
            assert b"5678" == (file.seek(2**20 + 5) and file.read(4))
        saved = peer.download(held.root, tmp_path / "tree")
        assert _LARGE == (saved / "large").read_bytes()
        assert Path("../up") == peer.download(link, tmp_path / "link").readlink()
        with pytest.raises(NotFound):
            peer.read(f"{held.root}/missing")
        held.stalls = True
        with pytest.raises(Unavailable, match="no progress"):
            peer.read(large, timeout_s=0.01)


@pytest.mark.slow
def test_file_of_an_asyncio_peer_is_read_in_a_worker_thread(held: _Held, tmp_path: Path) -> None:
    async def main() -> bytes:
        async with AsyncioClusterPeer.open(tmp_path, **local()) as peer:
            with await peer.open_file(f"{held.root}/large") as file:
                return await asyncio.to_thread(file.read)

    assert _LARGE == asyncio.run(main())


@pytest.mark.slow
async def test_cancelled_download_leaves_nothing(held: _Held, tmp_path: Path) -> None:
    (out := tmp_path / "out").mkdir()
    async with ClusterPeer.open(tmp_path / "peer", **local()) as peer:
        with trio.CancelScope() as scope:
            await peer.download(
                held.root, out / "tree", progress=lambda done, _: done > 2**21 and scope.cancel()
            )
        assert scope.cancelled_caught
        assert not (out / "tree").exists()
        await eventually(lambda: not any(out.iterdir()), within_s=30, every_s=0.01)


class _Reader(local_cluster.LocalContent):
    """Only the reads of a peer, so that a simulated clock can run them."""

    _backend = None
    _now = staticmethod(trio.current_time)
    _sleep = staticmethod(trio.sleep)
    _run_blocking = staticmethod(trio.to_thread.run_sync)


@pytest.mark.slow
async def test_time_of_a_read_begins_after_its_wait_behind_others(
    held: _Held, autojump_clock: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk, reader, results = trio.Lock(), _Reader(), []
    path = cid_text(held.put(b"data"))

    async def get(cid: bytes, _walk=None) -> bytes:
        async with disk:
            await trio.sleep(1)
        return held.data[cid]

    async def read() -> None:
        results.append(await reader.read(path))

    monkeypatch.setattr(held, "get", get)
    async with trio.open_nursery() as nursery:
        for _ in range(100):
            nursery.start_soon(read)
        await trio.sleep(1)
        with pytest.raises(Unavailable, match="waited 5 s behind other reads"):
            await reader.read(path, timeout_s=5)
    assert [b"data"] * 100 == results
