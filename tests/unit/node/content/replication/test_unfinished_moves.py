"""Moves and replacements are finished in the background."""

import pytest
import trio

from node.content.placement.replaced_pins import marked
from node.pinset.completion import Completion
from node.pinset.scanning import ScanningIndex
from node.rpc.methods import PIN_TRACKER_STATUSES
from node.rpc.statuses import STATUSES_REQUEST
from node.tracker.verification import Finding
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from tests.support.node.cluster_fakes import OTHER, Member
from tests.unit.node.content.upkeep_rig import (
    CIDS,
    OTHER_ID,
    SYNC_S,
    THIRD_ID,
    held_by,
    holders,
    upkeep,
)


@pytest.mark.slow
async def test_move_from_before_the_start_ends_when_the_new_holder_has_the_content(
    autojump_clock,
) -> None:
    member = Member(lacking={(OTHER, CIDS[0])})
    moving = held_by(OTHER_ID, CIDS[0], allocations=(OTHER_ID, THIRD_ID))

    async with upkeep(member, moving, disable_repinning=True):
        await trio.sleep(100)
        assert not member.consensus.committed
        member.lacking.clear()
        await trio.sleep(31)

    assert {CIDS[0]: (OTHER_ID,)} == holders(member)


@pytest.mark.slow
async def test_stuck_moves_do_not_hold_up_those_that_are_not_watched(
    autojump_clock, monkeypatch
) -> None:
    monkeypatch.setattr("node.content.replication.unfinished_moves.MAX_WATCHED_MOVES", 2)
    cids = sorted(CIDS)
    member = Member(lacking={(OTHER, cid) for cid in cids[:3]})
    moving = [held_by(OTHER_ID, cid, allocations=(OTHER_ID, THIRD_ID)) for cid in cids]

    async with upkeep(member, *moving, disable_repinning=True):
        await trio.sleep(10)
        assert set(cids[3:]) == holders(member).keys()
        member.lacking.remove((OTHER, cids[2]))
        await trio.sleep(SYNC_S + 10)

    assert set(cids[2:]) == holders(member).keys()


async def test_search_for_earlier_moves_gives_way_to_the_index_build(
    autojump_clock, monkeypatch
) -> None:
    member, build = Member(), Completion()
    monkeypatch.setattr(ScanningIndex, "defers_scans", lambda _: build.defers_scans())
    moving = held_by(OTHER_ID, CIDS[0], allocations=(OTHER_ID, THIRD_ID))
    build.begin()

    async with upkeep(member, moving, disable_repinning=True):
        await trio.sleep(10)
        assert not member.consensus.committed
        build.end()
        await trio.sleep(10)

    assert {CIDS[0]: (OTHER_ID,)} == holders(member)


async def test_holder_with_a_backlog_of_moves_is_asked_about_few_pins_each_second(
    autojump_clock,
) -> None:
    cids = [raw_sha256_cid(b"%d" % number) for number in range(400)]
    member, asked = Member(lacking={(OTHER, cid) for cid in cids}), []
    moving = [held_by(OTHER_ID, cid, allocations=(OTHER_ID, THIRD_ID)) for cid in cids]

    async with upkeep(member):
        call = member.client.call

        async def count_and_call(peer, method, argument, **options) -> bytes:
            if method == PIN_TRACKER_STATUSES:
                asked.extend(STATUSES_REQUEST.decode(argument).cids)
            return await call(peer, method, argument, **options)

        member.client.call = count_and_call
        for pin in moving:
            await member.consensus.log_pin(pin)
        await trio.sleep(3)

    assert 0 < len(asked) <= 500


async def test_replaced_pins_stay_until_the_last_successor_is_stored(autojump_clock) -> None:
    first, second, third = CIDS[:3]
    member = Member(lacking={(OTHER, second), (OTHER, third)})

    async with upkeep(member, held_by(OTHER_ID, first)):
        await member.pins().replace(first, Pin.of(second), timeout_s=5)
        await member.pins().replace(second, Pin.of(third), timeout_s=5)
        await trio.sleep(100)
        assert not member.consensus.unpinned
        member.lacking.remove((OTHER, third))
        await trio.sleep(61)

    assert [(third, None)] == [(pin.cid, pin.metadata) for pin in member.consensus.pins.list()]


