"""Moves copies until each member's share of the pinned bytes is near its share of the capacity.

``node.content.placement.balance`` has the rules, and ``rebalance_plan`` applies them. Invariants:

1. Each move is an ordinary one (``node.content.moves``). So any member finishes it after an interruption.
2. No move begins while a holder is down, or while a holder that is to stay lacks its copy of that pin.
3. Only a limited number of pins and bytes is on its way. A round ends early if none of them arrives.
"""

from collections import Counter
from collections.abc import AsyncGenerator, Iterator, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

import trio

from keys.peer_id import PeerID
from node.api.upkeep_results import MemberShare
from node.consensus import Consensus
from node.content.cluster_pins import ClusterPins
from node.content.members.member_trackers import MemberTrackers
from node.content.members.receivers import Receivers
from node.content.members.stored_sizes import StoredSizes
from node.content.moves import rest
from node.content.placement.pin_placement import has_surplus
from node.content.placement.planner import Plan
from node.content.replication.progress import (
    BATCH_PINS,
    NOT_STORED,
    Progress,
    Unfinished,
)
from node.content.replication.rebalance_plan import Move, RebalancePlan
from node.content.replication.reconciler import LOST, Reconciler
from node.content.replication.shared_blocks import SharedBlocks
from node.content.status.cluster_status import ClusterStatus
from node.ipfs.blocks import RepoStat
from node.peers.directory import Directory
from node.pinset.stored_state import look_up
from node.rpc.asking import ask_all, successes
from node.rpc.errors import reason_of
from node.work.pace import Pace
from pinstate.pin import Pin
from raft_over_libp2p.errors import ProposalRefused

MAX_MOVING_PINS: Final = 1024
MAX_MOVING_BYTES: Final = 2**30
"""No further move begins while this much is on its way."""
PATIENCE_S: Final = 30.0
"""A round ends when no move has finished for this time, or for as long as the planning took."""
_TURN_S: Final = 5.0
"""For an interrupted rebalance to end."""
_POLL_S: Final = 0.25
_MAX_POLL_S: Final = 2.0

NOT_BEGUN: Final = "the move waits until earlier moves have finished"
FAILED: Final = (
    "a holder has failed to store the content; see `pin status CID`, or run `pin repair`"
)
UNDONE: Final = "a repair or a user has given the pin back to its old holders"
LACKS_COPY: Final = "a holder is down or lacks its copy; run `pin repair --wait` first"
TAKES_NO_PINS: Final = "the chosen member takes no new pins any more; repeat the rebalance"


class _Running(NamedTuple):
    size_bytes: int
    began: float | None
    """None for a move of an earlier round, whose verifications must not begin anew."""
    old: frozenset[bytes] = frozenset()
    """The holders before a move of this round."""


