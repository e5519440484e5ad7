"""One member of a cluster of three, without a network: what ``node.content`` is tested against."""

from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from types import SimpleNamespace

import trio

from keys.peer_id import PeerID
from node.account.space import SpaceAccount
from node.consensus.interface import pinset_of
from node.content.cluster_pins import ClusterPins
from node.content.members.member_trackers import MemberTrackers
from node.content.members.receivers import ABSENT_BLOCKS, POSSIBLE_ROOM
from node.content.members.status_service import Settled, reply_with
from node.content.members.stored_sizes import STORED_SIZES, SizesReply
from node.content.members.verify_service import verify
from node.content.moves import current_candidates
from node.content.parts import ContentParts
from node.content.placement.metric_store import Metric
from node.errors import IPFSError
from node.ipfs.blocks import RemovedBlock, RepoStat
from node.ipfs.pin_gate import PinGate
from node.ipfs.repo_info import REPO_SIZE
from node.rpc.client import MissingMethods
from node.rpc.errors import CallNotSent, RemoteError
from node.rpc.methods import PIN_TRACKER_STATUSES, PIN_TRACKER_UNUSUAL, PIN_TRACKER_VERIFY
from node.rpc.peer_description import IPFSDescription, PeerDescription
from node.rpc.pin_status import encode_pin_info
from node.rpc.statuses import STATUSES_REPLY, STATUSES_REQUEST
from node.rpc.verify import VERIFY_REPLY, VERIFY_REQUEST
from node.rpc.wire import ErrorType, ServiceID, decode_bytes
from node.tracker.interface import PinInfo, TrackerStatus
from node.tracker.parts import TrackerParts
from node.tracker.verification import NO_PIN, Finding, Verification
from pinstate.cid import raw_sha256_cid
from pinstate.log_op import LogOp
from pinstate.pin import NANOSECONDS_PER_S, Pin, PinType
from pinstate.state import PinState
from raft_over_libp2p.changes import Changes
from raft_over_libp2p.errors import NoState
from raft_over_libp2p.raft.leader_support import READ_INDEX, LeaderSupport
from raft_over_libp2p.raft.status import RaftStatus
from raft_over_libp2p.types import Configuration
from tests.support.node.accounts import account_of
from tests.support.node.fakes import A, B, C, FakeConsensus
from tests.support.node.private_content import NOT_PRIVATE

OWN, OTHER, THIRD = (PeerID.parse(text) for text in (B, C, A))
ROOMY = RepoStat(size_bytes=0, max_bytes=10**12)


def clock() -> int:
    """Return trio's time as nanoseconds since 1970."""
    return round(trio.current_time() * NANOSECONDS_PER_S)


