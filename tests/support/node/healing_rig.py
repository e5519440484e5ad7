"""A holder with a model of Kubo, and the members that give it blocks."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from unittest.mock import patch

import trio

from keys.identity import Identity
from keys.peer_id import PeerID
from node.blocks.serving import block_methods
from node.blocks.sources import BlockSources
from node.config import Folder
from node.config.settings import KuboConfig
from node.ipfs.daemon import IPFSDaemon
from node.kubo.durability import Durability
from node.rpc.blocks import READ_BLOCKS
from node.rpc.client import CallNotSent, RemoteError
from node.rpc.server import Method
from node.rpc.wire import ErrorType
from node.tracker.interface import PinInfo, TrackerStatus
from node.tracker.tracker import IPFSTracker
from node.tracker.verification import Verification
from pinstate.state import PinState
from tests.support.kubo.block_files import ModelFiles, run_on_the_clock
from tests.support.kubo.blocks import split
from tests.support.kubo.client import CONFIG as IPFS_CONFIG
from tests.support.kubo.client import KuboClient
from tests.support.kubo.model import KuboModel
from tests.support.kubo.scripted import ScriptedKubo
from tests.support.node.accounts import account_of
from tests.support.node.private_content import NOT_PRIVATE
from tests.support.node.tracker_rig import CONFIG, OWN, FakeConsensus, pin

ROOT, BLOCKS = split(bytes(range(80)))
LEAVES = list(BLOCKS)[:-1]
PIN = pin("file").replace(cid=ROOT)


def daemon_of(kubo: KuboModel, pin_timeout_s: float = 10) -> IPFSDaemon:
    return IPFSDaemon(KuboClient(kubo), replace(IPFS_CONFIG, pin_timeout_s=pin_timeout_s))


class Kubo(ScriptedKubo):
    def __init__(self, number: int, blocks: dict[bytes, bytes] = BLOCKS) -> None:
        super().__init__(number, blocks, step_s=0.001)


class ManagedKubo(Kubo):
    """Leaves its syncs to the peer. Its first ``blocks`` are durable."""

    def __init__(self, number: int, blocks: dict[bytes, bytes] = BLOCKS) -> None:
        super().__init__(number, blocks)
        self.leave_syncs_to_peer()
        self.sync_s = 0.001
        """The time of each sync that has a block to write."""

    async def flush(self, _is_syncfs: bool) -> bool:
        await trio.sleep(self.sync_s if self.unsynced else 0)
        return True

    def lose_power(self) -> None:
        """Empty all unsynced files, and remove them as the next start does."""
        self.lose_unsynced(dict.fromkeys(self.unsynced, "empty"))
        self.remove_torn()
        self.restart()


@dataclass
class Members:
    """The members that the holder asks for blocks. A member whose method is None stands for a Go peer."""

    methods: dict[PeerID, Method | None] = field(default_factory=dict)
    are_down: bool = False

    def add(self, method: Method | IPFSDaemon | None) -> None:
        if isinstance(method, IPFSDaemon):
            method = block_methods(method, NOT_PRIVATE)[str(READ_BLOCKS)]
        self.methods[Identity(bytes([len(self.methods)]) * 32).peer_id] = method

    @property
    def sources(self) -> BlockSources:
        return BlockSources(OWN, lambda: list(self.methods), self)

    async def call(self, peer, _service_id, argument, **_):
        if self.are_down:
            raise CallNotSent("it is down")
        if (method := self.methods[peer]) is None:
            raise RemoteError("rpc: can't find method ReadBlocks", ErrorType.SERVER)
        return await method(OWN, argument)


@dataclass
class Holder:
    tracker: IPFSTracker
    consensus: FakeConsensus
    members: Members

    async def verify(self, cid: bytes = ROOT, *, heals: bool = True) -> Verification:
        await trio.sleep(0.001)
        return (await self.tracker.verify([cid], max_age_s=0, wait_s=600, heals=heals))[cid]

    async def until(self, status: TrackerStatus, cid: bytes = ROOT, error: str = "") -> PinInfo:
        with trio.fail_after(600):
            while True:
                info = await self.tracker.status(cid)
                if info.status == status and info.error.startswith(error):
                    return info
                await trio.sleep(0.05)


@asynccontextmanager
async def holder(
    folder: Path, daemon: IPFSDaemon, *others: Method | IPFSDaemon | None, pins=(PIN,)
) -> AsyncIterator[Holder]:
    consensus, members = FakeConsensus(PinState(pins)), Members()
    consensus.is_ready.set()
    for other in others:
        members.add(other)
    tracker = IPFSTracker(
        consensus,
        daemon,
        account_of(daemon),
        members.sources,
        CONFIG,
        peername="a",
        record=folder / "pins",
        inline=True,
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(tracker.run)
        await trio.sleep(0.5)
        yield Holder(tracker, consensus, members)
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def managed_holder(
    folder: Path, kubo: ManagedKubo, *others: Method | IPFSDaemon | None, pins=(PIN,)
) -> AsyncIterator[Holder]:
    """Run a holder with the real ``Durability``. It ends as by a kill, so a running sync has no effect."""
    managed = KuboConfig(
        folder=Folder(folder), is_private=True, secret_hex="", listen_multiaddrs=()
    )
    daemon = IPFSDaemon(KuboClient(kubo), replace(IPFS_CONFIG, pin_timeout_s=10, managed=managed))
    daemon.durability, files = Durability(), ModelFiles(kubo, kubo.flush)
    daemon.durability.begin(files)
    # A member measures its Kubo at its start. Until then its space counts as tight, and it makes no batches.
    account_of(daemon).note_size(kubo.size_bytes, 10**12)
    with (
        patch("node.kubo.durability.run_in_thread", run_on_the_clock),
        patch("node.ipfs.daemon.run_in_thread", run_on_the_clock),
        patch("node.ipfs.daemon.remove_block_file", lambda _, key: kubo.delete_file(key)),
    ):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(daemon.durability.run)
            async with holder(folder, daemon, *others, pins=pins) as running:
                yield running
                files.is_killed = True
            nursery.cancel_scope.cancel()
