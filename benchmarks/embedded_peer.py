"""A replicated dict on the embedding API, with its defaults. ``--api`` selects who calls it."""

import argparse
import asyncio
import threading
from collections.abc import Awaitable, Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from time import perf_counter
from typing import Any

import trio

from benchmarks.library_peer import KEYS, PeerFlags, ReplicatedDict, serve
from raft_over_libp2p import AsyncioRaft, BlockingRaft, JSONState, Raft
from raft_over_libp2p.host import open_host
from tests.support.processes.python_peer.load_meter import Figures, LoadMeter


class Store(JSONState):
    writes: int = 0
    data: dict[str, bytes] = {}

    def apply(self, op: tuple[str, bytes], _now_s: float) -> None:
        self.writes += 1
        self.data[op[0]] = op[1]


class TrioDict(ReplicatedDict):
    def __init__(self, raft: Any, store: Store) -> None:  # noqa: ANN401 - any of the three classes
        self.raft = raft
        self._store = store

    def is_leader(self) -> bool:
        return self.raft.is_leader

    async def put(self, key: str, value: bytes) -> None:
        await self.raft.propose((key, value))

    def state(self) -> tuple[int, Mapping[str, bytes]]:
        return self._store.writes, dict(self._store.data)


class ThreadsDict(TrioDict):
    async def put(self, key: str, value: bytes) -> None:
        await trio.to_thread.run_sync(self.raft.propose, (key, value))

    async def load(self, value: bytes, in_flight: int, meter: LoadMeter) -> Figures:
        recording = threading.Lock()

        def client(_number: int) -> None:
            while (began := perf_counter()) < meter.end:
                self.raft.propose((next(KEYS), value))
                with recording:
                    meter.record(began, perf_counter())

        with ThreadPoolExecutor(in_flight) as pool:
            await trio.to_thread.run_sync(list, pool.map(client, range(in_flight)))
        return meter.figures()


class AsyncioDict(TrioDict):
    """Its clients run in ``loop``."""

    loop: asyncio.AbstractEventLoop

    async def put(self, key: str, value: bytes) -> None:
        await self._in_asyncio(partial(self.raft.propose, (key, value)))

    async def load(self, value: bytes, in_flight: int, meter: LoadMeter) -> Figures:
        async def client() -> None:
            while (began := perf_counter()) < meter.end:
                await self.raft.propose((next(KEYS), value))
                meter.record(began, perf_counter())

        await self._in_asyncio(lambda: asyncio.gather(*(client() for _ in range(in_flight))))
        return meter.figures()

    async def _in_asyncio(self, call: Callable[[], Awaitable[object]]) -> None:
        async def run() -> None:
            await call()

        await trio.to_thread.run_sync(asyncio.run_coroutine_threadsafe(run(), self.loop).result)


class Peer:
    """Has a method for each value of ``--api``."""

    def __init__(self) -> None:
        self._flags = flags = PeerFlags.parse()
        self._store = Store()
        addresses = {**flags.others, str(flags.identity.peer_id): flags.listen}
        founders = [f"{address}/p2p/{peer}" for peer, address in addresses.items()]
        host = open_host(flags.identity, flags.listen, secret=flags.secret)
        self._serve = lambda api: api.serve(host, flags.folder, self._store, founders=founders)

    async def in_trio(self) -> None:
        async with self._serve(Raft) as raft:
            await serve(TrioDict(raft, self._store), self._flags)

    def in_threads(self) -> None:
        with self._serve(BlockingRaft) as raft:
            trio.run(serve, ThreadsDict(raft, self._store), self._flags)

    async def in_asyncio(self) -> None:
        async with self._serve(AsyncioRaft) as raft:
            peer = AsyncioDict(raft, self._store)
            peer.loop = asyncio.get_running_loop()
            await asyncio.to_thread(trio.run, serve, peer, self._flags)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(allow_abbrev=False)
    parser.add_argument("--api")
    match parser.parse_known_args()[0].api:
        case "threads":
            Peer().in_threads()
        case "asyncio":
            asyncio.run(Peer().in_asyncio())
        case _:
            trio.run(Peer().in_trio)