@dataclass
class Consensus(FakeConsensus):
    """The consensus component of ``OWN``."""

    peer_id: PeerID = OWN
    members: list[PeerID] = field(default_factory=lambda: [OWN, OTHER, THIRD])
    unseen: PinState | None = None
    """The pinset on the leader, if this peer has an older one."""
    early_voters: list[PeerID] | None = None
    """The voters that this peer knows of until it gets in sync."""
    non_voters: set[PeerID] = field(default_factory=set)
    is_in_sync: bool = True
    leader_is_go: bool = False
    sync_s: float = 0.0
    commit_s: float = 0.0
    committed: list[Pin] = field(default_factory=list)
    unpinned: list[bytes] = field(default_factory=list)

    def peers(self) -> list[PeerID]:
        return self.members

    def status(self) -> RaftStatus:
        link = SimpleNamespace(is_connected=True)
        status = super().status()
        caught_up = tuple(replace(each, lag_entries=0) for each in status.core.peers)
        core = replace(status.core, peers=caught_up)
        return replace(status, core=core, links=dict.fromkeys(map(str, self.members), link))

    def state(self) -> PinState:
        if not len(self.pins):
            raise NoState
        return self.pins

    async def wait_for_sync(self, *, timeout_s: float | None = None) -> None:
        await trio.sleep(self.sync_s)
        if self.error is not None:
            raise self.error
        self.early_voters = None
        if self.unseen is not None:
            self.pins, self.unseen = self.unseen, None

    @property
    def raft(self) -> object:
        support = LeaderSupport()
        if self.leader_is_go:
            support.note_missing(READ_INDEX, 1)
        return SimpleNamespace(
            current_term=1,
            is_leader=not self.leader_is_go,
            leader=lambda: str(OTHER if self.leader_is_go else OWN),
            applied_index=self.applied,
            _leader_support=support,
            may_apply_soon=lambda cid: cid in (self.unseen or ()),
            changed=partial(trio.sleep, 0.01),
            is_in_sync=self.is_in_sync,
            send_commit_promptly=lambda _peer: False,
            has_partial_state=False,
            status=lambda: SimpleNamespace(core=SimpleNamespace(has_heard_leader=True)),
            is_disk_full=self.is_disk_full,
            configuration=lambda: Configuration.of_voters(
                *(str(p) for p in self.early_voters or self.members if p not in self.non_voters)
            ),
        )

    def __post_init__(self) -> None:
        self._changes = Changes(lambda: self.pins, partial(trio.sleep, 1))
        self.changes = lambda: self._changes

    def _log(self, op: LogOp, timeout_s: float | None) -> None:
        super()._log(op, timeout_s)
        self._changes.add([op])

    async def log_if_unchanged(self, changes, *, timeout_s: float) -> list[bool]:
        await trio.sleep(self.commit_s)
        latest = self.pins if self.unseen is None else self.unseen
        done = []
        for old, new in changes:
            cid = (old or new).cid
            done.append(latest.get(cid) == (old and PinState([old]).get(cid)))
            if done[-1]:
                self._log(LogOp.pin(new) if new else LogOp.unpin(old), timeout_s)
                (self.committed if new else self.unpinned).append(new or cid)
        return done

    async def log_pin(self, pin: Pin, *, timeout_s: float | None = None) -> None:
        await trio.sleep(self.commit_s)
        await super().log_pin(pin, timeout_s=timeout_s)
        self.committed.append(pin)

    async def log_unpin(self, pin: Pin, *, timeout_s: float | None = None) -> None:
        await trio.sleep(self.commit_s)
        await super().log_unpin(pin, timeout_s=timeout_s)
        self.unpinned.append(pin.cid)


@dataclass
class MetricStore:
    """Knows the free space of each member that can hold content."""

    space: dict[PeerID, int] = field(default_factory=lambda: {OWN: 3, OTHER: 2, THIRD: 1})
    silent: set[PeerID] = field(default_factory=set)
    stopped_at: dict[PeerID, float] = field(default_factory=dict)
    """When members sent their last metrics, which have not expired yet."""
    full: set[PeerID] = field(default_factory=set)

    def full_peers(self) -> set[PeerID]:
        return self.full

    def received_at(self, peer: PeerID, _name: str) -> float:
        return self.stopped_at.get(peer, trio.current_time())

    def latest(self, name: str) -> dict[PeerID, Metric]:
        return {
            peer: Metric(name=name, peer=peer, value=str(size), expires=0, weight=size)
            for peer, size in self.space.items()
            if peer not in self.silent
        }

    def silent_peers(self) -> set[PeerID]:
        return self.silent


@dataclass
class Directory:
    """Knows the names of the members, and the IPFS daemons of some."""

    ipfs: dict[PeerID, IPFSDescription] = field(default_factory=dict)
    version: str = "0.5.0"

    def latest(self, peer: PeerID) -> PeerDescription:
        return PeerDescription(
            id=str(peer),
            peername=f"node-{str(peer)[-4:]}",
            ipfs=self.ipfs.get(peer, IPFSDescription()),
        )

    def may_have_go_member(self) -> bool:
        return False

    def name_of(self, peer: PeerID) -> str:
        return self.latest(peer).peername


