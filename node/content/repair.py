"""Brings pins up to their replication factor, at the operator's request.

A member that a repair replaces stays allocated behind the others, and the duties drop it when these store
the content (see ``node.content.moves``). The repair itself drops only members that have no IPFS daemon.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Collection, Iterable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import trio

from node import limits
from node.content.allocation import NotEnoughPeers
from node.content.holders import Inquiry
from node.content.known_copies import KnownCopies
from node.content.progress import NO_COPY, NOT_STORED, SHARED, TOO_FEW, Progress
from pinstate.pin import Pin
from raft_over_libp2p.raft.single_error import single_error

if TYPE_CHECKING:
    from node.consensus import Consensus
    from node.content.cluster_pins import ClusterPins

MEMBER_DOWN: Final = (
    "the pin is for all members, but one or its IPFS daemon is down; start or remove it"
)


@dataclass(frozen=True, slots=True)
class Plan:
    """The best holders that a pin can get now. Members are multihashes."""

    old: Pin
    new: Pin
    holders: frozenset[bytes]
    """The members that store the content or can fetch it, and that are to keep it."""
    copies: frozenset[bytes]
    """The allocated members that store the content."""

    @property
    def has_too_few_holders(self) -> bool:
        return len(self.holders) < max(1, self.old.replication_factor_min)

    @property
    def is_fetching(self) -> bool:
        return not self.holders <= self.copies

    def can_spare(self, members: set[bytes]) -> bool:
        """Tell whether the pin is allocated to some of ``members``, but other holders have all its copies."""
        is_complete = self.new == self.old and not (self.is_fetching or self.has_too_few_holders)
        is_named = not members.isdisjoint(self.old.allocations or ())
        return is_complete and is_named and members.isdisjoint(self.holders)


class Repair:
    """Gives pins the holders that they lack."""

    def __init__(self, consensus: Consensus, pins: ClusterPins) -> None:
        self._consensus = consensus
        self._pins = pins

    async def run_round(
        self, *, is_dry_run: bool = False, retries: bool = True, timeout_s: float
    ) -> AsyncGenerator[Progress]:
        """Check each pin once, and yield the progress after each batch. Raises ``RaftError``.

        With ``retries``, holders that lack content are asked to fetch it now. ``timeout_s`` limits the
        wait for an up-to-date pinset.
        """
        if not is_dry_run:
            self._pins.check_may_write()
        state = await self._pins.latest_state(timeout_s=timeout_s)
        progress = Progress(total=len(state))
        async with aclosing(KnownCopies(self._consensus, self._pins.holders)) as known:
            await known.survey(self._pins.surveyor, len(state))
            for batch in progress.batches(state.unordered()):
                await self._repair(batch, known, progress, is_dry_run=is_dry_run, retries=retries)
                yield progress
        await progress.complete(self._pins)
        yield progress

    async def _repair(
        self,
        pins: Sequence[Pin],
        known: KnownCopies,
        progress: Progress,
        *,
        is_dry_run: bool,
        retries: bool,
    ) -> None:
        copies, inquiry = await known.of(pins), known.inquiry
        # A member that takes no new pins still stores those for everywhere.
        storing = frozenset(p.multihash for p in self._consensus.peers()) - inquiry.without_ipfs
        plans = [
            Plan(pin, pin, storing, copies[pin.cid])
            if pin.is_everywhere
            else self.plan(pin, copies[pin.cid])
            for pin in pins
        ]
        shrinking = [plan.old for plan in plans if plan.can_spare(inquiry.without_ipfs)]
        if is_dry_run:
            progress.changed += sum(plan.new != plan.old for plan in plans) + len(shrinking)
        else:
            progress.changed += await self.commit(plans)
            shrunk = await self._pins.moves.finish(shrinking, leaving=inquiry.without_ipfs)
            progress.changed += len(shrunk)
            await self.retry(plans if retries else (), inquiry)
        down = inquiry.failed.difference(self.able_members())
        for plan in plans:
            _count(plan, inquiry, down, progress)

    def plan(self, pin: Pin, copies: frozenset[bytes], *, excluded: Collection[bytes] = ()) -> Plan:
        """Choose holders for a stored ``pin``, of which the members ``copies`` store the content.

        Unlike ``Moves.plan``, this accepts too few holders, and counts a full member that has a copy.
        """
        most = max(1, pin.replication_factor_max)
        allocated = pin.allocations or ()
        staying = copies.intersection(allocated).difference(excluded)
        if len(staying) == len(allocated) == most and not pin.is_everywhere:
            return Plan(pin, pin, staying, copies)  # This saves ranking the members.
        able = [peer for peer in self.able_members(pin.cid) if peer not in excluded]
        if pin.is_everywhere:
            return Plan(pin, pin, copies.difference(excluded).union(able), copies)
        usable = copies.intersection(allocated[:most]).difference(excluded).union(able)
        holders = list(dict.fromkeys(p for p in (*allocated, *able) if p in usable))[:most]
        new = self._pins.moves.with_old_holders(pin.replace(allocations=tuple(holders)), pin)
        if not holders or (len(new) <= most and set(new) == set(allocated)):
            return Plan(pin, pin, frozenset(holders), copies)
        return Plan(pin, pin.replace(allocations=new), frozenset(holders), copies)

    def able_members(self, cid: bytes = b"") -> Sequence[bytes]:
        """Return the members that take new pins, beginning with the best one for ``cid``."""
        count = len(self._consensus.peers())
        on_all = Pin(cid=cid, replication_factor_min=1, replication_factor_max=count)
        try:
            return self._pins.moves.allocate(on_all, None)
        except NotEnoughPeers:
            return ()

    async def commit(self, plans: Iterable[Plan]) -> int:
        """Commit the new holders of the pins that are unchanged, and return their number."""
        return sum(await self._pins.moves.commit([(p.old, p.new) for p in plans if p.new != p.old]))

    async def retry(self, plans: Iterable[Plan], inquiry: Inquiry) -> None:
        """Have holders fetch missing content now, for example after their IPFS daemon was emptied."""
        # The commit of a changed pin has the same effect.
        cids = iter(
            [p.old.cid for p in plans if p.holders - p.copies - inquiry.failed and p.new == p.old]
        )

        async def recover() -> None:
            for cid in cids:
                await self._pins.recover(cid)

        with single_error():
            async with trio.open_nursery() as nursery:
                for _ in range(limits.MAX_CONCURRENT_STATUSES):
                    nursery.start_soon(recover)


def _count(plan: Plan, inquiry: Inquiry, down: set[bytes], progress: Progress) -> None:
    pin, lacking = plan.old, plan.holders - plan.copies
    progress.without_copy += not plan.copies
    if plan.has_too_few_holders:
        progress.add(pin, TOO_FEW, is_stuck=True, is_waiting=plan.is_fetching)
    elif pin.is_everywhere and lacking and lacking <= down:
        progress.add(pin, MEMBER_DOWN, is_stuck=True, is_waiting=False)
    elif lacking:
        progress.add(pin, NOT_STORED if plan.copies else NO_COPY)
    elif not pin.is_everywhere and inquiry.distinct(plan.holders) != plan.holders:
        progress.add(pin, SHARED, is_stuck=True, is_waiting=False)
