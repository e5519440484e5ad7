"""The state machine of the simulation, and the one order in which a cluster may apply writes.

Each write appends a unique number to a list. So a state is a prefix of that order, and a call is
linearisable if its prefix contains all that was applied before the call began.
"""

import json
from collections.abc import Callable, Iterable, Iterator
from itertools import takewhile

from tests.simulation.server.journal import Journal


class Ledger:
    """A list of numbers, which reports each of its states."""

    def __init__(self, report: Callable[[tuple[int, ...]], None]) -> None:
        self.values: tuple[int, ...] = ()
        self._report = report

    def apply(self, op: int | str, _now_s: float) -> int:
        """A large operation is its number followed by spaces."""
        self.adopt((*self.values, int(op)))
        return len(self.values)

    def has_length(self, unapplied, _ops, conditions) -> bool:
        """Judge the conditions of new writes. Each names the number of writes before it."""
        first = len(self.values) + len(unapplied)
        return list(map(int, conditions)) == list(range(first, first + len(conditions)))

    def snapshot(self) -> Iterator[bytes]:
        return iter([json.dumps(self.values).encode()])

    def decode_snapshot(self, chunks: Iterable[bytes]) -> tuple[int, ...]:
        return tuple(json.loads(b"".join(chunks)))

    def adopt(self, image: tuple[int, ...]) -> None:
        self.values = image
        self._report(image)


class History:
    """The writes of one cluster."""

    def __init__(self, journal: Journal) -> None:
        self.order: list[int] = []
        self.proposed: set[int] = set()
        self.conditions: dict[int, int] = {}
        """For each conditional write, the number of writes that must precede it."""
        self._promised: dict[int, int] = {}
        self._refused: set[int] = set()
        self._journal = journal

    def applied(self, server: str, values: tuple[int, ...]) -> None:
        check = self._journal.check
        foreign = sorted(set(values) - self.proposed)
        check(not foreign, "clusters stay apart", f"{server} has {foreign} of another cluster")
        lost = [old for old, new in zip(self.order, values, strict=False) if old != new]
        check(not lost, "no write is lost", f"{server} has other writes in place of {lost}")
        for value in values[len(self.order) :]:
            check(value not in self.order, "no write is doubled", f"{server} has {value} twice")
            check(value not in self._refused, "not done is true", f"{server} applied {value}")
            owner = self._promised.get(len(self.order), value)
            check(owner == value, "done is true", f"{value} has the place of {owner}")
            place = self.conditions.get(value, len(self.order))
            check(
                place == len(self.order), "conditions hold", f"{value} is not after {place} writes"
            )
            self.order.append(value)

    def recovered(self, states: Iterable[tuple[int, ...]]) -> History:
        """Return the history after a recovery. It keeps each applied write that one of ``states`` has."""
        history = History(self._journal)
        history.proposed = set(self.proposed)
        for state in states:
            pairs = takewhile(lambda pair: pair[0] == pair[1], zip(self.order, state, strict=False))
            history.order = max(history.order, [value for value, _ in pairs], key=len)
        return history

    def acknowledged(self, value: int, position: int) -> None:
        is_there = self.order[position - 1 : position] == [value]
        self._journal.check(is_there, "done is true", f"{value} is not write number {position}")

    def promised(self, value: int) -> None:
        """Record that ``propose_if`` has reported ``value`` as committed. It may still be unapplied."""
        place = self.conditions[value]
        self._promised[place] = value
        if place < len(self.order):
            self.acknowledged(value, place + 1)

    def refused(self, value: int) -> None:
        self._refused.add(value)
        self._journal.check(value not in self.order, "not done is true", f"{value} was applied")