@dataclass(eq=False, repr=False)
class Rebalance:
    """Runs one rebalance at a time."""

    _consensus: Consensus
    _pins: ClusterPins
    _status: ClusterStatus
    _reconciler: Reconciler
    _trackers: MemberTrackers
    _sizes: StoredSizes
    _receivers: Receivers
    _directory: Directory
    _scratch: Path | None

    def __post_init__(self) -> None:
        self._turn = trio.Semaphore(1)

    async def run_round(
        self, *, is_dry_run: bool = False, timeout_s: float
    ) -> AsyncGenerator[Progress]:
        """Plan and make the moves, and yield the progress. Raises ``RaftError`` and ``NotEnoughPeers``.

        ``timeout_s`` limits the wait for an up-to-date pinset.
        """
        if not is_dry_run:
            self._pins.check_may_write()
        with trio.move_on_after(_TURN_S) as waiting:
            await self._turn.acquire()
        if waiting.cancelled_caught:
            raise ProposalRefused("this member runs another rebalance")
        try:
            async with aclosing(self._round(timeout_s, is_dry_run=is_dry_run)) as steps:
                async for progress in steps:
                    yield progress
        finally:
            self._turn.release()

    async def _round(self, timeout_s: float, *, is_dry_run: bool) -> AsyncGenerator[Progress]:
        state = await self._pins.latest_state(timeout_s=timeout_s)
        progress, pace = Progress(total=len(state)), Pace(self._consensus.raft)
        repos, began = await self._repositories(progress), trio.current_time()
        shared = SharedBlocks(self._receivers)
        plan = RebalancePlan(state, self._reconciler.candidates(), repos, shared, self._scratch)
        async with aclosing(plan):
            for steps in (plan.measure(self._sizes, progress, pace), plan.choose(progress, pace)):
                async with aclosing(steps):
                    async for _ in steps:
                        yield progress
            if plan.short_pins:
                progress.warn(
                    f"pins with fewer holders than their maximum stay ({plan.short_pins}); "
                    "run `pin repair` first"
                )
            if names := sorted(
                self._directory.name_of(PeerID(m)) for m in plan.hiding & repos.keys()
            ):
                progress.warn(
                    f"{', '.join(names)} may be fuller than shown, because no holder of some pins tells "
                    "sizes; upgrade such a member, or drain it"
                )
            await _count(plan, progress, is_dry_run=is_dry_run)
            if not is_dry_run:
                patience_s = max(PATIENCE_S, trio.current_time() - began)
                mover = _Mover(self._pins, self._reconciler, progress, patience_s)
                async with aclosing(mover.run(plan.moves())) as steps:
                    async for _ in steps:
                        yield progress
        for member, repo in repos.items():
            peer, (before, after) = PeerID(member), plan.shares[member]
            name = self._directory.name_of(peer)
            progress.shares.append(
                MemberShare(
                    id=str(peer),
                    name=name,
                    limit_bytes=repo.max_bytes,
                    before_bytes=before,
                    after_bytes=after,
                )
            )
        await progress.complete(self._status)
        yield progress

    async def _repositories(self, progress: Progress) -> dict[bytes, RepoStat]:
        """Return the repositories of the members that take part, and warn of the other members."""
        self._consensus.index.check_complete()
        holders = await self._consensus.index.allocated_peers()
        answers = await ask_all(self._consensus.peers(), self._trackers.repo_stat)
        for peer, error in answers.items():
            if isinstance(error, Exception) and peer.multihash in holders:
                raise ProposalRefused(
                    f"the holder {self._directory.name_of(peer)} is down ({reason_of(error)}); "
                    "start or remove it before a rebalance"
                )
        repos, full = successes(answers), self._reconciler.candidates().full
        taking_part = {}
        for peer in answers:
            name = self._directory.name_of(peer)
            if reason := self._why_left_out(peer, repos):
                progress.warn(f"{name} takes no part, because it {reason}")
                continue
            taking_part[peer.multihash] = repo = repos[peer]
            if peer.multihash in full and not repo.is_at_limit:
                progress.warn(
                    f"the disk of {name} is full; lower its StorageMax, which decides its share"
                )
        return taking_part

    def _why_left_out(self, peer: PeerID, repos: Mapping[PeerID, RepoStat]) -> str:
        if (repo := repos.get(peer)) is None:
            return "is down, or has no IPFS daemon"
        ipfs_ids = {each: self._directory.latest(each).ipfs.id for each in repos}
        if ipfs_ids[peer] == str(peer) or not repo.max_bytes:  # A store has the ID of its member.
            return "has a store or an IPFS daemon that reports no limit"
        if ipfs_ids[peer] and Counter(ipfs_ids.values())[ipfs_ids[peer]] > 1:
            return "shares its IPFS daemon"
        candidates = self._reconciler.candidates()
        # Go and older releases do not announce that they are full, so compare their size with their limit.
        is_full = peer.multihash in candidates.full
        if self._directory.latest(peer).version != self._directory.version:
            is_full |= repo.is_at_limit
        return "" if is_full or peer.multihash in candidates.able else "takes no new pins"


async def _count(plan: RebalancePlan, progress: Progress, *, is_dry_run: bool) -> None:
    for moves in plan.moves():
        if is_dry_run:
            progress.changed += len(new := [move for move in moves if move.new != move.old])
            progress.changed_bytes += sum(move.size_bytes for move in new)
        else:
            progress.unfinished = progress.waiting = progress.waiting + len(moves)
        await trio.lowlevel.checkpoint()


