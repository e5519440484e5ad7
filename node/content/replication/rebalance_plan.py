"""Finds all moves of a rebalance before the first one begins.

So a dry run shows the true result, and no pin moves twice. The pins wait in a scratch table, so memory does
not grow with the pinset. A move that has begun earlier counts as done.
"""

from collections import Counter
from collections.abc import AsyncGenerator, Iterator, Mapping, Sequence
from contextlib import aclosing
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import trio

from node.content.members.stored_sizes import StoredSizes
from node.content.placement.balance import Balance
from node.content.placement.pin_placement import has_surplus
from node.content.placement.planner import Candidates
from node.content.replication.progress import BATCH_PINS, Progress
from node.content.replication.shared_blocks import SharedBlocks
from node.ipfs.blocks import RepoStat
from node.pinset.scratch_tables import ScratchTables
from node.pinset.stored_state import look_up, reading
from node.space.room import Copy, Room
from node.work.pace import Pace
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import ProposalRefused

MAX_PASSES: Final = 16
"""Over the table, to choose moves. One is usually enough, and groups may need a few."""
_LINE_S: Final = 1.0
"""The time between two reports of progress while moves are chosen."""
_SCHEMA: Final = (
    "CREATE TABLE pins (cid BLOB, size INT, old BLOB, new BLOB, copies INT, is_deep INT)"
)
"""Holders are stored as their numbers, one byte each. ``copies`` is the number of copies that move. It is 0
for a move that has begun earlier, and NULL for a pin that stays."""
_MAX_MEMBERS: Final = 256


class Move(NamedTuple):
    """The planned holders of one pin. They are the old ones if the move has begun earlier."""

    cid: bytes
    size_bytes: int
    """Of all copies that move."""
    old: tuple[bytes, ...]
    new: tuple[bytes, ...]
    is_recursive: bool