@dataclass
class Tracker:
    """Reports given statuses; ``error`` is what the next call raises."""

    peer: PeerID = OWN
    infos: dict[bytes, PinInfo] = field(default_factory=dict)
    error: Exception | None = None
    recovered: list[bytes] = field(default_factory=list)
    rounds: int = 0
    """How often all pins were recovered."""

    def report(self, status: TrackerStatus, *cids: bytes, pin: Pin | None = None) -> None:
        for cid in cids:
            info = PinInfo(cid=cid, status=status, since=1, peer=self.peer, pin=pin or Pin())
            self.infos[cid] = info

    async def status(self, cid: bytes) -> PinInfo:
        await trio.lowlevel.checkpoint()
        if self.error is not None:
            raise self.error
        return self.infos[cid]

    async def recover(self, cid: bytes) -> PinInfo:
        self.recovered.append(cid)
        return await self.status(cid)

    async def status_all(self, wanted: TrackerStatus | None = None) -> AsyncIterator[PinInfo]:
        if self.error is not None:
            raise self.error
        for info in self.infos.values():
            if wanted is None or info.status & wanted:
                yield info

    async def recover_all(self) -> AsyncIterator[PinInfo]:
        self.rounds += 1
        async for info in self.status_all(TrackerStatus.PIN_ERROR):
            yield info


@dataclass
class IPFS:
    """An IPFS daemon; ``error`` is what the next call raises."""

    has_daemon = is_configured = True
    is_store = is_managed = False
    kubo = None
    garbage: Iterable[RemovedBlock] = ()
    account: SpaceAccount = field(default_factory=lambda: SpaceAccount(is_enforced=False))
    gate: PinGate = field(default_factory=lambda: PinGate(trio.lowlevel.checkpoint, 1))
    error: IPFSError | None = None
    connected: list[PeerID] = field(default_factory=list)
    dialled: list[tuple[str, ...]] = field(default_factory=list)
    unreachable: set[tuple[str, ...]] = field(default_factory=set)
    cluster_dags: dict[bytes, list[bytes]] = field(default_factory=dict)

    async def repo_stat(self) -> RepoStat:
        await trio.lowlevel.checkpoint()
        return ROOMY

    async def absent_among(self, _cids: object) -> set[bytes]:
        raise IPFSError("this daemon has no blocks to look at")

    async def pinned_among(self, _cids: object) -> dict:
        return {}

    async def links(self, cid: bytes, *, is_offline: bool) -> list[bytes]:
        if self.error is not None:
            raise self.error
        return self.cluster_dags[cid]

    async def collect_garbage(self) -> AsyncIterator[RemovedBlock]:
        if self.error is not None:
            raise self.error
        for block in self.garbage:
            yield block

    async def swarm_peers(self) -> list[PeerID]:
        await trio.lowlevel.checkpoint()
        if self.error is not None:
            raise self.error
        return self.connected

    async def connect(self, addresses: tuple[str, ...]) -> None:
        await trio.lowlevel.checkpoint()
        self.dialled.append(addresses)
        if addresses in self.unreachable:
            raise IPFSError("connection refused")


Reply = bytes | Exception | None
"""An encoded reply, an error, or None for a member that never answers."""


@dataclass
class Client:
    """Calls other members: ``replies`` maps a member and a method to its reply or replies."""

    replies: dict[tuple[PeerID, str], Reply | Iterable[Reply]] = field(default_factory=dict)
    calls: list[tuple[PeerID, str, bytes]] = field(default_factory=list)
    missing: MissingMethods = field(default_factory=MissingMethods)

    def answer(self, tracker: Tracker) -> None:
        """Answer streaming calls with the statuses of another member's tracker."""
        infos = [encode_pin_info(info) for info in tracker.infos.values()]
        self.replies[tracker.peer, "PinTracker.StatusAll"] = infos

    async def call(
        self, peer: PeerID, service_id: ServiceID, argument: bytes, *, timeout_s: float, **_: object
    ) -> bytes:
        is_python_only = service_id in {PIN_TRACKER_VERIFY, PIN_TRACKER_STATUSES}
        if is_python_only and (peer, str(service_id)) not in self.replies:
            raise RemoteError(f"rpc: can't find method {service_id.method}", ErrorType.SERVER)
        self.calls.append((peer, str(service_id), argument))
        with trio.move_on_after(timeout_s), self.missing.recording(peer, service_id):
            return await self._given(self.replies.get((peer, str(service_id))))
        raise CallNotSent("no answer in time")

    @asynccontextmanager
    async def stream(
        self,
        peer: PeerID,
        service_id: ServiceID,
        arguments: Iterable[bytes] = (),
        *,
        timeout_s: float,
    ) -> AsyncIterator[AsyncIterator[bytes]]:
        if service_id == PIN_TRACKER_UNUSUAL:  # The other members answer as Go peers do.
            raise RemoteError("rpc: can't find method Unusual", ErrorType.SERVER)
        self.calls.append((peer, str(service_id), b"".join(arguments)))
        replies = self.replies.get((peer, str(service_id)), ())

        async def stream() -> AsyncIterator[bytes]:
            for reply in replies:
                yield await self._given(reply)

        yield stream()

    @staticmethod
    async def _given(reply: Reply) -> bytes:
        if reply is None:
            await trio.sleep_forever()
        await trio.lowlevel.checkpoint()
        if isinstance(reply, Exception):
            raise reply
        return reply


