"""A peer without a network: what the HTTP API and the commands are tested against."""

import tempfile
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import httpx
import trio
from starlette.types import ASGIApp

from keys.peer_id import PeerID
from node.account.space import SpaceAccount
from node.config import Folder, ServiceJSON, load_config
from node.config.settings import APIConfig
from node.content.cluster_pins import ClusterPins, NotPinned, RemovedName
from node.content.members.member_space import MemberSpace
from node.content.members.member_trackers import MemberTrackers
from node.content.members.pin_sizes import PinSize
from node.content.members.survey_service import report_of
from node.content.placement.allocation import NotEnoughPeers
from node.content.placement.metric_store import Alert, Metric
from node.content.placement.replaced_pins import marked
from node.content.replication.progress import Progress
from node.content.status.pinning_service_status import Outcomes
from node.content.status.status_table import StatusTable
from node.content.status.survey_result import (
    GlobalPinInfo,
    PinSurvey,
    Survey,
    Surveyed,
    survey_pages,
)
from node.errors import IPFSError
from node.http.backend import Backend
from node.http.pinning_service import build_pinning_service
from node.http.rest.app import build_app
from node.ipfs.blocks import RemovedBlock
from node.ipfs.commands import Activity
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.disk import DiskWatch
from node.ipfs.pin_gate import PinGate
from node.ipfs.repo_info import PeerGarbage
from node.kubo.health import Health
from node.monitoring.events import Events
from node.monitoring.overview import Overview
from node.monitoring.raft_monitor import Election
from node.monitoring.write_history import WriteHistory
from node.pinset.scanning import ScanningIndex
from node.rpc.errors import CallNotSent
from node.rpc.peer_description import IPFSDescription, PeerDescription
from node.rpc.peer_report import ContentReport, DiskReport
from node.space.ipfs_space import IPFSSpace
from node.tracker.interface import PinInfo, TrackerStatus
from node.tracker.parts import TrackerParts
from pinstate.cid import parse_cid
from pinstate.log_op import LogOp, OpCodec
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.core.ready import Role, RoleChanged, SnapshotMeta
from raft_over_libp2p.core.status import CoreStatus, PeerProgress, ProgressMode
from raft_over_libp2p.errors import NotLeader, RaftError
from raft_over_libp2p.oplog import OpFSM
from raft_over_libp2p.raft.metrics import Metrics, RaftMetrics
from raft_over_libp2p.raft.snapshots import write_snapshot
from raft_over_libp2p.raft.status import LogGrowth, RaftStatus, peer_statuses
from raft_over_libp2p.storage.interface import SnapshotReader
from raft_over_libp2p.storage.memory import MemorySnapshots
from raft_over_libp2p.transport.interface import Link
from raft_over_libp2p.types import Configuration, Index, Server, ServerID, Suffrage, Term
from tests.support.node.accounts import account_of

A = "12D3KooWMouSYH5NswSHYzd2CaDBS7XPvHCyHswANCS2W24r74E6"
B = "12D3KooWGeL3oCZrZwtpBA4VfA4hNCY1rj9wE92uMtbG5hF2fNdN"
C = "12D3KooWEtxf79LJsxCc2cAFwWSKaosR1EUN1aVWeCvNGnd3shJz"
CID_V0 = "QmXZrtE5jQwXNqCJMfHUTQkvhQ4ZAnqMnmzFMJfLewur2n"
CID_V1 = "bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi"
CID_ABSENT = "QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq"


