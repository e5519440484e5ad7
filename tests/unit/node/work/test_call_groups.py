"""Which calls form a group, and what one caller can do to the others."""

from contextlib import suppress
from dataclasses import dataclass, field

import pytest
import trio
import trio.testing

from node.errors import IPFSError
from node.work.call_groups import GATHER_S, MAX_GROUP_BYTES, MAX_GROUP_ITEMS, CallGroups

CALL_S = GATHER_S / 4


@dataclass
class Callers:
    groups: CallGroups = field(default_factory=lambda: CallGroups((IPFSError,)))
    running: trio.CancelScope = field(default_factory=trio.CancelScope)
    calls: list[set[str]] = field(default_factory=list)
    cancelled: list[set[str]] = field(default_factory=list)
    ended: dict[str, tuple[float, str]] = field(default_factory=dict)

    async def _call(self, items: list[str]) -> list[str]:
        self.calls.append(set(items))
        self.cancelled.append(set(items))
        await trio.sleep(1000 if "slow" in items else CALL_S)
        self.cancelled.remove(set(items))
        if "bad" in items:
            raise IPFSError("refused")
        return [item.upper() for item in items]

    async def _ask(self, item: str, at_s: float, leaves_s: float = 2000, size: int = 0) -> None:
        await trio.sleep(at_s)
        result = "no result"
        with trio.move_on_after(leaves_s), suppress(IPFSError):
            result = await self.groups.join("kind", self._call, item, size)
        self.ended[item] = pytest.approx(trio.current_time()), result

    async def ask(self, *callers: tuple) -> None:
        async with trio.open_nursery() as nursery:
            for caller in callers:
                nursery.start_soon(self._ask, *caller)


@pytest.fixture
async def callers(nursery: trio.Nursery) -> Callers:
    async def run() -> None:
        with found.running:
            await found.groups.run()

    found = Callers()
    nursery.start_soon(run)
    await trio.testing.wait_all_tasks_blocked()
    return found


async def test_lone_call_waits_for_nothing_and_later_ones_form_a_group(
    callers: Callers, autojump_clock: object
) -> None:
    await callers.ask(("a", 0), ("b", CALL_S / 4), ("c", CALL_S / 2))

    assert [{"a"}, {"b", "c"}] == callers.calls
    assert {"a": (CALL_S, "A"), "b": (2 * CALL_S, "B"), "c": (2 * CALL_S, "C")} == callers.ended


async def test_slow_call_delays_the_next_group_only_briefly(
    callers: Callers, autojump_clock: object
) -> None:
    await callers.ask(("slow", 0), ("a", 1))

    assert (1 + GATHER_S + CALL_S, "A") == callers.ended["a"]


async def test_error_of_a_call_reaches_only_its_own_group(
    callers: Callers, autojump_clock: object
) -> None:
    await callers.ask(("bad", 0), ("a", 0), ("b", CALL_S / 2))

    assert ["no result", "no result", "B"] == [callers.ended[item][1] for item in ("bad", "a", "b")]


async def test_cancelled_caller_leaves_at_once_and_the_call_goes_on(
    callers: Callers, autojump_clock: object
) -> None:
    await callers.ask(
        ("a", 0, CALL_S / 2), ("b", 0), ("c", CALL_S / 4, CALL_S / 4), ("d", 0.3 * CALL_S)
    )

    assert [{"a", "b"}, {"d"}] == callers.calls
    assert [(CALL_S / 2, "no result"), (CALL_S, "B")] == [callers.ended[item] for item in "ab"]


async def test_call_ends_when_its_last_caller_has_left(
    callers: Callers, autojump_clock: object
) -> None:
    await callers.ask(("slow", 0, 1), ("a", 2))
    await trio.sleep(2000)

    assert ([{"slow"}], (2 + CALL_S, "A")) == (callers.cancelled, callers.ended["a"])


@pytest.mark.parametrize(("size", "most"), [(0, MAX_GROUP_ITEMS), (MAX_GROUP_BYTES // 3, 3)])
async def test_group_has_a_limited_size(
    callers: Callers, autojump_clock: object, size: int, most: int
) -> None:
    await callers.ask(*((str(number), 0, 2000, size) for number in range(2 * most + 1)))

    assert [most, most, 1] == list(map(len, callers.calls))


async def test_callers_go_on_alone_when_the_member_stops(
    callers: Callers, autojump_clock: object
) -> None:
    callers.running.deadline = CALL_S / 2

    await callers.ask(("a", 0), ("b", 0))

    assert {"a": (1.5 * CALL_S, "A"), "b": (1.5 * CALL_S, "B")} == callers.ended
