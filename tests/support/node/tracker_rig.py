"""A pin tracker on a model of Kubo, with a pinset that a test changes."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from time import time_ns
from types import SimpleNamespace

import trio

from keys.peer_id import PeerID
from node.blocks.sources import BlockSources
from node.config.settings import TrackerConfig
from node.consensus.history import History
from node.pinset.completion import Completion
from node.tracker.interface import ANY_ERROR, PinInfo, TrackerStatus
from node.tracker.ownership.pin_record import PinRecord
from node.tracker.pinning.unpin_evidence import MoveEvidence, TakesBack
from node.tracker.tracker import IPFSTracker
from pinstate.log_op import LogOp
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.changes import Changes
from raft_over_libp2p.errors import ProposalRefused
from tests.support.kubo.stocked import StockedKubo, cid, stocked_kubo
from tests.support.node.accounts import account_of
from tests.support.node.fakes import A, B
from tests.support.waiting import eventually

OWN, OTHER = PeerID.parse(A), PeerID.parse(B)
HISTORY = History(log_id="log", cluster_id="cluster", opened_index=5)
CONFIG = TrackerConfig(
    concurrent_pins=10,
    max_pin_queue_size=0,
    priority_pin_max_age_s=86400,
    priority_pin_max_retries=5,
)


def no_sources() -> BlockSources:
    """Return the sources of blocks in a cluster of one member."""
    return BlockSources(OWN, list, None)


def pin(name: object, **changes: object) -> Pin:
    return Pin.of(cid(name), name=str(name), timestamp=time_ns()).replace(**changes)


def on_other_peer(pin: Pin) -> Pin:
    return pin.replace(
        allocations=(OTHER.multihash,),
        replication_factor_min=1,
        replication_factor_max=1,
    )


class FakeIndex(Completion):
    """Search indexes whose build a test begins and ends."""

    wait_until_complete = Completion.wait


@dataclass
class FakeConsensus:
    """The pinset on one peer."""

    pins: PinState = field(default_factory=PinState)
    peer_id: PeerID = OWN
    known_history: History = HISTORY
    raft: SimpleNamespace = field(
        default_factory=lambda: SimpleNamespace(
            is_in_sync=True,
            applied_index=5,
            has_partial_state=False,
            status=lambda: SimpleNamespace(core=SimpleNamespace(has_heard_leader=True)),
        )
    )
    unseen: list[LogOp] = field(default_factory=list)
    """Acknowledged writes that this peer applies only when it syncs."""
    index: FakeIndex = field(default_factory=FakeIndex)
    is_ready: trio.Event = field(default_factory=trio.Event)
    _is_shut_down: bool = False
    _changed: trio.Event = field(default_factory=trio.Event)
    _subscriptions: list[Changes] = field(default_factory=list)

    async def ready(self) -> None:
        await self.is_ready.wait()

    async def wait_for_sync(self, *, timeout_s: float) -> None:
        await trio.lowlevel.checkpoint()
        if not self.raft.is_in_sync:
            raise ProposalRefused("this peer is not in sync")
        ops, self.unseen = self.unseen, []
        self.apply(ops)

    def status(self) -> SimpleNamespace:
        return SimpleNamespace(links={})

    def history(self) -> History:
        return self.known_history

    def state(self) -> PinState:
        return self.pins

    async def _state_changed(self) -> None:
        await self._changed.wait()
        if self._is_shut_down:
            raise ProposalRefused("this peer was removed")

    def shut_down(self) -> None:
        """Stop, as a peer does when it is removed from the cluster."""
        self._is_shut_down = True
        self._changed.set()

    def changes(self) -> Changes:
        changes: Changes = Changes(lambda: self.pins, self._state_changed)
        self._subscriptions.append(changes)
        return changes

    def pin(self, *pins: Pin) -> None:
        self.apply([LogOp.pin(pin) for pin in pins])

    def unpin(self, *pins: Pin) -> None:
        self.apply([LogOp.unpin(pin) for pin in pins])

    def apply(self, ops: list[LogOp] | None) -> None:
        """Apply ``ops``; None means that a snapshot replaced the pinset."""
        self.pins = self.pins.apply(ops or [])
        for changes in self._subscriptions:
            changes.add(ops)
        self._changed.set()
        self._changed = trio.Event()


@dataclass
class FakeHolders:
    """Other members, which store all that is allocated to them, except those that are ``lacking``."""

    lacking: set[bytes] = field(default_factory=set)
    answer_s: float = 0

    began: list[float] = field(default_factory=list)
    """The start of the move in each question."""

    async def verified(self, pins, began, *, apart_from):
        self.began += began.values()
        return await self.confirmed(pins, apart_from=apart_from)

    async def confirmed(self, pins, *, apart_from):
        found = {pin.cid: frozenset(pin.allocations) - self.lacking for pin in pins}
        await trio.sleep(self.answer_s if pins else 0)
        return found


@dataclass
class Peer:
    """A running tracker, with the pinset that it follows and the daemon that it uses."""

    consensus: FakeConsensus
    ipfs: StockedKubo
    tracker: IPFSTracker
    holders: FakeHolders
    nursery: trio.Nursery | None = None
    """A nursery whose tasks are cancelled when the tracker stops."""
    has_ended: trio.Event = field(default_factory=trio.Event)
    """Set when the tracker has ended by itself."""

    async def run(self, take_back: TakesBack | None = None) -> None:
        own = self.tracker
        evidence = MoveEvidence(own.moved_pins, own.owned_pins, own.daemon, self.holders, take_back)
        await own.run(evidence)
        self.has_ended.set()

    async def until(self, condition: Callable[[], bool]) -> None:
        """Wait until ``condition`` is true, for at most an hour of the fake clock."""
        await eventually(condition, within_s=3600, every_s=0.1)

    async def until_pinned(self, *names: object) -> None:
        await self.until(lambda: {cid(name) for name in names} <= self.ipfs.pins.keys())

    async def until_idle(self) -> None:
        own = self.tracker  # ``queue_length`` has the tracker plan for the latest writes.
        await self.until(
            lambda: not (own.queue_length or own._comparisons.is_due or own._operations)
        )

    async def statuses(self, wanted: TrackerStatus | None = None) -> dict[bytes, TrackerStatus]:
        return {info.cid: info.status async for info in self.tracker.status_all(wanted)}

    async def unusual(
        self, wanted: TrackerStatus | None = None, *, is_fresh: bool = False
    ) -> dict[bytes, TrackerStatus]:
        pages = self.tracker.unusual(wanted, is_fresh=is_fresh)
        infos = [info async for page in pages for info in page]
        assert len(infos) == len({info.cid for info in infos})
        return {info.cid: info.status for info in infos}

    async def status(self, name: object) -> TrackerStatus:
        return (await self.tracker.status(cid(name))).status

    async def until_failed(self, name: object) -> PinInfo:
        """Wait until the operation on ``name`` has failed, and return its status."""
        return await eventually(
            lambda: self.tracker.status(cid(name)),
            lambda info: info.status & ANY_ERROR,
            within_s=3600,
            every_s=0.1,
        )


@asynccontextmanager
async def running(
    folder: Path,
    *pins: Pin,
    ipfs: StockedKubo | None = None,
    config: TrackerConfig = CONFIG,
    history: History = HISTORY,
    take_back: TakesBack | None = None,
    **ipfs_config: object,
) -> AsyncIterator[Peer]:
    """Run a tracker whose pinset has ``pins``. ``ipfs`` is the state of an earlier daemon."""
    async with stocked_kubo(**ipfs_config) as (kubo, client), trio.open_nursery() as nursery:
        if ipfs is not None:
            kubo.pins, kubo.id, kubo.torn = ipfs.pins, ipfs.id, ipfs.torn
        consensus, holders = FakeConsensus(PinState(pins), known_history=history), FakeHolders()
        consensus.is_ready.set()
        tracker = IPFSTracker(
            consensus,
            client,
            account_of(client),
            no_sources(),
            config,
            peername="a",
            record=folder / "pinned",
            inline=True,
        )
        peer = Peer(consensus, kubo, tracker, holders, nursery)
        nursery.start_soon(peer.run, take_back)
        yield peer
        nursery.cancel_scope.cancel()


def recorded(record: PinRecord) -> set[bytes]:
    return {entry.cid for page in record.pages() for entry in page}