@dataclass
class FakeConsensus:
    """One peer of three that agrees with itself; ``error`` is what the next call raises."""

    pins: PinState = field(default_factory=PinState)
    role: Role = Role.LEADER
    leader: str | None = A
    error: RaftError | None = None
    timeouts_s: list[float | None] = field(default_factory=list)
    applied: int = 7
    changes: list[tuple[str, str]] = field(default_factory=list)
    """Calls that change members or leader, each with its argument."""
    suffrages: dict[str, Suffrage] = field(default_factory=dict)
    """Of members that are no voters."""
    snapshot_bytes: tuple[int, int] = (0, 0)
    """Sent to C, and in all."""
    is_removed: bool = False
    is_disk_full: bool = False
    unreachable: tuple[str, ...] = (C,)
    peer_id: PeerID = field(default_factory=lambda: PeerID.parse(A))
    awaited: list[int] = field(default_factory=list)
    """Indexes that were to be applied first."""

    @property
    def raft(self) -> object:
        """The part that the routes use."""

        async def wait_applied(index: int, *, timeout_s: float) -> None:
            self.awaited.append(index)

        return SimpleNamespace(
            is_in_sync=self.leader is not None,
            leader=lambda: self.leader,
            has_partial_state=False,
            status=lambda: SimpleNamespace(core=SimpleNamespace(has_heard_leader=True)),
            applied_index=self.applied,
            wait_applied=wait_applied,
        )

    @property
    def index(self) -> ScanningIndex:
        return ScanningIndex(lambda: self.pins)

    async def wait_for_sync(self, *, timeout_s: float | None = None) -> None:
        if self.error:
            raise self.error

    async def log_pin(self, pin: Pin, *, timeout_s: float | None = None) -> None:
        self._log(LogOp.pin(pin), timeout_s)

    async def log_unpin(self, pin: Pin, *, timeout_s: float | None = None) -> None:
        self._log(LogOp.unpin(pin), timeout_s)

    async def until_applied(self, op: LogOp, deadline: float) -> None:
        """This fake applies each write at once."""

    async def log_add_peer(self, multiaddr: str, *, timeout_s: float | None = None) -> None:
        self._change(("log_add_peer", multiaddr), timeout_s)

    async def add_peer(self, peer: PeerID, *, timeout_s: float | None = None) -> None:
        self._change(("add_peer", str(peer)), timeout_s)

    async def check_removal(self, peer: PeerID, *, timeout_s: float | None = None) -> None:
        pass

    async def log_rm_peer(self, peer: PeerID, *, timeout_s: float | None = None) -> None:
        self._change(("log_rm_peer", str(peer)), timeout_s)

    async def promote_peer(self, peer: PeerID, *, timeout_s: float | None = None) -> None:
        self._change(("promote_peer", str(peer)), timeout_s)

    async def demote_peer(self, peer: PeerID, *, timeout_s: float | None = None) -> None:
        self._change(("demote_peer", str(peer)), timeout_s)

    async def transfer(self, target: PeerID | None, *, timeout_s: float) -> PeerID:
        self._change(("transfer", str(target or "")), timeout_s)
        return target or PeerID.parse(B)

    def _change(self, change: tuple[str, str], timeout_s: float | None) -> None:
        self.timeouts_s.append(timeout_s)
        if self.error is not None:
            raise self.error
        self.changes.append(change)

    def _log(self, op: LogOp, timeout_s: float | None) -> None:
        self.timeouts_s.append(timeout_s)
        if self.error is not None:
            raise self.error
        self.pins = self.pins.apply([op])
        self.applied += 1

    def state(self) -> PinState:
        return self.pins

    async def linearizable_state(self, *, timeout_s: float | None = None) -> PinState:
        self.timeouts_s.append(timeout_s)
        if self.error is not None:
            raise self.error
        if self.role is not Role.LEADER:
            raise NotLeader(ServerID(self.leader) if self.leader else None)
        return self.pins

    async def open_snapshot(self, *, timeout_s: float) -> SnapshotReader:
        self.timeouts_s.append(timeout_s)
        store = MemorySnapshots()
        meta = SnapshotMeta(
            index=Index(self.applied),
            term=Term(3),
            configuration=Configuration.of_voters(ServerID(A), ServerID(B), ServerID(C)),
            configuration_index=Index(1),
        )
        write_snapshot(store, meta, OpFSM(self.pins, OpCodec()).snapshot(), 1_765_000_000_000)
        return store.open(store.list()[0])

    def peers(self) -> list[PeerID]:
        return sorted(map(PeerID.parse, (A, B, C)))

    async def ready(self, *, timeout_s: float | None = None) -> None:
        if self.error is not None:
            raise self.error

    def metrics(self) -> RaftMetrics:
        metrics = Metrics()
        metrics.turned(1.0, 1.03)
        metrics.observed(RoleChanged(Role.LEADER, Term(3)))
        return metrics.snapshot()

    def status(self) -> RaftStatus:
        applied = Index(self.applied)
        progress = PeerProgress(
            peer=ServerID(B),
            mode=ProgressMode.REPLICATE,
            match_index=applied,
            next_index=Index(applied + 1),
            lag_entries=0,
            inflight=0,
            inflight_bytes=0,
            last_contact_s=0.04,
            last_error="",
        )
        lagging = replace(
            progress,
            peer=ServerID(C),
            mode=ProgressMode.BACKING_OFF,
            match_index=Index(2),
            lag_entries=applied - 2,
            last_contact_s=12.3,
        )
        core = self._core_status(progress, lagging)
        links = self._links()
        return RaftStatus(
            core=core,
            links=links,
            is_disk_full=self.is_disk_full,
            peers=peer_statuses(core, links, LogGrowth(), 0.0),
        )

    def _core_status(self, progress: PeerProgress, lagging: PeerProgress) -> CoreStatus:
        servers = (ServerID(A), ServerID(B), ServerID(C))
        applied = Index(self.applied)
        return CoreStatus(
            server_id=ServerID(A),
            role=self.role,
            term=Term(3),
            leader=ServerID(self.leader) if self.leader else None,
            commit_index=applied,
            applied_index=applied,
            durable_index=applied,
            first_index=Index(1),
            last_index=applied,
            last_log_term=Term(3),
            snapshot_index=Index(0),
            snapshot_term=Term(0),
            configuration=Configuration(
                tuple(
                    Server(s, s, self.suffrages.get(s, Suffrage.VOTER))
                    for s in servers
                    if not (self.is_removed and s == A)
                )
            ),
            configuration_index=Index(1),
            configuration_committed=True,
            last_leader_contact_s=None if self.role is Role.LEADER else 0.02,
            peers=(progress, lagging) if self.role is Role.LEADER else (),
        )

    def _links(self) -> dict[ServerID, Link]:
        return {
            ServerID(B): Link(
                peer=ServerID(B), is_connected=B not in self.unreachable, last_error=""
            ),
            ServerID(C): Link(
                peer=ServerID(C),
                is_connected=C not in self.unreachable,
                last_error="connection refused",
                snapshot_bytes_sent=self.snapshot_bytes[0],
                snapshot_bytes_total=self.snapshot_bytes[1],
            ),
        }


