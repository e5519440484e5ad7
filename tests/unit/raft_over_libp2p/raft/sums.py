"""A state machine that adds numbers, and a single server that runs it."""

import random
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager

from raft_over_libp2p.raft.raft import Raft
from raft_over_libp2p.raft.state_machine import OpCodec
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.transport.memory import MemoryNetwork
from raft_over_libp2p.types import Configuration, Index, LogEntry, ServerID, Term
from raft_over_libp2p.wire.configuration import GoConfigurationCodec
from tests.support.raft.fake_filesystem import FakeFileSystem

N1 = ServerID("n1")


class Sum:
    """Adds numbers. The result of an operation is the sum after it."""

    def __init__(self) -> None:
        self.total = 0

    def apply(self, op: int, now_s: float) -> int:
        self.total += op
        self.now_s = now_s
        return self.total

    def snapshot(self) -> Iterator[bytes]:
        return iter([b"%d" % self.total])

    def decode_snapshot(self, chunks: Iterable[bytes]) -> int:
        return int(b"".join(chunks))

    def adopt(self, image: int) -> None:
        self.total = image


class Decimal:
    def encode(self, op: int) -> bytes:
        return b"%d" % op

    def decode(self, data: bytes) -> int:
        return int(data)


def disk() -> FakeFileSystem:
    fs = FakeFileSystem()
    fs.mkdir("/peer")
    return fs


@asynccontextmanager
async def single(
    machine: Sum, fs: FakeFileSystem, codec: OpCodec[int] | None = None, clock_s: int = 0
) -> AsyncIterator[Raft[int, int]]:
    with DataFolder.open("/peer/raft", N1, fs=fs, segment_bytes=65536) as folder:
        if folder.is_fresh:
            folder.bootstrap(Configuration.of_voters(N1), GoConfigurationCodec())
        async with Raft.open(
            folder=folder,
            transport=MemoryNetwork().transport(N1),
            state_machine=machine,
            codec=codec or Decimal(),
            clock_ns=lambda: clock_s * 10**9,
            rng=random.Random(1),
            sync_inline=True,
        ) as raft:
            await raft.wait_for_leader(timeout_s=10)
            yield raft


ENTRIES = [LogEntry(Index(n), Term(2), data=data) for n, data in enumerate([b"1", b"x", b"3"], 3)]
