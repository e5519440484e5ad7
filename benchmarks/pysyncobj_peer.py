"""``python -m benchmarks.pysyncobj_peer [--tuned]`` runs one peer of a dict on PySyncObj."""

import sys
from collections.abc import Mapping
from functools import partial
from queue import SimpleQueue
from time import perf_counter

import trio
from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, replicated

from benchmarks.library_peer import KEYS, PeerFlags, ReplicatedDict, serve
from tests.support.processes.python_peer.console import CommandFailed
from tests.support.processes.python_peer.load_meter import Figures, LoadMeter


class _Store(SyncObj):
    def __init__(self, flags: PeerFlags, config: SyncObjConf) -> None:
        others = [_host_and_port(address) for address in flags.others.values()]
        super().__init__(_host_and_port(flags.listen), others, config)
        # Snapshots contain only the attributes that are assigned after the call above.
        self.contents: dict[str, bytes] = {}
        self.writes = 0

    @replicated
    def put(self, key: str, value: bytes) -> None:
        self.contents[key] = value
        self.writes += 1


class _Peer(ReplicatedDict):
    def __init__(self, store: _Store) -> None:
        self._store = store

    def is_leader(self) -> bool:
        return bool(self._store._isLeader())  # noqa: SLF001 - PySyncObj's name for this method

    async def put(self, key: str, value: bytes) -> None:
        await trio.to_thread.run_sync(partial(self._store.put, key, value, sync=True))

    def state(self) -> tuple[int, Mapping[str, bytes]]:
        return self._store.writes, dict(self._store.contents)

    async def load(self, value: bytes, in_flight: int, meter: LoadMeter) -> Figures:
        return await trio.to_thread.run_sync(self._load, value, in_flight, meter)

    def _load(self, value: bytes, in_flight: int, meter: LoadMeter) -> Figures:
        """Start each write in the callback of the previous one, which saves a thread switch."""
        ended: SimpleQueue[int] = SimpleQueue()

        def write(now: float) -> None:
            self._store.put(next(KEYS), value, callback=partial(written, now))

        def written(began: float, _result: None, reason: int) -> None:
            meter.record(began, now := perf_counter())
            if reason == FAIL_REASON.SUCCESS and now < meter.end:
                write(now)
            else:
                ended.put(reason)

        for _ in range(in_flight):
            write(perf_counter())
        for _ in range(in_flight):
            if (reason := ended.get()) != FAIL_REASON.SUCCESS:
                raise CommandFailed(f"a write failed with PySyncObj's FAIL_REASON {reason}")
        return meter.figures()


def _host_and_port(multiaddr: str) -> str:
    _, _, host, _, port = multiaddr.split("/")
    return f"{host}:{port}"


def _config(flags: PeerFlags, *, is_tuned: bool) -> SyncObjConf:
    # By default, a peer that starts before the others waits 5 s until it dials them again.
    config = partial(SyncObjConf, connectionRetryTime=0.2)
    if not is_tuned:
        return config()
    flags.folder.mkdir(exist_ok=True)
    return config(
        appendEntriesUseBatch=False,
        autoTickPeriod=0.001,
        journalFile=str(flags.folder / "journal"),
        # The election timeouts of the other contenders.
        raftMinTimeout=1.0,
        raftMaxTimeout=2.0,
    )


def main() -> None:
    flags = PeerFlags.parse()
    trio.run(serve, _Peer(_Store(flags, _config(flags, is_tuned="--tuned" in sys.argv))), flags)


if __name__ == "__main__":
    main()