@dataclass
class FakeDirectory:
    """Knows three peers, the last of which is not reached."""

    peername: str = "node-a"
    with_ipfs: tuple[str, ...] = (A, B, C)
    """The members that have an IPFS daemon."""

    ipfs: IPFSDescription = field(default_factory=IPFSDescription)

    async def describe_self(self) -> PeerDescription:
        return PeerDescription(
            id=A,
            ipfs=self.ipfs,
            peername=self.peername,
            addresses=(f"/ip4/127.0.0.1/tcp/9096/p2p/{A}",),
            cluster_peers=(C, B, A),
            cluster_peers_addresses=(f"/ip4/127.0.0.1/tcp/9196/p2p/{B}",),
            version="1.2.3",
            rpc_protocol_version="/ipfscluster/1.0/rpc",
        )

    async def describe_peer(self, peer: PeerID) -> PeerDescription:
        return replace(await self.describe_self(), id=str(peer), peername="node-x")

    async def describe_peers(self) -> Sequence[PeerDescription]:
        own = await self.describe_self()
        return [
            own,
            replace(own, id=B, peername="node-b"),
            PeerDescription(id=C, error="connection refused"),
        ]

    def ipfs_peers(self) -> list[PeerID] | None:
        return [PeerID.parse(text) for text in self.with_ipfs]

    def name_of(self, peer: PeerID) -> str:
        return {A: self.peername, B: "node-b", C: "node-c"}[str(peer)]

    def names(self) -> dict[str, str]:
        return {}

    def add_names(self, names: object) -> None:
        pass

    def latest(self, peer: PeerID) -> PeerDescription:
        return PeerDescription(id=str(peer), ipfs=replace(self.ipfs, id=str(peer)))


