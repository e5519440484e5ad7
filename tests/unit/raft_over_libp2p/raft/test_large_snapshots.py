"""``SnapshotManager`` with real threads, and a state machine that never finishes by itself."""

import math
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import trio

from raft_over_libp2p import limits
from raft_over_libp2p.core.events import Event, SnapshotNotStored, SnapshotNotTaken, SnapshotStored
from raft_over_libp2p.core.ready import SnapshotMeta, StoreSnapshot
from raft_over_libp2p.raft.snapshots import SnapshotManager, write_snapshot
from raft_over_libp2p.raft.spool import SnapshotProgress
from raft_over_libp2p.storage.snapshot_store import FileSnapshotStore
from raft_over_libp2p.transport.interface import Spool
from raft_over_libp2p.types import CallID, ServerID
from tests.support.raft.fake_filesystem import FakeFileSystem
from tests.support.raft.snapshots import meta, scale_down
from tests.unit.raft_over_libp2p.core.solo import snapshot
from tests.unit.raft_over_libp2p.raft.cluster import ListFSM

KIB = limits.KIB
LARGE = bytes(600 * KIB)
"""Three chunks for the decoder."""


@pytest.fixture(autouse=True)
def _small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    scale_down(monkeypatch)


class PausingFSM(ListFSM):
    """Waits after the first chunk of a snapshot until ``resumed`` is set, and counts the chunks."""

    def __init__(self) -> None:
        self.paused, self.resumed = trio.Event(), trio.Event()
        self.chunks = 0
        self.is_closed = False

    def _step(self) -> None:
        self.chunks += 1
        trio.from_thread.run_sync(self.paused.set)
        trio.from_thread.run(self._pause)

    async def _pause(self) -> None:
        with trio.CancelScope(shield=True):
            await self.resumed.wait()

    def snapshot(self) -> Iterator[bytes]:
        try:
            for _ in range(100):
                self._step()
                yield b"x"
        finally:
            self.is_closed = True

    def decode_snapshot(self, chunks: Iterable[bytes]) -> list[bytes]:
        for _ in chunks:
            self._step()
        return []


class Rig:
    def __init__(self) -> None:
        self.fs = FakeFileSystem()
        self.fs.mkdir("/raft")
        self.store = FileSnapshotStore(self.fs, "/raft")
        self.fsm = PausingFSM()
        send, self.events = trio.open_memory_channel[Event](math.inf)
        self.manager = SnapshotManager(
            self.store,
            self.fsm,
            deliver=send.send_nowait,
            fail=lambda error: pytest.fail(str(error)),
            restored=lambda _meta: None,
            alarm=pytest.fail,
            is_worth_receiving=lambda _peer, _request: True,
            is_inline=False,
        )

    def offer(self, call: int, term: int = 2) -> tuple[Spool, StoreSnapshot]:
        request = replace(snapshot(term, (9, 2)), size_bytes=len(LARGE))
        spool = self.manager.spool(CallID(call), ServerID("b"), request)
        assert spool is not None
        return spool, StoreSnapshot(CallID(call), SnapshotMeta.of_request(request))

    async def begin_decoding(self) -> StoreSnapshot:
        spool, stored = self.offer(1)
        spool.write(LARGE)
        self.manager.store(stored)
        await self.fsm.paused.wait()
        return stored


@asynccontextmanager
async def running() -> AsyncIterator[Rig]:
    rig = Rig()
    with trio.fail_after(30):
        async with trio.open_nursery() as nursery:
            rig.manager.run_in(nursery)
            try:
                yield rig
            finally:
                nursery.cancel_scope.cancel()
                rig.fsm.resumed.set()


async def test_a_stop_ends_the_writing_of_a_snapshot() -> None:
    async with running() as rig:
        rig.manager.take(meta(5))
        await rig.fsm.paused.wait()
    assert (rig.fsm.chunks, rig.fsm.is_closed) == (1, True)
    assert rig.fs.listdir(rig.store.path) == []


async def test_a_stop_ends_the_decoding_of_a_snapshot() -> None:
    async with running() as rig:
        await rig.begin_decoding()
        assert rig.manager.incoming == SnapshotProgress(len(LARGE), len(LARGE))
    assert rig.fsm.chunks == 1
    assert rig.fs.listdir(rig.store.path) == []


async def test_a_spool_has_room_again_when_its_data_is_on_the_disk() -> None:
    async with running() as rig:
        spool, _ = rig.offer(1)
        free_bytes = rig.fs.capacity_bytes = 10 * len(LARGE)
        spool.write(LARGE[: 100 * KIB])
        assert await spool.drain()
        assert rig.fs.free_bytes("/raft") == free_bytes - 100 * KIB


async def test_a_snapshot_that_does_not_fit_is_refused_before_its_data() -> None:
    async with running() as rig:
        rig.fs.capacity_bytes = len(LARGE) + 63 * KIB
        spool, stored = rig.offer(1)
        spool.write(LARGE[: 5 * KIB])
        assert not await spool.drain()
        rig.manager.store(stored)
        event = await rig.events.receive()
    assert isinstance(event, SnapshotNotStored)
    assert event.reason.startswith("no space for a snapshot of")
    assert rig.fs.writes == 0


async def test_no_snapshot_is_begun_if_the_last_one_would_not_fit_again() -> None:
    async with running() as rig:
        write_snapshot(rig.store, meta(3), [LARGE], 1)
        rig.fs.capacity_bytes = 2 * len(LARGE)
        rig.manager.take(meta(5))
        event = await rig.events.receive()
    assert isinstance(event, SnapshotNotTaken)
    assert event.reason.startswith("no space for a snapshot of")
    assert rig.fsm.chunks == 0


async def test_a_repeated_snapshot_waits_for_the_installation_of_the_first() -> None:
    async with running() as rig:
        first = await rig.begin_decoding()
        spool, _ = rig.offer(2)
        spool.write(LARGE[: 5 * KIB])
        await trio.testing.wait_all_tasks_blocked(0.02)
        assert len(rig.fs.listdir(rig.store.path)) == 1
        rig.fsm.resumed.set()
        assert await rig.events.receive() == SnapshotStored(first.call)
        await rig.manager.adopt(first)
        assert await spool.drain()


async def test_the_snapshot_of_a_later_term_ends_the_decoding_of_the_first() -> None:
    async with running() as rig:
        first = await rig.begin_decoding()
        spool, second = rig.offer(2, term=3)
        spool.write(LARGE)
        rig.fsm.resumed.set()
        event = await rig.events.receive()
        assert isinstance(event, SnapshotNotStored)
        assert (event.call, rig.fsm.chunks) == (first.call, 1)
        rig.manager.drop(first.call)
        rig.manager.store(second)
        assert await rig.events.receive() == SnapshotStored(second.call)
