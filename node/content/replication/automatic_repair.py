"""The work that a member does for the cluster without being asked.

Each pin has a responsible member: the live member that ``nearest_peers`` names first. It removes the
pin when it expires. If re-pinning is enabled, it also replaces holders that do not respond or that
were removed from the cluster. If it does not do this in time, the next nearest member does it instead.
So a member that cannot do it, such as one in follower mode, does not block anything.
The time is that of a majority (``Clocks``), and each write depends on the pin being unchanged.
The indexes of the pinset find these pins, so a search takes no time in a healthy cluster.

The member that counts the copies repairs the pins that stay short of them (``RepairQueue``). A peer that
joins with a list of founders may replace a lost one, so it repairs the pins of removed holders at once.

Every member retries failed pins, and keeps its IPFS daemon connected to those of the other members.
"""

from __future__ import annotations

import logging
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import aclosing
from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

import trio

from keys.peer_id import PeerID
from node import limits
from node.config.settings import ClusterConfig
from node.consensus.interface import pinset_of
from node.content.cluster_pins import ClusterPins
from node.content.counts.repair_queue import RepairQueue
from node.content.moves import rest
from node.content.placement.allocation import nearest_peers
from node.content.placement.copy_rules import FAILED
from node.content.placement.planner import Goal, Plan
from node.content.replication.known_copies import KnownCopies
from node.content.replication.peer_restore import STALL_S, wait_for_backlog
from node.content.replication.reconciler import Applied, Reconciler
from node.content.replication.unfinished_moves import UnfinishedMoves
from node.content.status.shards import parts_of
from node.content.upkeep.ipfs_connections import keep_connected
from node.errors import IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.pinset.search import PinSearch
from node.tracker.interface import PinTracker
from pinstate.cid import cid_text
from pinstate.pin import NANOSECONDS_PER_S, Pin, PinType
from raft_over_libp2p.errors import RaftError

if TYPE_CHECKING:
    from node.consensus import Consensus
    from node.content.placement.metric_store import MetricStore
    from node.peers.directory import Directory

logger = logging.getLogger(__name__)

RETRY_PAUSE_FACTOR: Final = 100
"""The pause after a retry of all failed pins is at least this many times its duration. For that retry, the
IPFS daemon lists all its pins."""
_LISTED_PIN_S: Final = 0.0001
"""The most that one pin adds to that duration."""
_RESTORE_RETRY_S: Final = 1.0

_Duty: TypeAlias = Callable[[frozenset[bytes], float], Awaitable[bool]]
"""Takes the live members, and for how many seconds they have been the same. Tells whether all is done."""
_EXPIRES_WITH_ROOT: Final = frozenset({PinType.SHARD, PinType.CLUSTER_DAG})
_NOT_DONE: Final = "could not be moved or removed yet"
_TOO_FEW: Final = "lost a holder, and too few other peers can hold content"