@dataclass
class FakeClusterPins:
    """The pins of three members, which store everything at once; ``statuses`` are exceptions."""

    consensus: FakeConsensus
    statuses: dict[str, PinInfo] = field(default_factory=dict)
    """What a member reports about every CID, by its ID."""
    recovered: list[bytes] = field(default_factory=list)
    moves = holders = trackers = None
    """Drains and repairs take these parts when the API is built. Their tests use real ones."""
    reached_ns = 0
    check_one_name = ClusterPins.check_one_name
    decided = ClusterPins.decided
    _clocks = SimpleNamespace(pin_clock=time.time_ns)

    async def time_for_expiry(self, _expire_at: int = 0, *, timeout_s: float) -> int:
        return time.time_ns()

    async def time_for_date(self, _deadline: float = 0) -> int:
        return time.time_ns()

    def check_may_write(self) -> None:
        pass

    async def pin(self, pin: Pin, *, timeout_s: float, amend: object = None, **_: object) -> Pin:
        if amend:
            amend(pin, None)
        if pin.pin_update:
            return await self.update(pin.pin_update, pin, timeout_s=timeout_s)
        if not pin.is_everywhere:
            members = [peer.multihash for peer in self.consensus.peers()]
            chosen = dict.fromkeys([*(pin.user_allocations or ()), *members])
            if len(chosen) < pin.replication_factor_min:
                raise NotEnoughPeers("not enough peers to allocate CID. Available candidates: 3")
            pin = pin.replace(allocations=tuple(chosen)[: pin.replication_factor_max])
        await self.consensus.log_pin(pin, timeout_s=timeout_s)
        return pin

    async def update(self, old: bytes, pin: Pin, *, timeout_s: float) -> Pin:
        existing = self._get(old)
        pin = existing.replace(cid=pin.cid, name=pin.name or existing.name, pin_update=old)
        await self.consensus.log_pin(pin, timeout_s=timeout_s)
        return pin

    async def finish_write(self, pin: Pin, deadline: float) -> None:
        pass

    async def ensure(self, pin: Pin, *, timeout_s: float, **_: object) -> Pin:
        return self.find(pin.cid) or await self.pin(pin, timeout_s=timeout_s)

    async def replace(self, old: bytes, pin: Pin, *, timeout_s: float, name=None) -> Pin:
        pin = await self.update(old, pin, timeout_s=timeout_s)
        await self.consensus.log_pin(marked(self._get(old), pin.cid), timeout_s=timeout_s)
        return pin

    async def unpin(self, cid: bytes, *, timeout_s: float, force: bool = False) -> Pin:
        pin = self._get(cid)
        await self.consensus.log_unpin(pin, timeout_s=timeout_s)
        return pin

    async def unpin_name(self, cid: bytes, name: str, *, timeout_s: float) -> RemovedName:
        if name != self._get(cid).name:
            raise NotPinned
        return RemovedName(await self.unpin(cid, timeout_s=timeout_s), [])

    async def latest_state(self, *, timeout_s: float = 0) -> PinState:
        await self.consensus.ready(timeout_s=timeout_s)
        return self.consensus.pins

    def _get(self, cid: bytes) -> Pin:
        if (pin := self.find(cid)) is None:
            raise NotPinned
        return pin

    def find(self, cid: bytes) -> Pin | None:
        return self.consensus.pins.get(cid)

    async def status(
        self, cid: bytes, *, is_local: bool = False, failures: object = None
    ) -> GlobalPinInfo:
        pin = self.find(cid) or Pin()
        members = [self.consensus.peer_id] if is_local else self.consensus.peers()
        peers = {peer: self._status_at(peer, cid, pin) for peer in members}
        return GlobalPinInfo(cid, pin, peers)

    async def sized_status(self, cid: bytes, *, is_local: bool = False) -> GlobalPinInfo:
        return replace(await self.status(cid, is_local=is_local), size=PinSize())

    def _status_at(self, peer: PeerID, cid: bytes, pin: Pin) -> PinInfo:
        if not pin.cid:
            status = TrackerStatus.UNPINNED
        elif pin.is_everywhere or peer.multihash in (pin.allocations or ()):
            status = TrackerStatus.PINNED
        else:
            status = TrackerStatus.REMOTE
        own = PinInfo(cid=cid, status=status, since=0, peer=peer, peername="node", ipfs_id=B)
        special = self.statuses.get(str(peer))
        return replace(special, cid=cid) if special and status is TrackerStatus.PINNED else own

    @property
    def index(self) -> ScanningIndex:
        return self.consensus.index

    @property
    def surveyor(self) -> object:
        return SimpleNamespace(folder=None, unusual=lambda **_: self._survey(None))

    def status_all(
        self, wanted: TrackerStatus | None = None, *, is_local: bool = False
    ) -> PinSurvey:
        return survey_pages(lambda: self._survey(wanted, is_local=is_local))

    async def _survey(self, wanted: TrackerStatus | None, *, is_local: bool = False) -> Survey:
        peers = [self.consensus.peer_id] if is_local else self.consensus.peers()
        table, pins = StatusTable(None), self.consensus.pins
        for number, peer in enumerate(peers):
            infos = [self._status_at(peer, pin.cid, pin) for pin in pins.list()]
            table.add(number, [report_of(i) for i in infos if wanted is None or i.status & wanted])
        members = [Surveyed(peer=peer, peername="node", ipfs_id=B) for peer in peers]
        return Survey(state=pins, members=members, table=table, wanted=wanted, time=0)

    async def recover(self, cid: bytes, *, is_local: bool = False) -> GlobalPinInfo:
        self.recovered.append(cid)
        return await self.status(cid, is_local=is_local)

    def recover_all(self, *, is_local: bool = False) -> PinSurvey:
        self.recovered += [pin.cid for pin in self.consensus.pins.list()]
        return self.status_all(is_local=is_local)

    async def collect(self, *, is_local: bool, force: bool) -> list[PeerGarbage]:
        removed = [RemovedBlock(cid=parse_cid(CID_ABSENT)), RemovedBlock(error="disk full")]
        return [PeerGarbage(peer=self.consensus.peer_id, peername="node", removed=removed)]