async def test_replaced_pin_is_ordinary_again_if_its_successor_is_removed(autojump_clock) -> None:
    old, new = CIDS[:2]
    member = Member(lacking={(OTHER, new)})

    async with upkeep(member, held_by(OTHER_ID, old)):
        await member.pins().replace(old, Pin.of(new), timeout_s=5)
        await member.pins().unpin(new, timeout_s=5)
        await trio.sleep(100)

    assert [(old, None)] == [(pin.cid, pin.metadata) for pin in member.consensus.pins.list()]


async def test_removed_successor_that_is_pinned_again_replaces_nothing(autojump_clock) -> None:
    old, new = CIDS[:2]
    member = Member(lacking={(OTHER, new)})

    async with upkeep(member, held_by(OTHER_ID, old)):
        await member.pins().replace(old, Pin.of(new), timeout_s=5)
        await trio.sleep(100)
        await member.pins().unpin(new, timeout_s=5)
        await trio.sleep(3)
        member.lacking.clear()
        await member.consensus.log_pin(held_by(OTHER_ID, new))
        await trio.sleep(100)

    assert [new] == member.consensus.unpinned


@pytest.mark.parametrize("finding", [Finding.DAMAGED, Finding.NOT_CHECKED])
async def test_nothing_is_handed_over_to_a_copy_that_is_not_whole(autojump_clock, finding) -> None:
    moved, old, new = CIDS[:3]
    member = Member(findings={(OTHER, moved): finding, (OTHER, new): finding})
    moving = held_by(OTHER_ID, moved, allocations=(OTHER_ID, THIRD_ID))

    async with upkeep(member, moving, marked(Pin.of(old), new), held_by(OTHER_ID, new)):
        await trio.sleep(100)
        assert ([], []) == (member.consensus.committed, member.consensus.unpinned)
        member.findings.clear()
        await trio.sleep(31)

    assert ({moved: (OTHER_ID,)}, [old]) == (holders(member), member.consensus.unpinned)


@pytest.mark.slow
@pytest.mark.parametrize("watched", [0, 10])
async def test_long_verification_runs_once_and_delays_no_other_move(
    autojump_clock, monkeypatch, watched: int
) -> None:
    monkeypatch.setattr("node.content.replication.unfinished_moves.MAX_WATCHED_MOVES", watched)
    large, small = CIDS[:2]
    member = Member(verify_s={large: 100})
    moving = [held_by(OTHER_ID, cid, allocations=(OTHER_ID, THIRD_ID)) for cid in (large, small)]

    async with upkeep(member, *moving):
        await trio.sleep(20)
        assert [small] == list(holders(member))
        await trio.sleep(SYNC_S)

    assert [small, large] == list(holders(member))
    assert 2 == len(member.verifications)


async def test_verification_from_before_a_move_does_not_count(autojump_clock) -> None:
    member, moving = Member(), held_by(OTHER_ID, CIDS[0], allocations=(OTHER_ID, THIRD_ID))

    async with upkeep(member, moving):
        await trio.sleep(10)
        await member.consensus.log_pin(moving)
        await trio.sleep(10)

    assert [OTHER, OTHER] == [peer for peer, _, _ in member.verifications]


@pytest.mark.slow
async def test_replaced_pin_that_a_user_adds_again_stays(autojump_clock) -> None:
    old, new = CIDS[:2]
    member = Member(lacking={(OTHER, new)})

    async with upkeep(member, held_by(OTHER_ID, old)):
        await member.pins().replace(old, Pin.of(new), timeout_s=5)
        await member.pins().pin(member.consensus.pins.get(old), timeout_s=5)
        member.lacking.clear()
        await trio.sleep(100)

    assert not member.consensus.unpinned


async def test_marks_that_are_mutual_or_inherited_remove_nothing(autojump_clock) -> None:
    member = Member()
    one, two = marked(Pin.of(CIDS[0]), CIDS[1]), marked(Pin.of(CIDS[1]), CIDS[0])
    inherited = marked(Pin.of(CIDS[2]), CIDS[3]).replace(cid=CIDS[4])

    async with upkeep(member, one, two, inherited):
        await trio.sleep(100)

    assert not member.consensus.unpinned