class Duties:
    """Removes expired pins, replaces lost holders, retries failed pins, and connects IPFS daemons."""

    def __init__(
        self,
        consensus: Consensus,
        pins: ClusterPins,
        directory: Directory,
        monitor: MetricStore,
        tracker: PinTracker,
        ipfs: IPFSDaemon,
        config: ClusterConfig,
        repair_queue: RepairQueue | None = None,
    ) -> None:
        self.is_restoring = False
        """Whether :meth:`restore` runs."""
        self._restore_stalls_at = 0.0
        self._repair_queue = repair_queue
        self._consensus = consensus
        self._pins = pins
        self._directory = directory
        self._monitor = monitor
        self._tracker = tracker
        self._ipfs = ipfs
        self._config = config
        self._reconciler = Reconciler(pins.moves, pins.holders, pins.trackers)
        self._handovers = UnfinishedMoves(consensus, pins, config.state_sync_interval_s)

    async def run(self) -> None:
        """Do all duties until cancelled."""
        async with trio.open_nursery() as nursery:
            if not self._pins.is_follower:
                # Expiry and re-pinning can each take hours in a large pinset, so they run as separate tasks.
                nursery.start_soon(self._repeat, self._remove_expired)
                if not self._config.disable_repinning:
                    nursery.start_soon(self._repeat, self._replace_lost)
                if repair_queue := self._repair_queue:
                    repair = partial(self._repair_due, repair_queue)
                    nursery.start_soon(
                        self._repeat, repair, lambda: repair_queue.has_due(self._able(repair_queue))
                    )
                nursery.start_soon(self._handovers.run)
            nursery.start_soon(self._pins.clocks.run)
            nursery.start_soon(self._retry_pins)
            nursery.start_soon(keep_connected, self._consensus, self._directory, self._ipfs)

    async def vacate(self, peer: PeerID) -> None:
        """Add other holders to the pins of ``peer``, before it is removed from the cluster.

        Does nothing if re-pinning is disabled, or in follower mode. If this is cancelled or fails, the
        responsible members do the rest after the removal.

        Raises:
            RaftError: the pinset could not be read, for example because there is no leader.

        """
        if not (self._config.disable_repinning or self._pins.is_follower):
            await self._pins.latest_state()
            search = PinSearch(allocated_to=peer.multihash)
            await self._search(
                search, lambda _: True, partial(self._repin, leaving={peer.multihash})
            )

    async def restore(self) -> None:
        """Repair the pins of removed holders once, and wait until this new peer has fetched its pins.

        The repair is left out if the automatic one is off. That one also takes the pins that this misses.
        Each step ends if it makes no progress for ``STALL_S``, although this peer has a leader and IPFS.
        """
        self.is_restoring = True
        try:
            self._restore_stalls_at = trio.current_time() + STALL_S
            while not await self._replace_removed():
                if trio.current_time() >= self._restore_stalls_at:
                    logger.warning("pins still lack a removed holder; run `raft-node pin repair`")
                    break
                await trio.sleep(_RESTORE_RETRY_S)
            if stalled := await wait_for_backlog(self._tracker, time.time_ns()):
                logger.warning("%d pins get no content; `raft-node pin status` names them", stalled)
        finally:
            self.is_restoring = False

    async def _replace_removed(self) -> bool:
        """Give other holders to the pins of removed members. Tell whether that is done."""
        own, can_begin = self._consensus.peer_id.multihash, False
        try:
            await self._pins.latest_state()
            self._consensus.index.check_complete()  # The members could change during a wait.
            members = frozenset(peer.multihash for peer in self._consensus.peers())
            can_begin = own in members and not self._tracker.outage
            if not can_begin or self._pins.is_follower or not self._config.repair_after_s:
                return can_begin
            is_done, known = True, KnownCopies(self._consensus, self._pins.holders)
            for holder in sorted(await self._consensus.index.allocated_peers() - members):
                # Without a candidate, a pin would lose the removed holder and get no other.
                if own not in self._pins.moves.candidates().able:
                    return False
                fill = partial(self._fill, members, known)
                is_done &= await self._search(PinSearch(allocated_to=holder), lambda _: True, fill)
        except (RaftError, ValueError) as error:
            logger.debug("the pins of removed holders were not repaired: %s", error)
            return False
        finally:
            if not can_begin:
                self._restore_stalls_at = trio.current_time() + STALL_S
        return is_done

    async def _fill(
        self, members: frozenset[bytes], known: KnownCopies, pins: Sequence[Pin]
    ) -> list[str]:
        """Fill the free places of the ``pins`` that have a confirmed copy. Silent members keep theirs."""
        plans = await self._reconciler.plan(pins, Goal(spared=members), known)
        # A holder that has not answered may have a copy.
        unknown = [
            _NOT_DONE
            for plan in plans
            if not plan.copies and known.inquiry.failed.intersection(plan.old.allocations or ())
        ]
        plans = [plan for plan in plans if plan.copies]
        applied = await self._reconciler.apply(plans, known)
        if applied.planned:
            self._restore_stalls_at = trio.current_time() + STALL_S
        return _results_of(plans, applied) + unknown

    # -- expired pins and lost holders

    async def _repeat(self, duty: _Duty, has_work: Callable[[], bool] | None = None) -> None:
        """Do ``duty`` regularly, and soon after the start and after a member is lost, removed or added.

        With ``has_work``, do it instead whenever that is true.
        """
        interval_s = self._config.state_sync_interval_s
        live = self._live_members()
        due_at = since = trio.current_time()
        while True:
            await trio.sleep(min(interval_s, limits.LIVE_MEMBERS_CHECK_S))
            if (latest := self._live_members()) != live:
                live, due_at = latest, trio.current_time()
                since = due_at
            if not (has_work() if has_work else trio.current_time() >= due_at):
                continue
            try:
                # Sync first. A peer that lags may have an old configuration with a single voter,
                # whose clock would then count as the majority.
                await self._pins.latest_state()
                self._consensus.index.check_complete()  # ``live`` could change during a wait.
                is_done = await duty(live, trio.current_time() - since)
            except (RaftError, ValueError) as error:
                logger.debug("the pins were not checked: %s", error)
                is_done = False
            wait_s = interval_s if is_done else min(interval_s, limits.DUTIES_RETRY_S)
            due_at = trio.current_time() + wait_s

    def _live_members(self) -> frozenset[bytes]:
        """Return the members that respond."""
        members = {peer.multihash for peer in self._consensus.peers()}
        silent = self._monitor.silent_peers()
        # A member that runs only ``Consensus`` votes and answers calls, but publishes no ping.
        missing = [peer for peer in silent if not self._directory.latest(peer).ipfs.error]
        # Without a majority nothing could be committed. So the metrics are lost, not the members.
        voters = self._consensus.raft.configuration().voters
        if 2 * sum(str(peer) in voters for peer in missing) >= len(voters):
            return frozenset(members)
        return frozenset(members - {peer.multihash for peer in silent})

    async def _remove_expired(self, live: frozenset[bytes], _unchanged_s: float) -> bool:
        now = await self._pins.clocks.agreed_time()
        if now is None:
            return True

        def is_due(pin: Pin) -> bool:
            expired_s = _expired_s(pin, now)
            return expired_s > 0 and self._is_responsible(pin, live, expired_s)

        # A user may have extended a pin while the clocks were read.
        await self._pins.latest_state()
        return await self._search(PinSearch(expired_at=now), is_due, partial(self._remove, now=now))

    async def _replace_lost(self, live: frozenset[bytes], unchanged_s: float) -> bool:
        def is_due(pin: Pin) -> bool:
            return self._is_responsible(pin, live, unchanged_s)

        is_done = True
        for holder in sorted(await self._consensus.index.allocated_peers() - live):
            if self._live_members() != live:
                return False
            is_done &= await self._search(PinSearch(allocated_to=holder), is_due, self._repin)
        return is_done

    async def _repair_due(
        self, repair_queue: RepairQueue, _live: frozenset[bytes], _unchanged_s: float
    ) -> bool:
        """Repair the pins that this peer's counts have queued."""
        results: Counter[str] = Counter()
        async with aclosing(repair_queue.due(partial(self._able, repair_queue))) as batches:
            async for overdue, unhealable in batches:
                began = trio.current_time()
                results.update(await self._repair(overdue, repair_queue, is_overdue=True))
                results.update(await self._repair(unhealable, repair_queue, is_overdue=False))
                await rest(began)
        _log_results(results)
        return True

    async def _repair(
        self, cids: Sequence[bytes], repair_queue: RepairQueue, *, is_overdue: bool
    ) -> list[str]:
        """Do as ``pin repair``. Unless the pins are overdue, replace only their unhealable copies."""
        known = KnownCopies(self._consensus, self._pins.holders)
        known.inquiry.failed.update(repair_queue.silent)
        members = frozenset(peer.multihash for peer in self._consensus.peers())
        # A holder that is not overdue may only be restarting.
        spared = members - repair_queue.overdue if is_overdue else members
        goal = Goal(
            spared=spared, excluded=repair_queue.overdue - self._able(repair_queue) - spared
        )
        pins = [pin for cid in cids if (pin := self._pins.find(cid))]
        plans = [
            plan
            for plan in await self._reconciler.plan(pins, goal, known)
            # A Go member unpins what is allocated to others, and it may have the only copy.
            if plan.copies and (known.unhealable(plan.old) or (is_overdue and plan.lacks_copies))
        ]
        retried = FAILED if is_overdue else None  # A retry could interrupt a slow fetch.
        return _results_of(plans, await self._reconciler.apply(plans, known, retried=retried))

    def _able(self, repair_queue: RepairQueue) -> frozenset[bytes]:
        """Return the members that take new pins. An overdue one needs metrics from its time of absence."""
        candidates = self._pins.moves.candidates()
        return candidates.able.difference(
            peer
            for peer in repair_queue.overdue & candidates.able
            for name in candidates.metrics
            if self._monitor.received_at(PeerID(peer), name) < repair_queue.absent_since[peer]
        )

    def _is_responsible(self, pin: Pin, live: frozenset[bytes], overdue_s: float) -> bool:
        """Tell whether this peer must care for a ``pin`` that has needed it for ``overdue_s``."""
        turns = 1 + int(overdue_s / (2 * self._config.state_sync_interval_s))
        return self._consensus.peer_id.multihash in nearest_peers(pin.cid, live)[:turns]

    async def _search(
        self,
        search: PinSearch,
        is_due: Callable[[Pin], bool],
        act: Callable[[Sequence[Pin]], Awaitable[list[str]]],
    ) -> bool:
        """Call ``act`` with the hits, slowly enough for other operations. Tell whether all is done."""
        results: Counter[str] = Counter()
        live = self._live_members()
        async with aclosing(self._consensus.index.find(search)) as pages:
            async for page in pages:
                due = [hit.pin for hit in page if is_due(hit.pin)]
                for start in range(0, len(due), limits.DUTIES_BATCH_PINS):
                    if self._live_members() != live:
                        return False  # Other pins are due now.
                    began = trio.current_time()
                    results.update(await act(due[start : start + limits.DUTIES_BATCH_PINS]))
                    await rest(began)
        _log_results(results)
        return _NOT_DONE not in results

    async def _repin(self, pins: Sequence[Pin], leaving: Collection[bytes] = ()) -> list[str]:
        """Give ``pins`` their minimum of holders without the silent and the ``leaving`` members."""
        members = frozenset(peer.multihash for peer in self._consensus.peers())
        goal = Goal(fills=False, excluded=members.difference(self._live_members()).union(leaving))
        known = KnownCopies(self._consensus, self._pins.holders)
        plans = await self._reconciler.plan(pins, goal, known)
        return _results_of(plans, await self._reconciler.apply(plans, known))

    async def _remove(self, pins: Sequence[Pin], now: int) -> list[str]:
        changes, results = [], []
        for pin in pins:
            try:
                if pin.type != PinType.META or await self._remove_parts(pin, now):
                    changes.append((pin, None))
            except IPFSError as error:
                logger.debug("pin %s was not removed: %s", pin.cid_text, error)
                results.append(_NOT_DONE)
        done = await self._pins.moves.commit(changes)
        return results + ["expired and removed" if is_done else _NOT_DONE for is_done in done]

    async def _remove_parts(self, root: Pin, now: int) -> bool:
        """Remove the parts of an expired sharded file. Return False if a user added it again."""
        state = await self._pins.latest_state()
        if state.get(root.cid) != root:
            return False
        parts = await parts_of(root, state, self._consensus.index, self._ipfs)
        # Go writes the root last. So a later part belongs to an upload that is under way.
        if any(
            (part.timestamp or 0) > (root.timestamp or 0) and not 0 < (part.expire_at or 0) < now
            for part in parts
        ):
            return False
        for part in parts:
            if not all(await self._pins.moves.commit([(part, None)])):
                return False
        return True

    # -- failed pins

    async def _retry_pins(self) -> None:
        took_s = 0.0
        while True:
            await trio.sleep(max(self._config.pin_recover_interval_s, RETRY_PAUSE_FACTOR * took_s))
            started, took_s = trio.current_time(), 0.0
            try:
                async for info in self._tracker.recover_all():
                    logger.debug("retrying %s", cid_text(info.cid))
                # A small pinset is slow only by chance, which must not delay the next retry.
                most_s = len(pinset_of(self._consensus)) * _LISTED_PIN_S
                took_s = min(trio.current_time() - started, most_s)
            except (IPFSError, RaftError) as error:
                logger.debug("failed pins are not retried: %s", error)


def _expired_s(pin: Pin, now: int) -> float:
    """Return for how long ``pin`` has been expired; 0 if it is not."""
    if pin.expire_at is None or pin.type in _EXPIRES_WITH_ROOT:
        return 0
    return max(0, now - pin.expire_at) / NANOSECONDS_PER_S


def _results_of(plans: Sequence[Plan], applied: Applied) -> list[str]:
    """Return a text for each pin that was to change, and for each that stays short of holders."""
    changing = [plan.old.cid for plan in plans if plan.new != plan.old]
    return [
        *("allocated to other peers" if cid in applied.planned else _NOT_DONE for cid in changing),
        *(_TOO_FEW for plan in plans if plan.has_too_few_holders),
    ]


def _log_results(results: Counter[str]) -> None:
    if results:
        logger.info("pins: %s", ", ".join(f"{n} {result}" for result, n in results.items()))