@dataclass
class FakeIPFS:
    """An IPFS daemon that answers ``add`` with given lines; ``error`` is what each call raises."""

    error: IPFSError | None = None
    added: Sequence[dict[str, object]] = ()
    is_configured = True
    is_managed = False
    kubo = None
    address = ""
    disk: DiskWatch = field(default_factory=lambda: DiskWatch(Health()))
    activity: Activity = field(default_factory=Activity)
    gate: PinGate = field(default_factory=lambda: PinGate(trio.lowlevel.checkpoint, 1))
    resolved: dict[str, bytes] = field(default_factory=dict)
    uploads: list[tuple[bytes, str, Mapping[str, str]]] = field(default_factory=list)
    """The body, content type and options of each ``add``."""

    @property
    def recent(self) -> FakeIPFS:
        return self

    async def identity(self) -> IPFSDescription:
        self._raise_error()
        return IPFSDescription(id=B)

    async def swarm_peers(self) -> list[PeerID]:
        self._raise_error()
        return [PeerID.parse(C)]

    async def resolve(self, path: str) -> bytes:
        self._raise_error()
        if path not in self.resolved:
            raise IPFSError(f"no link named {path}")
        return self.resolved[path]

    async def add(
        self, body: AsyncIterator[bytes], content_type: str, options: Mapping[str, str]
    ) -> AsyncIterator[dict[str, object]]:
        self._raise_error()
        self.uploads.append((b"".join([piece async for piece in body]), content_type, options))
        for line in self.added:
            yield line

    def _raise_error(self) -> None:
        if self.error is not None:
            raise self.error


