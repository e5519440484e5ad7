"""What `usage` makes of the members' reports."""

from types import SimpleNamespace
from typing import Any

import pytest
import trio

from node import LargePin, Space
from node.monitoring.usage import gather_usage, usage_of
from pinstate.cid import parse_cid
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import InconsistentState
from tests.support.node.fakes import CID_V0, CID_V1, FakeContent
from tests.unit.node.monitoring.usage_views import NO_SIZES, NOTHING, view


def test_total_is_the_sum_of_the_members_that_store_content() -> None:
    usage = usage_of([view("a"), view("b"), view("c", ipfs="none", **NOTHING)], [])

    sizes = {"limit_bytes": 200, "used_bytes": 140, "pinned_bytes": 100, "other_bytes": 40}
    assert Space(**sizes, free_bytes=60, unsized_pins=0) == usage.total
    assert [("a", 20), ("b", 20)] == [(each.name, each.other_bytes) for each in usage.members]
    assert "share blocks" in "".join(usage.notes)


def test_rest_is_not_negative_if_pins_share_blocks() -> None:
    usage = usage_of([view("a", pinned_bytes=500)], [])

    assert (0, 500) == (usage.members[0].other_bytes, usage.total.pinned_bytes)


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        (NO_SIZES | {"implementation": "go"}, "b: Go peers"),
        (NO_SIZES | {"implementation": "python"}, "release 0.4"),
        (NOTHING | {"is_reachable": False, "ipfs": None}, "b: no response"),
        (NOTHING | {"ipfs": "down"}, "b: the IPFS daemon is down"),
        (NOTHING | {"ipfs_id": "b", "free_bytes": 5}, "b: a program's store"),
        (NOTHING, "b: the space is not measured"),
        (NOTHING | {"limit_bytes": 100, "free_bytes": 100}, "b: Kubo has miscounted"),
        ({"pinned_bytes": 0, "unsized_pins": 7}, "unknown size: 7"),
    ],
)
def test_unknown_sizes_are_not_zero_and_make_the_total_a_lower_bound(
    fields: dict[str, object], said: str
) -> None:
    usage, alone = (
        usage_of([view("a"), view("b", **fields)], []),
        usage_of([view("b", **fields)], []),
    )

    assert (None, None) == (usage.members[1].pinned_bytes, usage.members[1].other_bytes)
    assert (50, None) == (usage.total.pinned_bytes, alone.total.pinned_bytes)
    assert "pinned_bytes" in usage.total.at_least
    assert said in usage.notes[0]


def test_pinned_bytes_are_a_lower_bound_while_some_sizes_are_unknown() -> None:
    usage = usage_of([view("a", unsized_pins=2)], [])

    assert ("pinned_bytes",) == usage.members[0].at_least == usage.total.at_least


@pytest.mark.parametrize(("each", "pinned", "other"), [(30, 60, 10), (60, 70, 0)])
def test_members_that_share_a_kubo_count_once(each: int, pinned: int, other: int) -> None:
    usage = usage_of([view(name, ipfs_id="k", pinned_bytes=each) for name in "ab"], [])

    sizes = {"limit_bytes": 100, "used_bytes": 70, "free_bytes": 30, "unsized_pins": 0}
    assert Space(**sizes, pinned_bytes=pinned, other_bytes=other) == usage.total
    assert [other, other] == [member.other_bytes for member in usage.members]
    assert "a, b: one IPFS daemon" in usage.notes[0]


@pytest.mark.parametrize(("reported", "free"), [(2**63 - 71, None), (0, 0)])
def test_kubo_without_a_limit_adds_no_exabytes(reported: int, free: int | None) -> None:
    usage = usage_of([view("a"), view("b", limit_bytes=2**63 - 1, free_bytes=reported)], [])

    b, total = usage.members[1], usage.total
    assert (True, None, free) == (b.is_unlimited, b.limit_bytes, b.free_bytes)
    assert (True, None, 30) == (total.is_unlimited, total.limit_bytes, total.free_bytes)


async def _gather(state: object) -> Any:
    async def gather() -> dict[str, object]:
        await trio.sleep(1)
        return {"members": [view("a")], "pins": {"total": 1}}

    async def largest() -> list[tuple[bytes, int]]:
        await trio.sleep(1)
        return [(parse_cid(CID_V1), 9), (parse_cid(CID_V0), 5)]

    peer = SimpleNamespace(gather=gather, largest=largest, state=state)
    peer.content = FakeContent()
    return await gather_usage(peer, peer, peer)


async def test_largest_pins_get_their_names_while_the_members_are_asked(autojump_clock) -> None:
    usage = await _gather(lambda: PinState([Pin.of(CID_V0, name="film")]))

    assert (LargePin(cid=CID_V0, name="film", size_bytes=5),) == usage.largest
    assert 1 == trio.current_time()


async def test_space_is_known_although_the_pinset_is_inconsistent(autojump_clock) -> None:
    def state() -> PinState:
        raise InconsistentState("an entry failed")

    usage = await _gather(state)

    assert (50, ()) == (usage.total.pinned_bytes, usage.largest)
    assert "largest pins are not known" in usage.notes[0]
