"""Three members that collect the garbage of their models of Kubo. A test sets what their trackers report."""

from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from types import SimpleNamespace

import trio

from keys.peer_id import PeerID
from node.content.members.go_services import ContentServices
from node.content.members.survey_service import unusual_stream
from node.content.members.verify_service import verify_method
from node.content.status.survey_result import status_without_asking
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.repo_info import REPO_GC, PeerGarbage
from node.rpc.client import RpcClient
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID
from node.tracker.interface import PinInfo, TrackerStatus
from node.tracker.ownership.size_record import Size
from node.tracker.verification import DAMAGED, Finding, Verification
from node.work.task import run_all
from pinstate.cid import raw_sha256_cid
from pinstate.log_op import LogOp
from pinstate.pin import Pin
from pinstate.state import PinState
from tests.support.kubo.blocks import split
from tests.support.kubo.client import CONFIG, KuboClient
from tests.support.kubo.model import KuboModel, KuboPin
from tests.support.node import cluster_fakes, survey_rig
from tests.support.node.accounts import account_of
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD
from tests.support.node.memory_streams import MemorySwarm

FILE, FILE_BLOCKS = split(b"a file with three leaves")
LEAVES = {cid: block for cid, block in FILE_BLOCKS.items() if cid != FILE}
_RUBBISH = {raw_sha256_cid(b"rubbish"): b"rubbish"}


def daemon_of(kubo: KuboModel, **settings: object) -> IPFSDaemon:
    return IPFSDaemon(KuboClient(kubo), replace(CONFIG, **settings))


class _Consensus(cluster_fakes.Consensus):
    def state(self) -> PinState:
        return self.pins

    def history(self) -> object:
        return SimpleNamespace(cluster_id="cluster")

    @property
    def raft(self) -> object:
        return SimpleNamespace(**vars(super().raft), wait_applied=self._stay_behind)

    async def _stay_behind(self, _index: int, *, timeout_s: float) -> None:
        await trio.sleep(timeout_s)


@dataclass
class _Directory(cluster_fakes.Directory):
    own: PeerID = OWN
    go: Collection[PeerID] = ()

    def keeps_uploads(self, peer: PeerID) -> bool:
        return peer not in self.go

    async def describe_self(self) -> object:
        return self.latest(self.own)


@dataclass
class Tracker(survey_rig.Tracker):
    """Reports each of its pins as stored, until a test reports something else."""

    errors: dict[bytes, str] = field(default_factory=dict)
    damage_found_at: dict[bytes, float] = field(default_factory=dict)
    """The time from which a verification finds each CID damaged. Only that finding changes the status."""
    has_ipfs: bool = True

    def report(self, cid: bytes, status: TrackerStatus, error: str = "") -> None:
        self.special[cid], self.errors[cid] = status, error

    def usual(self, pin: Pin) -> PinInfo:
        peer = self.consensus.peer_id
        held = TrackerStatus.PINNED if self.has_ipfs else TrackerStatus.REMOTE
        status = status_without_asking(peer, pin) or held
        return PinInfo(cid=pin.cid, status=status, since=1, peer=peer, pin=pin)

    def _info(self, cid: bytes) -> PinInfo:
        info = super()._info(cid)
        return replace(info, error=self.errors.get(cid, info.error))

    @property
    def pinning(self) -> list[PinInfo]:
        return self._infos(TrackerStatus.PINNING)

    def is_newly_pinned(self, _cid: bytes) -> bool:
        return False

    def recover_all(self) -> AsyncIterator[PinInfo]:
        return self.status_all(TrackerStatus.PIN_ERROR)

    async def verify(self, cids, *, wait_s: float, **_: object) -> dict[bytes, Verification]:
        found = dict.fromkeys(cids, Verification(Finding.WHOLE))
        for cid in self.damage_found_at.keys() & found:
            await trio.sleep(wait_s)
            found[cid] = Verification(Finding.PENDING)
            if trio.current_time() >= self.damage_found_at[cid]:
                found[cid] = Verification(Finding.DAMAGED)
                self.report(cid, TrackerStatus.PIN_ERROR, DAMAGED)
        return found