@dataclass
class FakeMonitor:
    """The metrics of A."""

    metric: Metric = field(
        default_factory=lambda: Metric(
            name="ping", peer=PeerID.parse(A), value="{}", expires=2, received=1
        )
    )

    def names(self) -> list[str]:
        return [self.metric.name]

    def latest(self, name: str) -> dict[PeerID, Metric]:
        return {self.metric.peer: self.metric} if name == self.metric.name else {}

    def alerts(self) -> Sequence[Alert]:
        return [Alert(self.metric, 1_000_000_000)]


@dataclass
class FakeRepinning:
    """Has no pins to move."""

    vacated: list[str] = field(default_factory=list)

    async def vacate(self, peer: PeerID) -> None:
        self.vacated.append(str(peer))


@dataclass
class FakeTracker:
    """The pin tracker of a peer that has nothing to do."""

    queue_length: int = 0
    failures: tuple[int, str] = (0, "")
    outage = ""
    pinning: Sequence[PinInfo] = ()


class UnreachablePeers:
    """An RPC client without connections."""

    async def call(self, peer: PeerID, *_arguments: object, timeout_s: float, **_options) -> bytes:
        raise CallNotSent(f"no stream to {peer}")

    @asynccontextmanager
    async def stream(self, peer: PeerID, *_arguments: object, timeout_s: float):
        raise CallNotSent(f"no stream to {peer}")
        yield


@dataclass
class ListingTracker(FakeTracker):
    """A pin tracker that knows the status of some pins."""

    infos: Sequence[PinInfo] = ()

    async def status_all(self, wanted: TrackerStatus | None = None) -> AsyncIterator[PinInfo]:
        for info in self.infos:
            if wanted is None or info.status & wanted:
                yield info


def api_config(folder: Path, **changes: object) -> APIConfig:
    """Return the default API settings, with some fields replaced."""
    ServiceJSON.default(folder / "service.json").write()
    config = load_config(Folder(folder), {}).api
    return replace(config, **changes)  # type: ignore[arg-type]


@dataclass
class FakeRaftMonitor:
    """Knows the election of ``consensus`` if that leads."""

    consensus: FakeConsensus
    has_lease_expired: bool = False

    @property
    def is_removed(self) -> bool:
        return self.consensus.is_removed

    @property
    def election(self) -> Election | None:
        if self.consensus.role is not Role.LEADER:
            return None
        since = datetime(2026, 12, 18, 19, tzinfo=UTC)
        return Election(since, "node-c transferred its leadership")


class UnaskedMembers(MemberSpace):
    """Asks no member for its space."""

    async def check(self, *_: object, **__: object) -> None:
        pass


def space_of(ipfs: IPFSDaemon, flag: Path | None = None) -> IPFSSpace:
    """Return the measurement of ``ipfs`` for a member whose tracker is idle."""
    return IPFSSpace(
        ipfs, account_of(ipfs), TrackerParts(tracker=FakeTracker(), retry_failed=None), flag
    )


class FakeContent:
    """Stands for ``ContentSources``. Each of ``fields`` returns a field of the report."""

    has_default_factor = True

    def __init__(
        self, space=None, counts=lambda: None, clock_offsets_s=dict, repair_after_s=None, **fields
    ) -> None:
        self.space = space or space_of(
            SimpleNamespace(is_configured=False, account=SpaceAccount(is_enforced=False))
        )
        self.refresh = self.space.refresh
        self._counts, self._offsets_s = counts, clock_offsets_s
        self.fields = {"repair_after_s": lambda: repair_after_s, **fields}

    @property
    def parts(self) -> object:
        counter = SimpleNamespace(counts=self._counts())
        return SimpleNamespace(counter=counter, clocks=SimpleNamespace(offsets_s=self._offsets_s()))

    def report(self) -> ContentReport:
        report = ContentReport(
            why_full=self.space.why_full(),
            leftovers=None,
            is_draining=False,
            space=self.space.report(),
        )
        return replace(report, **{name: read() for name, read in self.fields.items()})