@dataclass(eq=False, repr=False)
class _Mover:
    """Makes the moves of one round. ``waiting`` of the progress has counted them all."""

    _pins: ClusterPins
    _reconciler: Reconciler
    _progress: Progress
    _patience_s: float

    def __post_init__(self) -> None:
        self._running: dict[bytes, _Running] = {}
        self._known = self._reconciler.known_copies()

    async def run(self, batches: Iterator[list[Move]]) -> AsyncGenerator[None]:
        """Begin moves as others finish, and yield after each step."""
        due, advanced_at = list[Move](), trio.current_time()
        while True:
            while len(due) < BATCH_PINS and (more := next(batches, None)) is not None:
                due += more
                await trio.lowlevel.checkpoint()
            stalled_s = trio.current_time() - advanced_at
            if count := self._count_to_begin(due):
                await self._begin(due[:count])
                due, advanced_at = due[count:], trio.current_time()
            elif not self._running or stalled_s >= self._patience_s:
                break
            elif await self._finish_some():
                advanced_at = trio.current_time()
            else:
                await trio.sleep(min(_POLL_S + stalled_s / 4, _MAX_POLL_S))
            yield
        self._explain_rest()

    def _count_to_begin(self, due: Sequence[Move]) -> int:
        """Return how many of the ``due`` moves may begin now."""
        if len(self._running) + BATCH_PINS > MAX_MOVING_PINS:
            return 0
        count, size_bytes = 0, sum(each.size_bytes for each in self._running.values())
        while count < min(len(due), BATCH_PINS) and size_bytes < MAX_MOVING_BYTES:
            count, size_bytes = count + 1, size_bytes + due[count].size_bytes
        return count

    async def _begin(self, moves: Sequence[Move]) -> None:
        """Commit the new holders. A pin that a user has changed meanwhile stays as it is."""
        began, progress, by_cid = trio.current_time(), self._progress, {m.cid: m for m in moves}
        pins = [pin for pin in await self._latest(list(by_cid)) if not pin.is_everywhere]
        earlier = [p for p in pins if by_cid[p.cid].new == by_cid[p.cid].old and has_surplus(p)]
        pins = [p for p in pins if by_cid[p.cid].new != p.allocations == by_cid[p.cid].old]
        copies = await self._known.of([*earlier, *pins])
        for pin in earlier:
            self._await(pin, by_cid[pin.cid])
        plans = [self._plan(pin, by_cid[pin.cid], copies[pin.cid]) for pin in pins]
        plans += [Plan(p, p, frozenset(by_cid[p.cid].new), copies[p.cid]) for p in earlier]
        applied = await self._reconciler.apply(list(filter(None, plans)), self._known, retried=LOST)
        for move in moves:
            if move.cid in applied.planned:
                self._running[move.cid] = _Running(
                    move.size_bytes, trio.current_time(), frozenset(move.old)
                )
                progress.changed += 1
                progress.changed_bytes += move.size_bytes
        # A rebalance on another member may have begun to move some of these pins. Wait for those moves.
        missed = [move.cid for move in moves if move.new != move.old]
        for pin in await self._moving([cid for cid in missed if cid not in self._running]):
            if pin.allocations != by_cid[pin.cid].old:
                self._running[pin.cid] = _Running(by_cid[pin.cid].size_bytes, None)
        self._end(sum(move.cid not in self._running for move in moves))
        await rest(began)

    def _await(self, pin: Pin, move: Move) -> None:
        """Wait for a move of an earlier round, unless it has failed. That must not hold up the others."""
        lacks = [info for peer, info in self._known.lacks(pin).items() if peer in move.new]
        if any(info.error and info.status is not LOST for info in lacks):
            self._progress.add(pin, FAILED, is_stuck=True, is_waiting=False)
        else:
            self._running[pin.cid] = _Running(move.size_bytes, None)

    def _plan(self, pin: Pin, move: Move, copies: frozenset[bytes]) -> Plan | None:
        """Return the plan of ``move``, or count the pin as stuck."""
        kept, added = set(move.new).intersection(move.old), set(move.new).difference(move.old)
        if self._known.inquiry.failed or not copies or not copies >= kept:
            reason = LACKS_COPY
        elif not added <= self._reconciler.candidates().able:
            reason = TAKES_NO_PINS
        else:
            new = pin.replace(allocations=tuple(dict.fromkeys([*move.new, *move.old])))
            return Plan(pin, new, frozenset(move.new), copies)
        self._progress.add(pin, reason, is_stuck=True, is_waiting=False)
        return None

    async def _finish_some(self) -> bool:
        """Finish what is possible of the oldest moves. Tell whether any move has ended."""
        cids, count = list(islice(self._running, BATCH_PINS)), len(self._running)
        moving = await self._moving(cids)
        began = {p.cid: at for p in moving if (at := self._running[p.cid].began) is not None}
        own = [pin for pin in moving if pin.cid in began]
        finished = {pin.cid for pin in await self._reconciler.finish_moves(own, began)}
        unfinished = {pin.cid for pin in moving} - finished
        for pin in await self._latest([cid for cid in cids if cid not in unfinished]):
            if pin.allocations and self._running[pin.cid].old == set(pin.allocations):
                self._progress.add(pin, UNDONE, is_stuck=True, is_waiting=False)
        for cid in cids:  # The unfinished moves go to the end, so that they hold up no others.
            running = self._running.pop(cid)
            if cid in unfinished:
                self._running[cid] = running
        self._end(count - len(self._running))
        return len(self._running) < count

    async def _moving(self, cids: Sequence[bytes]) -> list[Pin]:
        return list(filter(has_surplus, await self._latest(cids)))

    async def _latest(self, cids: Sequence[bytes]) -> list[Pin]:
        await look_up(state := await self._pins.latest_state(), cids)
        return list(filter(None, map(state.get, cids)))

    def _end(self, count: int) -> None:
        self._progress.waiting -= count
        self._progress.unfinished -= count

    def _explain_rest(self) -> None:
        """Give the reasons for the moves that have not ended."""
        progress = self._progress
        if count := progress.waiting - len(self._running):
            progress.reasons[NOT_BEGUN] = Unfinished(count)
        self._end(len(self._running))
        for cid in self._running:
            progress.add(Pin.of(cid), NOT_STORED)
