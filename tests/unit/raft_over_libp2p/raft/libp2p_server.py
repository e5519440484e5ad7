"""A server on libp2p and real files, whose state is one large blob."""

from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from raft_over_libp2p import limits
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.host.host import PeerSwarm
from raft_over_libp2p.raft.raft import Raft
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.transport.libp2p_transport import Libp2pTransport
from raft_over_libp2p.transport.timing import TransportTiming
from raft_over_libp2p.types import Configuration, LogEntry, ServerID
from raft_over_libp2p.wire.configuration import GoConfigurationCodec

CONFIG = RaftConfig(trailing_logs=0, snapshot_threshold=1_000_000)


class Blob:
    """A large blob, and the number of operations after it."""

    def __init__(self, blob: bytes = b"") -> None:
        self.blob = blob
        self.count = 0

    def apply(self, entries: Sequence[LogEntry]) -> Sequence[int]:
        self.count += len(entries)
        return [self.count] * len(entries)

    def snapshot(self) -> Iterator[bytes]:
        yield self.count.to_bytes(8, "big")
        for start in range(0, len(self.blob), limits.MIB):
            yield self.blob[start : start + limits.MIB]

    def decode_snapshot(self, chunks: Iterable[bytes]) -> tuple[int, bytes]:
        data = b"".join(chunks)
        return int.from_bytes(data[:8], "big"), data[8:]

    def adopt(self, image: tuple[int, bytes]) -> None:
        self.count, self.blob = image


class Libp2pServer:
    def __init__(self, swarm: PeerSwarm, folder: Path, state: Blob) -> None:
        self.swarm = swarm
        self.id = ServerID(str(swarm.peer_id))
        self.folder = folder
        self.state = state

    @asynccontextmanager
    async def open(self, founders: Sequence[ServerID] = ()) -> AsyncIterator[Raft[bytes, int]]:
        timing = TransportTiming.of(CONFIG)
        with DataFolder.open(str(self.folder), self.id) as stores:
            if founders and stores.is_fresh:
                stores.bootstrap(Configuration.of_voters(*founders), GoConfigurationCodec())
            async with Raft.open_fsm(
                folder=stores,
                transport=Libp2pTransport(self.swarm.host, timing, dial=self.swarm.dial),
                fsm=self.state,
                config=CONFIG,
            ) as raft:
                yield raft

    async def cut(self) -> None:
        """Close all connections at once, as if the network had failed."""
        for connections in list(self.swarm.host.get_network().connections.values()):
            for connection in list(connections):
                await connection.muxed_conn.close()