class FakeDrain:
    """Finds that no pin depends on a member."""

    async def count(self, _peer: PeerID, *, timeout_s: float):
        yield Progress(total=0, is_complete=True)


def fake_overview(
    consensus: FakeConsensus,
    directory: object,
    tracker: object,
    client: object = None,
    *,
    raft_monitor: object = None,
    events: Events | None = None,
    other_space: MemberSpace | None = None,
    **content: object,
) -> Overview:
    """Return the overview of a peer. By default it has won an election if it leads."""
    return Overview(
        consensus,  # type: ignore[arg-type]
        directory,  # type: ignore[arg-type]
        tracker,  # type: ignore[arg-type]
        client or UnreachablePeers(),  # type: ignore[arg-type]
        raft_monitor or FakeRaftMonitor(consensus),  # type: ignore[arg-type]
        events or Events(),
        WriteHistory(consensus),  # type: ignore[arg-type]
        other_space or UnaskedMembers(None),
        has_ipfs=True,
        absence=SimpleNamespace(exists=False),
        founders=None,
        content=FakeContent(**content),  # type: ignore[arg-type]
        disk=lambda: DiskReport(is_full=consensus.status().is_disk_full),
    )


def fake_backend(consensus: FakeConsensus, config: APIConfig, **parts: object) -> Backend:
    """Return a peer without a network, of which ``parts`` are given."""
    directory, tracker = (
        parts.get("directory", FakeDirectory()),
        parts.get("tracker", FakeTracker()),
    )
    pins = parts.get("pins", FakeClusterPins(consensus))
    defaults = {
        "directory": directory,
        "overview": fake_overview(consensus, directory, tracker),
        "watches": None,
        "history": WriteHistory(consensus),  # type: ignore[arg-type]
        "leadership": consensus,
        "rpc": UnreachablePeers(),
        "pins": pins,
        "status": pins,
        "garbage": pins,
        "outcomes": Outcomes(pins, getattr(pins, "surveyor", None)),
        "repinning": FakeRepinning(),
        **dict.fromkeys(("moves", "uploads", "upload_room", "repair", "restore")),
        "drain": FakeDrain(),
        "tracker": tracker,
        "owned_pins": None,
        "cordon": None,
        "held_blocks": None,
        "scratch_folder": Path(tempfile.gettempdir()),
        "ipfs": FakeIPFS(),
        "monitor": FakeMonitor(),
        "raft_monitor": FakeRaftMonitor(consensus),
    }
    if content := parts.pop("content", None):
        defaults |= {name: part for name, part in vars(content).items() if name in defaults}
    parts = defaults | parts
    parts.setdefault("trackers", MemberTrackers(consensus, tracker, parts["rpc"], parts["ipfs"]))
    parts.setdefault("account", account_of(parts["ipfs"]))
    others = parts.keys() - Backend.__annotations__.keys()
    parts["content"] = SimpleNamespace(**{name: parts.pop(name) for name in others})
    return Backend(consensus=consensus, config=config, **parts)  # type: ignore[arg-type]


@asynccontextmanager
async def api_client(
    consensus: FakeConsensus,
    folder: Path,
    *,
    ipfs: FakeIPFS | None = None,
    pins: FakeClusterPins | None = None,
    directory: FakeDirectory | None = None,
    **changes: object,
):
    """Yield an HTTP client of the API over ``consensus``, in memory."""
    backend = fake_backend(
        consensus,
        api_config(folder, **changes),
        ipfs=ipfs or FakeIPFS(),
        pins=pins or FakeClusterPins(consensus),
        directory=directory or FakeDirectory(),
    )
    async with client_of(build_app(backend)) as client:
        yield client


def pinning_service(config: APIConfig, **parts: object) -> ASGIApp:
    """Return the pinning service of a ``fake_backend``."""
    return build_pinning_service(fake_backend(FakeConsensus(), config, **parts), config)


def client_of(app: ASGIApp) -> httpx.AsyncClient:
    """Return an HTTP client of ``app``, in memory."""
    return httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://localhost")
