"""The work that a member does for the cluster without being asked.

Each pin has a responsible member: the live member that ``nearest_peers`` names first. It removes the
pin when it expires. If re-pinning is enabled, it also replaces holders that do not respond or that
were removed from the cluster. If it does not do this in time, the next nearest member does it instead.
So a member that cannot do it, such as one with an earlier version, does not block anything.
The time is that of a majority (``Clocks``), and each write depends on the pin being unchanged.

Every member retries failed pins, and keeps its IPFS daemon connected to those of the other members.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final, TypeAlias

import trio

from keys.peer_id import PeerID
from node import limits
from node.config.settings import ClusterConfig
from node.content.allocation import NotEnoughPeers, nearest_peers
from node.content.cluster_pins import ClusterPins
from node.content.handovers import Handovers
from node.content.shards import parts_of
from node.errors import IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.tracker.interface import PinTracker
from pinstate.cid import cid_text
from pinstate.pin import NANOSECONDS_PER_S, Pin, PinType
from raft_over_libp2p.errors import RaftError

if TYPE_CHECKING:
    from node.consensus import Consensus
    from node.content.metric_store import MetricStore
    from node.peers.directory import Directory

logger = logging.getLogger(__name__)

_IsDue: TypeAlias = Callable[[Pin], bool]
_EXPIRES_WITH_ROOT: Final = frozenset({PinType.SHARD, PinType.CLUSTER_DAG})
_FAILED: Final = "could not be moved or removed yet"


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
    ) -> None:
        self._consensus = consensus
        self._pins = pins
        self._directory = directory
        self._monitor = monitor
        self._tracker = tracker
        self._ipfs = ipfs
        self._config = config
        self._handovers = Handovers(consensus, pins)

    async def run(self) -> None:
        """Do all duties until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._check_pins)
            nursery.start_soon(self._handovers.run)
            nursery.start_soon(self._pins.clocks.run)
            nursery.start_soon(self._retry_pins)
            nursery.start_soon(self._connect_ipfs_daemons)

    async def vacate(self, peer: PeerID) -> None:
        """Add other holders to the pins of ``peer``, before it is removed from the cluster.

        Does nothing if re-pinning is disabled. If this is cancelled or fails, the responsible members
        do the rest after the removal.

        Raises:
            RaftError: the pinset could not be read, for example because there is no leader.

        """
        if not self._config.disable_repinning:
            leaving = peer.multihash
            await self._search(lambda pin: leaving in (pin.allocations or ()), None, {leaving})

    # -- expired pins and lost holders

    async def _check_pins(self) -> None:
        """Check all pins regularly, and soon after a member is lost, removed or added."""
        interval_s = self._config.state_sync_interval_s
        live, since = self._live_members(), trio.current_time()
        due_at = trio.current_time() + interval_s
        while True:
            await trio.sleep(min(interval_s, limits.LIVE_MEMBERS_CHECK_S))
            latest = self._live_members()
            if latest != live:
                live, since = latest, trio.current_time()
            elif trio.current_time() < due_at and not self._handovers.needs_search:
                continue
            self._handovers.needs_search = False
            try:
                # Sync first. A peer that lags may have an old configuration with a single voter,
                # whose clock would then count as the majority.
                await self._pins.latest_state()
                now = await self._pins.clocks.agreed_time()
                is_done = await self._search(self._responsibility(live, since, now), now, set())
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
        if 2 * len(missing) >= len(members):
            return frozenset(members)
        return frozenset(members - {peer.multihash for peer in silent})

    def _responsibility(self, live: frozenset[bytes], since: float, now: int | None) -> _IsDue:
        """Return a function that finds the pins that this peer must remove or re-allocate ``now``.

        ``live`` members have been the same ``since`` that time of trio's clock.
        """
        own, lost_s = self._consensus.peer_id.multihash, trio.current_time() - since
        patience_s = 2 * self._config.state_sync_interval_s

        def is_due(pin: Pin) -> bool:
            expired_s = _expired_s(pin, now)
            if not expired_s and not self._lost(pin, live):
                return False
            return (
                own in nearest_peers(pin.cid, live)[: 1 + int((expired_s or lost_s) / patience_s)]
            )

        return is_due

    def _lost(self, pin: Pin, live: frozenset[bytes]) -> set[bytes]:
        """Return the holders to replace."""
        return set() if self._config.disable_repinning else set(pin.allocations or ()) - live

    async def _search(self, is_due: _IsDue, now: int | None, leaving: set[bytes]) -> bool:
        """Remove or re-allocate pins, slowly enough for other operations. Tell whether all is done."""
        results: Counter[str] = Counter()
        live, state, due = self._live_members(), await self._pins.latest_state(), []
        for count, pin in enumerate(state.unordered(), 1):
            self._handovers.notice(pin)
            if is_due(pin):
                due.append(pin)
            if due and (len(due) == limits.DUTIES_BATCH_PINS or count == len(state)):
                if self._live_members() != live:
                    return False  # Other pins are due now.
                await self._settle(due, live - leaving, now, results)
                await trio.sleep(limits.DUTIES_PAUSE_S)
                due = []
            elif count % limits.MAX_STREAM_CHUNK_PINS == 0:
                await trio.lowlevel.checkpoint()
        if results:
            logger.info("pins: %s", ", ".join(f"{n} {result}" for result, n in results.items()))
        return _FAILED not in results

    async def _settle(
        self, pins: Sequence[Pin], live: frozenset[bytes], now: int | None, results: Counter[str]
    ) -> None:
        moves = self._pins.moves
        changes: list[tuple[Pin, Pin | None]] = []
        for pin in pins:
            try:
                if not _expired_s(pin, now):
                    new = moves.plan(pin, excluded=self._lost(pin, live), fill=False)
                    changes += [] if new == pin else [(pin, new)]
                elif pin.type != PinType.META or await self._remove_parts(pin, now or 0):
                    changes.append((pin, None))
            except NotEnoughPeers:
                results["lost a holder, and too few other peers can hold content"] += 1
            except IPFSError as error:
                logger.debug("pin %s was not removed: %s", pin.cid_text, error)
                results[_FAILED] += 1
        for (_, changed), is_done in zip(changes, await moves.commit(changes), strict=True):
            result = "allocated to other peers" if changed else "expired and removed"
            results[result if is_done else _FAILED] += 1

    async def _remove_parts(self, root: Pin, now: int) -> bool:
        """Remove the parts of an expired sharded file. Return False if a user added it again."""
        state = await self._pins.latest_state()
        if state.get(root.cid) != root:
            return False
        parts = await parts_of(root, state, self._ipfs)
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

    # -- failed pins, and IPFS daemons

    async def _retry_pins(self) -> None:
        while True:
            await trio.sleep(self._config.pin_recover_interval_s)
            try:
                async for info in self._tracker.recover_all():
                    logger.debug("retrying %s", cid_text(info.cid))
            except (IPFSError, RaftError) as error:
                logger.debug("failed pins are not retried: %s", error)

    async def _connect_ipfs_daemons(self) -> None:
        """Keep the IPFS daemon connected to those of the members, where it finds their content."""
        pause_s = limits.FIRST_SWARM_CONNECT_PAUSE_S
        while True:
            await trio.sleep(pause_s)
            pause_s = min(2 * pause_s, limits.SWARM_CONNECT_INTERVAL_S)
            try:
                connected = {str(peer) for peer in await self._ipfs.swarm_peers()}
                async with trio.open_nursery() as nursery:
                    for member in self._consensus.peers():
                        ipfs = self._directory.latest(member).ipfs
                        is_other = member != self._consensus.peer_id
                        if is_other and ipfs.addresses and ipfs.id not in connected:
                            nursery.start_soon(self._connect, ipfs.addresses)
            except (IPFSError, RaftError) as error:
                logger.debug("the IPFS daemons of the members are not connected: %s", error)

    async def _connect(self, addresses: Sequence[str]) -> None:
        try:
            with trio.move_on_after(limits.SWARM_CONNECT_S):
                await self._ipfs.connect(addresses)
        except IPFSError as error:
            logger.debug("not connected to the IPFS daemon at %s: %s", addresses, error)


def _expired_s(pin: Pin, now: int | None) -> float:
    """Return for how long ``pin`` has been expired: 0 if it is not, or if the time is not known."""
    if now is None or pin.expire_at is None or pin.type in _EXPIRES_WITH_ROOT:
        return 0
    return max(0, now - pin.expire_at) / NANOSECONDS_PER_S