class Member:
    """The real content parts of one member. Its Kubo starts with a block that no pin needs."""

    def __init__(
        self,
        swarm: MemorySwarm,
        peer: PeerID,
        go: Collection[PeerID],
        watermark: float | None,
        *,
        is_managed: bool,
    ):
        self.peer, self.consensus = peer, _Consensus(peer_id=peer)
        self.kubo = KuboModel(len(swarm.handlers), lambda: 0)
        self.kubo.add_blocks(_RUBBISH)
        self.ipfs = daemon_of(self.kubo)
        self.ipfs.is_managed = is_managed
        self.account = account_of(self.ipfs)
        self.sizes: dict[bytes, Size] = {}
        """The record of this member's copies."""
        self.space = SimpleNamespace(repo_stat=self.ipfs.repo_stat, account=self.account)
        self.tracker, self.directory = Tracker(self.consensus), _Directory(own=peer, go=go)
        self.client, self.monitor = RpcClient(swarm.host(peer)), cluster_fakes.MetricStore()
        self.owned_pins = SimpleNamespace(has_ever_unpinned=trio.lowlevel.checkpoint)
        self.content = cluster_fakes.Member(
            self.consensus,
            monitor=self.monitor,
            directory=self.directory,
            client=self.client,
            tracker=self.tracker,
            ipfs=self.ipfs,
        ).content(
            settings={"gc_watermark": watermark},
            space=self.space,
            owned_pins=self.owned_pins,
        )
        services = ContentServices(self.tracker, self.ipfs, self.directory, self.ipfs)
        methods, streams = services.methods(), services.streams()
        if peer in go:
            streams |= REPO_GC.stream_handler(self._collect_as_go)
        else:
            methods |= verify_method(self.tracker)
            streams |= unusual_stream(self.consensus, self.tracker) | self.content.garbage.streams()
        swarm.host(peer).serve(PROTOCOL_ID, RpcServer(methods, streams=streams).handle)

    async def _collect_as_go(self, _: None) -> AsyncIterator[PeerGarbage]:
        self.kubo.collect_garbage()
        yield PeerGarbage(peer=self.peer)

    def has(self, blocks: Mapping[bytes, bytes]) -> bool:
        return all(map(self.kubo.has_intact, blocks))

    @property
    def has_collected(self) -> bool:
        return not self.has(_RUBBISH)

    def store_file(self) -> None:
        self.kubo.add_blocks(FILE_BLOCKS)
        self.kubo.pins[FILE] = KuboPin("recursive")


class Cluster:
    def __init__(
        self,
        swarm: MemorySwarm,
        go: Collection[PeerID],
        watermark: float | None,
        *,
        is_managed: bool,
    ) -> None:
        self.members = [
            Member(swarm, peer, go, watermark, is_managed=is_managed)
            for peer in (OWN, OTHER, THIRD)
        ]
        self.own, self.other, self.third = self.members
        self.down, self.start_soon = swarm.down, swarm.nursery.start_soon

    def pin(self, cid: bytes, *holders: PeerID, lagging: Collection[PeerID] = (), **fields) -> None:
        """Commit a pin. The ``lagging`` members apply it only when they get in sync."""
        op = LogOp.pin(survey_rig.pin_of(0, *holders, cid=cid, **fields))
        for member in self.members:
            consensus, pins = member.consensus, member.consensus.pins.apply([op])
            if member.peer in lagging:
                consensus.unseen = pins
            else:
                consensus.pins, consensus.applied = pins, consensus.applied + 1

    async def collect(self, **options: bool) -> set[PeerID]:
        """Ask ``OWN`` for a collection, and return the members whose Kubos have collected."""
        await self.own.content.garbage.collect(**options)
        return {member.peer for member in self.members if member.has_collected}

    def after(self, delay_s: float, action, *arguments: object) -> None:
        async def act() -> None:
            await trio.sleep(delay_s)
            action(*arguments)

        self.start_soon(act)

    def hold(self, context, duration_s: float) -> None:
        """Keep ``context``, such as an upload, open for ``duration_s`` in a background task."""

        async def stay() -> None:
            async with context:
                await trio.sleep(duration_s)

        self.start_soon(stay)


@asynccontextmanager
async def collecting(
    *, go: Collection[PeerID] = (), watermark: float | None = 0, is_managed: bool = False
) -> AsyncIterator[Cluster]:
    """Yield a cluster of three members. Those in ``go`` serve only the RPC methods of a Go peer.

    With a ``watermark``, the member ``OWN`` collects its garbage automatically.
    """
    async with trio.open_nursery() as nursery:
        cluster = Cluster(MemorySwarm(nursery), go, watermark, is_managed=is_managed)
        nursery.start_soon(run_all, cluster.own.content.collector.tasks)
        with trio.fail_after(3600):
            yield cluster
        nursery.cancel_scope.cancel()