def _answer_as_release_0_5(method: ServiceID) -> None:
    if method in {ABSENT_BLOCKS, POSSIBLE_ROOM}:
        raise RemoteError(f"rpc: can't find method {method.method}", ErrorType.SERVER)


@dataclass
class Member:
    """The parts of ``OWN``."""

    consensus: Consensus = field(default_factory=Consensus)
    monitor: MetricStore = field(default_factory=MetricStore)
    directory: Directory = field(default_factory=Directory)
    client: Client = field(default_factory=Client)
    tracker: Tracker = field(default_factory=Tracker)
    ipfs: IPFS = field(default_factory=IPFS)

    lacking: set[tuple[PeerID, bytes]] = field(default_factory=set)
    """Members and the CIDs that they cannot fetch, for :meth:`answer_statuses`."""
    clock_offsets_s: dict[PeerID, int] = field(default_factory=dict)

    ipfs_ids: dict[PeerID, str] = field(default_factory=dict)
    findings: dict[tuple[PeerID, bytes], Finding] = field(default_factory=dict)
    """What members find when they verify a CID, if it is not whole."""
    verify_s: dict[bytes, float] = field(default_factory=dict)
    """How long the verification of a CID takes."""
    verifications: list[tuple[PeerID, bytes, float]] = field(default_factory=list)
    """The member, the CID and the start of each verification."""
    sizes: dict[bytes, int] = field(default_factory=dict)
    """The sizes of pins that the other members tell."""
    repos: dict[PeerID, RepoStat] = field(default_factory=dict)
    """By default, a repository has the free space of the metric, in gigabytes."""

    def answer_statuses(self) -> Member:
        """Let all members store their pins at once, and tell their status unless they are silent."""

        async def status(peer: PeerID, cid: bytes) -> PinInfo:
            await trio.lowlevel.checkpoint()
            if peer in self.monitor.silent:
                raise CallNotSent("connection refused")
            pin = pinset_of(self.consensus).get(cid)
            held = TrackerStatus.PINNING if (peer, cid) in self.lacking else TrackerStatus.PINNED
            found = held if pin else TrackerStatus.UNPINNED
            return PinInfo(
                cid=cid,
                status=found,
                since=self._time_at(peer),
                peer=peer,
                pin=pin or Pin(),
                ipfs_id=self.ipfs_ids.get(peer, ""),
            )

        async def repo_stat(peer: PeerID) -> RepoStat:
            await trio.lowlevel.checkpoint()
            if peer in self.monitor.silent:
                raise CallNotSent("connection refused")
            max_bytes = self.monitor.space.get(peer, 1) * 10**9
            return self.repos.get(peer, RepoStat(size_bytes=0, max_bytes=max_bytes))

        async def call(
            peer: PeerID, method: ServiceID, argument: bytes, *, timeout_s: float, **_options
        ) -> bytes:
            if method == REPO_SIZE:
                return REPO_SIZE.reply.encode(await repo_stat(peer))
            _answer_as_release_0_5(method)
            if method == STORED_SIZES:
                cids = STORED_SIZES.argument.decode(argument).cids
                sizes = {cid: self.sizes[cid] for cid in cids if cid in self.sizes}
                return STORED_SIZES.reply.encode(SizesReply(sizes=sizes))
            if method == PIN_TRACKER_VERIFY:
                tracker = SimpleNamespace(verify=partial(self._verify, peer), is_newly_pinned=bool)
                return VERIFY_REPLY.encode(await verify(tracker, VERIFY_REQUEST.decode(argument)))
            if method == PIN_TRACKER_STATUSES:
                cids = STATUSES_REQUEST.decode(argument).cids
                return STATUSES_REPLY.encode(
                    reply_with([Settled(await status(peer, cid)) for cid in cids])
                )
            return encode_pin_info(await status(peer, decode_bytes(argument)))

        self.client.call, self.tracker.status = call, partial(status, self.consensus.peer_id)
        self.tracker.verify = partial(self._verify, self.consensus.peer_id)
        self.tracker.is_newly_pinned = bool
        self.ipfs.repo_stat = partial(repo_stat, self.consensus.peer_id)
        return self

    async def _verify(
        self, peer: PeerID, cids: list[bytes], *, max_age_s: float, wait_s: float, heals: bool
    ) -> dict[bytes, Verification]:
        if peer in self.monitor.silent:
            raise CallNotSent("connection refused")
        now = trio.current_time()
        starts = {cid: at for member, cid, at in self.verifications if member == peer}
        for cid in cids:
            if cid not in starts or starts[cid] < now - max_age_s - 1e-6:
                starts[cid] = now
                self.verifications.append((peer, cid, now))
        ends = {cid: starts[cid] + self.verify_s.get(cid, 0) for cid in cids}
        await trio.sleep_until(min(now + wait_s, max(ends.values())))

        def finding(cid: bytes) -> Finding:
            if ends[cid] > trio.current_time():
                return Finding.PENDING
            found = self.findings.get((peer, cid), Finding.WHOLE)
            return Finding.DAMAGED if found is Finding.HEALED and not heals else found

        reasons = {Finding.NOT_CHECKED: NO_PIN}
        return {cid: Verification(finding(cid), reasons.get(finding(cid), "")) for cid in cids}

    def store_sharded_file(self, cid: bytes) -> list[Pin]:
        """Store a sharded file on this member. The others are down.

        Return its root, its cluster DAG and its two shards.
        """
        for peer in (OTHER, THIRD):
            self.client.replies[peer, "PinTracker.Status"] = CallNotSent("connection refused")
        own = Pin.of(
            cid, replication_factor_min=1, replication_factor_max=1, allocations=[OWN.multihash]
        )
        shards = [own.replace(cid=raw_sha256_cid(n), type=PinType.SHARD) for n in (b"0", b"1")]
        dag = Pin.of(raw_sha256_cid(b"list")).replace(type=PinType.CLUSTER_DAG, reference=cid)
        root = Pin.of(cid).replace(type=PinType.META, reference=dag.cid)
        self.consensus.pins = PinState([root, dag, *shards])
        self.ipfs.cluster_dags[dag.cid] = [shard.cid for shard in shards]
        self.tracker.report(TrackerStatus.PINNED, dag.cid, *(shard.cid for shard in shards))
        return [root, dag, *shards]

    def _time_at(self, peer: PeerID) -> int:
        return clock() + self.clock_offsets_s.get(peer, 0) * NANOSECONDS_PER_S

    def trackers(self) -> MemberTrackers:
        return MemberTrackers(self.consensus, self.tracker, self.client, self.ipfs)

    def content(
        self,
        *,
        cordon=None,
        settings=(),
        allocate_by=("freespace",),
        rank=None,
        owned_pins=None,
        upload_pins=None,
        absences=None,
        **options,
    ) -> ContentParts:
        """Return new parts. ``settings`` are fields of ``ClusterConfig``."""
        config = {
            "state_sync_interval_s": 300.0,
            "pin_recover_interval_s": 720.0,
            "repair_after_s": 0,
            "disable_repinning": False,
            "follower_mode": False,
            "gc_watermark": 0,
        }
        account_of(self.ipfs)  # The client also stands in for ``IPFSSpace``, which has the account.
        return ContentParts(
            self.consensus,
            self.directory,
            self.monitor,
            self.client,
            self.trackers(),
            self.ipfs,
            cordon,
            SimpleNamespace(**config | dict(settings)),
            parts=TrackerParts(
                tracker=self.tracker,
                retry_failed=getattr(self.tracker, "recover_all", None),
                owned_pins=owned_pins,
                upload_pins=upload_pins,
                absences=absences,
            ),
            candidates=partial(
                current_candidates, self.consensus.peers, self.monitor, allocate_by, rank
            ),
            **{"private": NOT_PRIVATE, "space": self.ipfs, "clock": partial(self._time_at, OWN)}
            | options,
        )

    def pins(self) -> ClusterPins:
        return self.content().pins
