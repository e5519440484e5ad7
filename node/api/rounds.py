"""Repeats the rounds of a drain, a repair or a rebalance until they are done, or make no progress."""

import math
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, TypeAlias

from node import limits
from node.api.errors import ClusterError, NotDone, OutcomeUnknown
from node.api.pin_lists import RETRIED, after_unknown, failure_in_list
from node.api.sizes import size_text

Line: TypeAlias = dict[str, Any]
"""One line of a round. Except in a verification, it has the fields of the member's ``Progress``."""

STALL_S: Final = 600.0
"""How long a drain, a repair or a rebalance waits by default while no pin finishes."""
BATCH_S: Final = 300.0
"""The daemon gets this long to check one batch of pins. Some members may not answer."""
PIN_S: Final = 0.002
"""The daemon gets this long for each pin of its pinset that it goes through."""
VERIFIED_CIDS: Final = 256
"""One request of a verification names at most this many CIDs."""
FIRST_PAUSE_S: Final = 0.25
"""The shortest pause between two rounds."""
PAUSE_SHARE: Final = 0.1
"""After a round with progress, the pause is this fraction of the elapsed time.
After a round without progress, the pause doubles."""
MAX_PAUSE_S: Final = 5.0
"""A round asks the holders about every pin, so rounds must not follow each other closely."""
_SUMMED: Final = ("changed", "changed_bytes")
"""The counts that are added up over all rounds."""


class Step(NamedTuple):
    """The counts within a round, or at its end. ``changed`` and ``changed_bytes`` include earlier rounds."""

    line: Line
    has_advanced: bool = False
    """The round has left fewer pins unfinished than any earlier one."""
    stalled_s: float = 0.0
    is_last: bool = False


def with_missing_room(text: str, missing_bytes: int) -> str:
    """Return ``text``, and how much room the members lack if they lack any."""
    return f"{text}; up to {size_text(missing_bytes)} of room is missing" if missing_bytes else text


async def checked_lines(lines: AsyncGenerator[Line]) -> AsyncGenerator[Line]:
    """Yield the lines of one round. Raises ``ClusterError`` unless the round is completed."""
    line: Line = {}
    async with aclosing(lines):
        async for line in lines:
            if failure := failure_in_list(line):
                raise failure
            yield line
    if not line.get("is_complete"):
        raise ClusterError("the daemon's answer is incomplete; try again")


class _Totals:
    """Extends the lines of a round by what the earlier rounds did."""

    def __init__(self) -> None:
        self._earlier: Line = {}
        self._latest: Line = {}
        self._before_bytes: dict[str, int] = {}
        """The pinned bytes of each member before the first round that has ended."""

    def begin_round(self) -> None:
        self._earlier = self._latest

    def add(self, line: Line) -> Line:
        """Return ``line`` with the totals. Daemons of release 0.4 send neither bytes nor shares."""
        sums = {name: self._earlier.get(name, 0) + line[name] for name in _SUMMED if name in line}
        self._latest = line | sums
        for share in self._latest.get("shares", ()):
            before_bytes = self._before_bytes.setdefault(share["id"], share["before_bytes"])
            share["before_bytes"] = before_bytes
        return self._latest


@dataclass(frozen=True, slots=True)
class Rounds:
    """The rounds of one drain, repair or rebalance."""

    read: Callable[[Mapping[str, str]], AsyncGenerator[Line]]
    """Runs one round with this query."""
    timeout_s: float
    """How long a round is started again while there is no leader."""
    now: Callable[[], float]
    sleep: Callable[[float], Awaitable[None]]

    async def run(self, stall_s: float, *, is_dry_run: bool = False) -> AsyncGenerator[Step]:
        """Run rounds until no pin is waiting, or none has finished for ``stall_s``."""
        fewest, since, pause_s = math.inf, self.now(), FIRST_PAUSE_S
        started, query, totals = since, dict[str, str](), _Totals()
        while True:
            async with aclosing(self._round(query)) as lines:
                async for line, is_first in lines:
                    if is_first and not is_dry_run:  # A dry run that restarts counts the same pins.
                        totals.begin_round()
                    total = totals.add(line)
                    if not total["is_complete"]:
                        yield Step(total)
            query = {"retry": "false"}  # Another retry could interrupt a slow fetch.
            has_advanced = total["unfinished"] < fewest
            if has_advanced:
                fewest, since = total["unfinished"], self.now()
            stalled_s = self.now() - since
            is_last = not total["waiting"] or stalled_s >= stall_s
            yield Step(total, has_advanced, stalled_s, is_last)
            if is_last:
                return
            pause_s = PAUSE_SHARE * (since - started) if has_advanced else 2 * pause_s
            pause_s = min(max(pause_s, FIRST_PAUSE_S), MAX_PAUSE_S)
            await self.sleep(pause_s)

    async def _round(self, query: Mapping[str, str]) -> AsyncGenerator[tuple[Line, bool]]:
        """Start the round again after a change of the leader, which is harmless.

        Yield each line, and whether it is the first of its request.
        """
        deadline, furthest, may_be_done = math.inf, 0, False
        while True:
            is_first = True
            try:
                async with aclosing(checked_lines(self.read(query))) as lines:
                    async for line in lines:
                        # A long round may see several elections. A rebalance moves after its checks.
                        if line["checked"] > furthest or line.get("changed_bytes"):
                            deadline, furthest = math.inf, max(furthest, line["checked"])
                        yield line, is_first
                        is_first = False
            except ClusterError as error:
                deadline = min(deadline, self.now() + self.timeout_s)
                may_be_done |= isinstance(error, OutcomeUnknown)
                if error.exit_code not in RETRIED or self.now() >= deadline:
                    if may_be_done and isinstance(error, NotDone):
                        raise after_unknown(error, error.exit_code) from error
                    raise
                await self.sleep(limits.CLIENT_RETRY_S)
            else:
                return
