"""The peers for asyncio and for threads."""

import asyncio
import inspect
import os
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, closing
from pathlib import Path
from unittest.mock import patch

import pytest

from node import (
    AsyncContentStore,
    AsyncioClusterPeer,
    BlockingClusterPeer,
    ClusterPeer,
    ConfigError,
)
from node.api.cluster import Cluster
from node.api.errors import NotDone, NotFound, Unavailable
from node.api.events import PinAdded
from node.api.upload import Upload
from node.embedding.local_cluster import limited
from tests.support.node.embedded_peers import SetStore, cid, local


@pytest.mark.parametrize("kind", [AsyncioClusterPeer, BlockingClusterPeer])
def test_peer_in_a_thread_has_the_methods_and_arguments_of_cluster_peer(kind: type) -> None:
    for name in ["open", *(name for name in vars(Cluster) if not name.startswith("_"))]:
        ours, model = (inspect.signature(getattr(each, name)) for each in (kind, ClusterPeer))
        assert model.parameters == ours.parameters


@pytest.mark.slow
def test_blocking_peer_serves_threads_and_refuses_calls_after_its_block(tmp_path: Path) -> None:
    store, cids = SetStore(), set(map(cid, range(600)))
    with (
        BlockingClusterPeer.open(tmp_path, **local(store)) as peer,
        closing(peer.watch()) as events,
    ):
        next(events)
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(peer.pin, cids))
        added = (event.pin.cid_text for event in events if isinstance(event, PinAdded))
        assert cids == {next(added) for _ in cids}
        assert cids == {pin.cid_text for pin in peer.pins()}
        with pytest.raises(NotFound):
            peer.unpin(cid("absent"))
        unfinished = peer.pins()
        next(unfinished)

    with pytest.raises(Unavailable):
        list(unfinished)
    with pytest.raises(Unavailable):
        peer.pin(cid("late"))


@pytest.mark.slow
def test_asyncio_store_runs_in_the_program_s_loop_and_is_cancelled_at_the_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.ipfs.store.LAST_PIN_S", 0)
    loops, stored = set(), set()
    began, cancelled = asyncio.Event(), asyncio.Event()

    class Store(AsyncContentStore):
        async def pin(self, text: str) -> None:
            loops.add(asyncio.get_running_loop())
            if text == cid("hangs"):
                began.set()
                try:
                    await asyncio.Event().wait()
                finally:
                    cancelled.set()
            stored.add(text)

        async def unpin(self, text: str) -> None:
            stored.remove(text)

        async def list(self) -> set[str]:
            return stored

        async def free_bytes(self) -> int:
            return 10**9

    async def main() -> None:
        async with AsyncioClusterPeer.open(tmp_path, **local(Store())) as peer:
            async with aclosing(peer.watch()) as events:
                await anext(events)
                await peer.pin(cid("hangs"))
                async for event in events:
                    if isinstance(event, PinAdded):
                        break
            await began.wait()
            await peer.pin(cid(1), replication=1, wait=True)
            assert {cid(1)} == stored
            assert 2 == len([pin async for pin in peer.pins()])
        await cancelled.wait()
        assert {asyncio.get_running_loop()} == loops

    asyncio.run(main())


@pytest.mark.slow
def test_calls_of_an_asyncio_peer_queue_and_one_that_times_out_there_is_not_done(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.embedding.queued_cluster.CHANGES_AT_ONCE", 2)
    cids = [cid(number) for number in range(200)]

    async def main() -> None:
        async with AsyncioClusterPeer.open(tmp_path, **local()) as peer:
            calls = [*map(peer.pin, cids), peer.pin(cid("late"), timeout_s=1e-6)]
            *pins, late = await asyncio.gather(*calls, return_exceptions=True)
            assert cids == [pin.cid_text for pin in pins]
            assert isinstance(late, Unavailable)
            assert await peer.get(cid("late")) is None

    asyncio.run(main())


@pytest.mark.slow
def test_blocking_peer_reads_an_iterator_in_the_caller_s_thread_and_gives_up_on_a_stalled_pipe(
    tmp_path: Path,
) -> None:
    threads = set()

    def chunks() -> Iterator[bytes]:
        threads.add(threading.current_thread())
        yield b"content"

    async def read_body(self, path, query, body: Upload, timeout_s):
        with limited(timeout_s):
            raise NotFound(str(b"content" in b"".join([piece async for piece in body])))

    os.mkfifo(pipe := tmp_path / "pipe")
    writer = os.open(pipe, os.O_RDWR)
    with (
        BlockingClusterPeer.open(tmp_path / "peer", **local()) as peer,
        patch.object(ClusterPeer, "_add", read_body),
    ):
        with pytest.raises(NotFound, match="True"):
            peer.add(chunks())
        assert {threading.current_thread()} == threads
        with pytest.raises(NotDone):
            peer.add(pipe, timeout_s=0.5)
    os.close(writer)


def test_error_of_the_start_is_raised_in_the_caller_s_thread(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="listen"), BlockingClusterPeer.open(tmp_path, listen="x"):
        pass
