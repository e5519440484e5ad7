"""Changes the holders of pins in two commits: one adds the new holders, and one drops the old ones.

A Go holder unpins as soon as it is no longer allocated. So these invariants hold:

1. Only :meth:`Moves.finish` takes a member out of the allocations, after the staying holders have
   verified their copies.
2. The allocations name the staying holders first. Those beyond ``replication_factor_max`` are leaving.
   So a move is stored in the pinset, and any member can finish it.
3. Each commit depends on the pin being unchanged, and keeps its time and options.
4. Under a Go leader, each change of the allocations costs a pause (``node.consensus.go_turns``). So moves
   to the same holders are committed together, and each such group has a time limit of its own.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from itertools import product, takewhile

import trio

from keys.peer_id import PeerID
from node import limits
from node.consensus import Consensus
from node.content.members.holders import Holders
from node.content.placement.allocation import (
    FREE_SPACE,
    CannotAllocate,
    Metrics,
    Rank,
    choose_allocations,
    weighed,
)
from node.content.placement.copy_rules import needed_to_drop
from node.content.placement.metric_store import Metric, MetricStore
from node.content.placement.pin_placement import has_surplus
from node.content.placement.planner import Candidates
from node.pinset.holders import is_holder
from node.space.room import Room
from pinstate.pin import Pin


def current_candidates(
    peers: Callable[[], Sequence[PeerID]],
    monitor: MetricStore,
    allocate_by: Sequence[str],
    rank: Rank | None,
    denied: Callable[[], Collection[PeerID]] = tuple,
) -> Candidates:
    """Return the members, and their metrics. A member needs all of ``allocate_by`` to get content.

    The ``denied`` members get no private content. Like drained ones, they keep their copies but get no more.
    """
    closed = denied()
    metrics = {
        name: {
            peer.multihash: metric
            for peer, metric in monitor.latest(name).items()
            if peer not in closed
        }
        for name in allocate_by
    }
    groups = {
        name: {peer.multihash: metric for peer, metric in monitor.groups(name).items()}
        for name in takewhile(lambda name: name.startswith("tag:"), allocate_by)
    }
    full = monitor.full_peers()
    for name, peer in product(metrics, full):
        empty = Metric(name=name, peer=peer, value="", expires=0)
        metrics[name][peer.multihash] = groups.get(name, {}).get(peer.multihash, empty)
    members = frozenset(peer.multihash for peer in peers())
    return Candidates(members, metrics, rank, groups, frozenset(peer.multihash for peer in full))


@dataclass(eq=False, repr=False)
class Moves:
    """Chooses and changes the holders of pins."""

    _consensus: Consensus
    _holders: Holders
    candidates: Callable[[], Candidates]
    """Returns the :func:`current_candidates`."""
    _may_go_lead: Callable[[], bool] = bool
    """Returns False only if the Raft leader is known to be a Python peer."""

    def __post_init__(self) -> None:
        self._new_pins = Room()
        """The pins that this peer has allocated to each member since that told its free space."""
        self._free_space: Mapping[bytes, Metric] = {}

    def allocate(
        self,
        pin: Pin,
        stored: Pin | None,
        *,
        excluded: Collection[bytes] = (),
        with_blocks: Collection[bytes] = (),
    ) -> tuple[bytes, ...]:
        """Return the allocations for ``pin``, followed by the other holders of the ``stored`` version.

        ``excluded`` members get no content. A full member stays a holder of ``stored``, but gets no other
        pin, unless it is among those ``with_blocks``. Raises ``CannotAllocate``.
        """
        if pin.is_everywhere and not pin.user_allocations:
            return ()
        candidates = self.candidates()
        members, metrics = candidates.members, self._weighed(candidates.metrics)
        if not set(members).issuperset(pin.user_allocations or ()):
            raise CannotAllocate("user-allocations names a peer that is not a member")
        given = [peer for peer in pin.allocations or () if peer in members]
        current = given or [p for p in (stored and stored.allocations) or () if p in members]
        closed = {peer for peer in candidates.full if not (stored and is_holder(peer, stored))}
        excluded = closed.difference(with_blocks).union(excluded)
        chosen = choose_allocations(pin, current, metrics, excluded=excluded, rank=candidates.rank)
        if len(chosen) > pin.replication_factor_max:  # Those that cannot hold content are to leave.
            able = (candidates.able | candidates.full).intersection(members) - excluded
            chosen = tuple(peer for peer in chosen if peer in able)
        if not self._may_go_lead():
            self._new_pins.book(set(chosen).difference(current), None)
        return self.with_old_holders(pin.replace(allocations=chosen), stored)

    def _weighed(self, metrics: Metrics) -> Metrics:
        """Return ``metrics`` with less free space for the members that have just got pins."""
        earlier, self._free_space = self._free_space, metrics.get(FREE_SPACE, {})
        for member, metric in self._free_space.items():
            if metric is not earlier.get(member):
                del self._new_pins.unsized_pins[member]
        return weighed(metrics, self._new_pins)

    def with_old_holders(self, pin: Pin, stored: Pin | None) -> tuple[bytes, ...]:
        """Return the allocations of ``pin``, followed by the other members that hold ``stored``."""
        if pin.is_everywhere or stored is None:
            return pin.allocations or ()
        members = self._members()
        old = members if stored.is_everywhere else stored.allocations or ()
        return tuple(dict.fromkeys([*(pin.allocations or ()), *(p for p in old if p in members)]))

    async def commit(self, changes: Sequence[tuple[Pin, Pin | None]]) -> list[bool]:
        """Replace or remove stored pins, and tell for each whether it was still unchanged."""
        if changes and not self._may_go_lead():
            return await self._log(changes)
        groups: dict[object, list[int]] = {}
        for place, (_, new) in enumerate(changes):
            groups.setdefault(new and new.allocations, []).append(place)
        done: dict[int, bool] = {}
        for places in groups.values():
            done.update(zip(places, await self._log([changes[n] for n in places]), strict=True))
        return [done[place] for place in range(len(changes))]

    async def _log(self, changes: Sequence[tuple[Pin, Pin | None]]) -> list[bool]:
        return await self._consensus.log_if_unchanged(
            changes, timeout_s=limits.BACKGROUND_OPERATION_S
        )

    async def finish(
        self,
        pins: Sequence[Pin],
        began: Mapping[bytes, float] | None = None,
        *,
        leaving: Collection[bytes] = (),
    ) -> list[Pin]:
        """Drop surplus and ``leaving`` holders where that is safe now. Return the new pins.

        It is safe if the staying holders have verified their copies since the move ``began``, by default
        now. Pass the same times again, so that long verifications go on (``Holders.verified``).
        """
        members = set(self._members())
        allowed = members.difference(leaving)
        moving = [
            p for p in pins if has_surplus(p) or set(p.allocations or ()).intersection(leaving)
        ]
        staying = {}
        for pin in moving:
            holders = tuple(peer for peer in pin.allocations or () if peer in allowed)
            staying[pin.cid] = holders[: pin.replication_factor_max if has_surplus(pin) else None]
        began = began or dict.fromkeys(staying, trio.current_time())
        verified = await self._holders.verified(moving, began, staying=staying)
        changes = []
        for pin in moving:
            holders, copies = staying[pin.cid], verified[pin.cid]
            dropped = members.intersection(pin.allocations or ()).difference(holders)
            if len(copies) >= needed_to_drop(pin, holders, copies, dropped):
                changes.append((pin, pin.replace(allocations=holders)))
        done = await self.commit(changes)
        return [new for (_, new), is_done in zip(changes, done, strict=True) if is_done]

    def _members(self) -> list[bytes]:
        return [peer.multihash for peer in self._consensus.peers()]


async def rest(began: float) -> None:
    """Pause after a batch of background writes, for as long as it took or for ``BACKGROUND_PAUSE_S``.

    That leaves the log to the writes of users. A starting Go daemon also waits for a moment without writes.
    """
    await trio.sleep(min(trio.current_time() - began, limits.BACKGROUND_PAUSE_S))
