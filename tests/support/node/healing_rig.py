"""A holder with a model of Kubo, and the members that give it blocks."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

import trio

from keys.identity import Identity
from keys.peer_id import PeerID
from node.blocks.serving import block_methods
from node.blocks.sources import BlockSources
from node.ipfs.daemon import IPFSDaemon
from node.rpc.blocks import READ_BLOCKS
from node.rpc.client import CallNotSent, RemoteError
from node.rpc.server import Method
from node.rpc.wire import ErrorType
from node.tracker.interface import PinInfo, TrackerStatus
from node.tracker.tracker import IPFSTracker
from node.tracker.verification import Verification
from pinstate.state import PinState
from tests.support.kubo.blocks import split
from tests.support.kubo.client import CONFIG as IPFS_CONFIG
from tests.support.kubo.client import KuboClient
from tests.support.kubo.model import KuboModel
from tests.support.kubo.scripted import ScriptedKubo
from tests.support.node.tracker_rig import CONFIG, OWN, FakeConsensus, pin

ROOT, BLOCKS = split(bytes(range(80)))
LEAVES = list(BLOCKS)[:-1]
PIN = pin("file").replace(cid=ROOT)


def daemon_of(kubo: KuboModel, pin_timeout_s: float = 10) -> IPFSDaemon:
    return IPFSDaemon(KuboClient(kubo), replace(IPFS_CONFIG, pin_timeout_s=pin_timeout_s))


class Kubo(ScriptedKubo):
    def __init__(self, number: int, blocks: dict[bytes, bytes] = BLOCKS) -> None:
        super().__init__(number, blocks, step_s=0.001)


@dataclass
class Members:
    """The members that the holder asks for blocks. A member whose method is None stands for a Go peer."""

    methods: dict[PeerID, Method | None] = field(default_factory=dict)
    are_down: bool = False

    def add(self, method: Method | IPFSDaemon | None) -> None:
        if isinstance(method, IPFSDaemon):
            method = block_methods(method)[str(READ_BLOCKS)]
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