class RebalancePlan:
    """The moves of one round. Close it afterwards. Methods raise ``RaftError``."""

    def __init__(
        self,
        state: PinState,
        candidates: Candidates,
        repos: Mapping[bytes, RepoStat],
        shared: SharedBlocks,
        folder: Path | None,
    ) -> None:
        """The members of ``repos`` give and get copies."""
        if len(candidates.members) > _MAX_MEMBERS:
            raise ProposalRefused(f"a rebalance works with at most {_MAX_MEMBERS} members")
        self.before = Counter[bytes]()
        """The allocated bytes of each member."""
        self.shares: dict[bytes, tuple[int, int]] = {}
        """The most that the pins take on each member, before and after the moves."""
        self.short_pins = 0
        """The pins that cannot move, because they have fewer holders than their maximum."""
        self._state = state
        self._candidates = candidates
        self._repos = repos
        self._shared = shared
        self._members = sorted(candidates.members)
        self._numbers = {member: number for number, member in enumerate(self._members)}
        self._room = Room()
        self._room.measure(repos, has_all=True)
        self._room.free_bytes |= dict.fromkeys(candidates.full, 0)
        self._room.ample -= candidates.full
        self._untelling = frozenset[bytes]()
        self.hiding: set[bytes] = set()
        """The members that hold pins which none of their holders can measure."""
        self._table = ScratchTables(_SCHEMA, folder)

    async def aclose(self) -> None:
        """Remove the table."""
        await self._table.aclose()

    async def measure(
        self, sizes: StoredSizes, progress: Progress, pace: Pace
    ) -> AsyncGenerator[None]:
        """Get the size of each pin, and yield after each batch and during each wait."""
        self._untelling = unable = frozenset(self._members) - await sizes.telling()
        async for pins in reading(self._state, progress.batches(self._state.unordered())):
            found = await sizes.of(pins, without=unable)
            async with aclosing(sizes.measure(pins, found)) as waits:
                async for _ in waits:
                    yield
            if found.failed:
                raise ProposalRefused("a holder has stopped answering; nothing was moved")
            for pin in pins:
                if pin.cid not in found.by_cid:
                    progress.unsized += 1
                    # If a holder has tried in vain to measure the pin, it is probably stored nowhere.
                    if unable.issuperset(holders := self._staying(pin)):
                        self.hiding.update(holders)
            self._add([(pin, found.by_cid[pin.cid]) for pin in pins if pin.cid in found.by_cid])
            await pace.rest()
            yield

    def _staying(self, pin: Pin) -> Sequence[bytes]:
        if pin.is_everywhere:
            return self._members
        return (pin.allocations or ())[: max(1, pin.replication_factor_max)]

    def _add(self, sized: Sequence[tuple[Pin, int]]) -> None:
        rows = []
        for pin, size_bytes in sized:
            holders = self._staying(pin)
            for member in holders:
                self.before[member] += size_bytes
            if pin.is_everywhere:
                continue
            if sum(member in self._numbers for member in holders) < pin.replication_factor_max:
                self.short_pins += 1  # A further holder would stay beside the old ones.
            else:
                numbers = self._encode(holders)
                copies, is_deep = 0 if has_surplus(pin) else None, pin.max_depth != 0
                rows.append((pin.cid, size_bytes, numbers, numbers, copies, is_deep))
                if has_surplus(pin):  # The newest holder is the last one that stays.
                    copy = Copy(size_bytes, pin.cid, is_deep, is_on_its_way=True)
                    self._room.book(holders[-1:], size_bytes, copy)
        self._table.write("INSERT INTO pins VALUES (?, ?, ?, ?, ?, ?)", rows)

    async def choose(self, progress: Progress, pace: Pace) -> AsyncGenerator[None]:
        """Choose the moves, and yield now and then. Raises ``NotEnoughPeers`` if an allocator fails."""
        loads, used = self.before.copy(), {m: repo.size_bytes for m, repo in self._repos.items()}
        limits = {member: repo.max_bytes for member, repo in self._repos.items()}
        hidden = {
            member: max(0, self._repos[member].size_bytes - self.before[member])
            for member in self.hiding.intersection(self._repos)
        }
        balance = Balance(
            limits, loads, self._candidates, self._room, hidden, self._untelling, used
        )
        stored = {member: balance.stored_bytes(member) for member in limits}
        is_direct, line_at = True, trio.current_time() + _LINE_S
        for _ in range(MAX_PASSES):
            has_moved = False
            for page in self._pages("copies IS NOT 0"):
                if balance.is_even:
                    break
                has_moved |= await self._choose_in(page, balance, is_direct=is_direct)
                await pace.rest()
                if trio.current_time() >= line_at:
                    line_at = trio.current_time() + _LINE_S
                    yield
            if not (has_moved or is_direct):
                break
            is_direct = has_moved
        self.shares = {member: (stored[member], balance.stored_bytes(member)) for member in limits}
        progress.missing_bytes = balance.missing_bytes

    async def _choose_in(
        self, page: Sequence[tuple[int, Move]], balance: Balance, *, is_direct: bool
    ) -> bool:
        if self._candidates.rank:
            await look_up(self._state, [move.cid for _, move in page])
        rows = []
        self._shared.begin_batch()
        for row, move in page:
            pin = partial(self._pin, move.cid)
            copy = Copy(move.size_bytes, move.cid, move.is_recursive)
            for source, target in balance.options(
                move.new, move.size_bytes, pin, is_direct=is_direct
            ):
                needs_room = target not in move.old  # An old holder still has its copy.
                is_doubtful = balance.shares_blocks(source) or not self._room.fits(
                    target, move.size_bytes
                )
                if needs_room and is_doubtful and target in self._candidates.able:
                    needs_room = not await self._shared.admit(self._room, target, copy)
                if balance.move(source, target, copy, needs_room=needs_room):
                    new = [*(each for each in move.new if each != source), target]
                    copies = len(set(new).difference(move.old))
                    rows.append((self._encode(new if copies else move.old), copies or None, row))
                    break
        self._table.write("UPDATE pins SET new = ?, copies = ? WHERE rowid = ?", rows)
        return bool(rows)

    def _pin(self, cid: bytes) -> Pin:
        return self._state.get(cid) or Pin.of(cid)

    def moves(self) -> Iterator[list[Move]]:
        """Yield the moves in batches, which may be empty. Those that have begun earlier come first."""
        for condition in ("copies = 0", "copies > 0"):
            for page in self._pages(condition, "size * max(copies, 1)"):
                yield [move for _, move in page]

    def _pages(self, condition: str, size: str = "size") -> Iterator[list[tuple[int, Move]]]:
        [(last_row,)] = self._table.read("SELECT ifnull(max(rowid), 0) FROM pins")
        query = (
            f"SELECT rowid, cid, {size}, old, new, is_deep FROM pins "  # noqa: S608 - only constants are put in
            f"WHERE rowid > ? AND rowid <= ? AND ({condition})"
        )
        for after in range(0, last_row, BATCH_PINS):
            yield [
                (row, Move(cid, size_bytes, self._decode(old), self._decode(new), is_deep))
                for row, cid, size_bytes, old, new, is_deep in self._table.read(
                    query, after, after + BATCH_PINS
                )
            ]

    def _encode(self, holders: Sequence[bytes]) -> bytes:
        return bytes(self._numbers[member] for member in holders)

    def _decode(self, numbers: bytes) -> tuple[bytes, ...]:
        return tuple(self._members[number] for number in numbers)
