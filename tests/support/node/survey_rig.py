"""Three members that survey each other over RPC in memory. Their trackers are models."""

import math
from collections.abc import AsyncIterator, Collection
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

import trio

from keys.peer_id import PeerID
from node.consensus import Consensus
from node.consensus.services import consensus_methods
from node.content.members.go_services import ContentServices
from node.content.members.survey_service import unusual_stream
from node.content.parts import ContentParts
from node.content.status.survey_result import GlobalPinInfo, PinSurvey, status_without_asking
from node.rpc.client import RpcClient
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID
from node.tracker.interface import USUAL, PinInfo, TrackerStatus
from pinstate.cid import raw_sha256_cid
from pinstate.pin import NANOSECONDS_PER_S, Pin
from pinstate.pin_protobuf import decode_pin
from tests.support.node.cluster_fakes import Member
from tests.support.node.world import PEERS, World, a_world

NOW_NS = 1_800_000_000 * NANOSECONDS_PER_S


def pin_of(number: int, *holders: PeerID, **fields: object) -> Pin:
    """Return a pin on ``holders``, or on all peers."""
    factor = len(holders) or -1
    return Pin.of(
        raw_sha256_cid(b"%d" % number),
        name=f"pin {number}",
        replication_factor_min=factor,
        replication_factor_max=factor,
        allocations=[holder.multihash for holder in holders],
        timestamp=(1_700_000_000 + number) * NANOSECONDS_PER_S,
    ).replace(**fields)


@dataclass
class Tracker:
    """Holds each of its pins ``fetch_s`` after its member has applied it, unless the pin is ``special``."""

    consensus: Consensus
    special: dict[bytes, TrackerStatus] = field(default_factory=dict)
    outage: str = ""
    fetch_s: float = 0.0
    busy_s: float = 0.0
    """The time from its look at the pins to the end of a list."""
    held: dict[bytes, list[list[float]]] = field(default_factory=dict)
    """The beginning and the end of each period in which it held a CID."""
    questions: list[str] = field(default_factory=list)
    open_lists: int = 0

    async def run(self) -> None:
        async for _ in self.consensus.changes():
            self._follow()

    def _follow(self) -> None:
        now, peer = trio.current_time(), self.consensus.peer_id
        ours = {p.cid for p in self.consensus.state().list() if not status_without_asking(peer, p)}
        for cid in ours | self.held.keys():
            periods = self.held.setdefault(cid, [])
            is_open = periods and periods[-1][1] == math.inf
            if cid in ours and not is_open:
                periods.append([now + self.fetch_s, math.inf])
            elif cid not in ours and is_open:
                periods[-1][1] = now

    def has_held(self, cid: bytes, since: float) -> bool:
        now = trio.current_time()
        return any(max(start, since) <= min(end, now) for start, end in self.held.get(cid, ()))

    def usual(self, pin: Pin) -> PinInfo:
        peer = self.consensus.peer_id
        return PinInfo(
            cid=pin.cid,
            status=status_without_asking(peer, pin) or TrackerStatus.PINNED,
            since=pin.timestamp or NOW_NS,
            peer=peer,
            peername=f'"timestamp":"{PEERS.index(peer)}" é',
            ipfs_id=str(peer),
            ipfs_addresses=("/ip4/10.0.0.1/tcp/4001",),
            pin=pin,
        )

    def _info(self, cid: bytes) -> PinInfo:
        pin = self.consensus.state().get(cid)
        info = self.usual(pin or Pin(cid=cid))
        if cid in self.special:
            return replace(info, status=self.special[cid], error=self.outage)
        if pin is None:
            return replace(info, status=TrackerStatus.UNPINNED)
        if info.status is TrackerStatus.PINNED and self.outage:
            return replace(info, status=TrackerStatus.CLUSTER_ERROR, error=self.outage)
        if info.status is TrackerStatus.PINNED and not self.has_held(cid, trio.current_time()):
            return replace(info, status=TrackerStatus.PIN_QUEUED)
        return info

    def _infos(self, wanted: TrackerStatus | None) -> list[PinInfo]:
        self._follow()
        cids = sorted({pin.cid for pin in self.consensus.state().list()} | self.special.keys())
        return [info for info in map(self._info, cids) if wanted is None or info.status & wanted]

    async def status(self, cid: bytes) -> PinInfo:
        self.questions.append("one")
        self._follow()
        return self._info(cid)

    async def status_all(self, wanted: TrackerStatus | None = None) -> AsyncIterator[PinInfo]:
        self.questions.append("all")
        for info in self._infos(wanted):
            yield info

    async def unusual(
        self, wanted: TrackerStatus | None = None, *, is_fresh: bool
    ) -> AsyncIterator[list[PinInfo]]:
        self.questions.append("fresh" if is_fresh else "cached")
        self.open_lists += 1
        try:
            end = trio.current_time() + self.busy_s
            yield [info for info in self._infos(wanted) if not info.status & USUAL]
            while trio.current_time() < end:
                await trio.sleep_until(min(end, trio.current_time() + 1))
                yield []
        finally:
            self.open_lists -= 1


@dataclass
class Cluster:
    """The leader comes first in the lists."""

    world: World
    peers: list[PeerID] = field(default_factory=list)
    trackers: list[Tracker] = field(default_factory=list)
    parts: list[ContentParts] = field(default_factory=list)

    async def add(self, *pins: Pin) -> None:
        """Commit ``pins``, and give the members time to apply them."""
        async with trio.open_nursery() as nursery:
            for pin in pins:
                nursery.start_soon(self.world.leader.log_pin, pin)
        await trio.sleep(0.2)


@asynccontextmanager
async def surveying(
    folder: Path, *, earlier: Collection[int] = (), has_databases: bool = False
) -> AsyncIterator[Cluster]:
    """The members with the numbers ``earlier`` cannot list only their unusual statuses."""
    async with a_world() as world, AsyncExitStack() as stack:
        for peer in PEERS:
            database = folder / str(peer) if has_databases else None
            await stack.enter_async_context(world.peer(peer, database=database))
        for consensus in world.peers.values():
            await consensus.ready(timeout_s=30)
        nursery = await stack.enter_async_context(trio.open_nursery())
        await world.leader.log_unpin(pin_of(0))  # Now every member has a pinset.
        await trio.sleep(0.2)
        cluster = Cluster(world)
        for number, consensus in enumerate([world.leader, *world.followers]):
            host, tracker = world.swarm.host(consensus.peer_id), Tracker(consensus)
            services = ContentServices(tracker, None, None, None)
            streams = {} if number in earlier else unusual_stream(consensus, tracker)
            server = RpcServer(
                services.methods() | consensus_methods(consensus),
                streams=services.streams() | streams,
            )
            host.serve(PROTOCOL_ID, server.handle)
            nursery.start_soon(tracker.run)
            cluster.peers.append(consensus.peer_id)
            cluster.trackers.append(tracker)
            member = Member(consensus, client=RpcClient(host), tracker=tracker)
            cluster.parts.append(
                member.content(allocate_by=(), clock=lambda: NOW_NS, scratch=folder)
            )
        yield cluster
        nursery.cancel_scope.cancel()


async def infos_of(found: PinSurvey) -> list[GlobalPinInfo]:
    """Return an object for each result, also for the pins that no member reported."""
    infos = []
    async for survey, page in found:
        pins = [decode_pin(value, cid) for cid, value in page.plain]
        infos += page.reported
        infos += [GlobalPinInfo(p.cid, p, peers) for p in pins if (peers := survey.peers_of(p))]
    return infos
