"""Keeps this peer's writes with different holders apart in the log of a Go leader.

A Go member decodes each entry into the object of the previous one, and hands that object to its tracker in
another goroutine (``LogOp.ApplyTo`` of IPFS Cluster). If the next entry follows at once, it overwrites the
list of holders before the tracker has read it. The member then unpins its own copy, or fetches a foreign one.
A Python leader's entries replace that list (``pin_msgpack.encode_every_field``), so they need no turns.

Invariants
----------
1. Writes run at the same time only if they have the same key, which is their list of holders.
2. A turn begins ``PAUSE_S`` after the last write of the previous turn has ended.
3. Turns begin in the order of their first writes. A running turn takes new writes only while no other turn
   waits, so no key starves.
"""

import math
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Final

import trio

from raft_over_libp2p.errors import ProposalRefused

PAUSE_S: Final = 0.1
"""For a Go member to apply the entries so far. A follower learns of a commit after about 50 ms."""


@dataclass(eq=False, slots=True)
class _Turn:
    key: object
    writes: int = 0
    is_first: trio.Event = field(default_factory=trio.Event)


class GoTurns:
    """The queue of turns of one peer."""

    def __init__(self) -> None:
        self._turns = deque[_Turn]()
        self._ended_at = -math.inf
        self._ended_key: object = None

    @asynccontextmanager
    async def turn(self, key: object, deadline: float) -> AsyncIterator[None]:
        """Run the block in a turn of ``key``. Raises ``ProposalRefused`` if none begins in time."""
        turns = self._turns
        is_open = (each for each in turns if each is not turns[0] or len(turns) == 1)
        if (turn := next((each for each in is_open if each.key == key), None)) is None:
            turns.append(turn := _Turn(key))
            turns[0].is_first.set()
        turn.writes += 1
        try:
            with trio.move_on_at(deadline) as waiting:
                await turn.is_first.wait()
                if key != self._ended_key:
                    await trio.sleep_until(self._ended_at + PAUSE_S)
            if waiting.cancelled_caught:
                raise ProposalRefused(
                    "writes for other holders did not end in time; they take turns while a Go peer may lead"
                )
            try:
                yield
            finally:
                self._ended_at, self._ended_key = trio.current_time(), key
        finally:
            turn.writes -= 1
            if not turn.writes:
                turns.remove(turn)
                if turns:
                    turns[0].is_first.set()
