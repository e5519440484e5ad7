"""Dropping a holder, or removing a replaced pin, needs fresh evidence that the new copies are stored."""

from functools import partial
from unittest.mock import patch

import pytest
import trio

from node.content.placement.replaced_pins import MARK_KEY, marked, successor_of, unmarked
from node.content.replication.drain_verification import DrainVerification, Stored
from node.pinset.holders import stays_holder
from node.tracker.verification import Finding
from pinstate.cid import cid_text, raw_sha256_cid
from pinstate.pin import NANOSECONDS_PER_S, Pin
from pinstate.state import PinState
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Member
from tests.unit.node.content.replication.rounds_rig import (
    CID,
    Cordon,
    drain,
    drain_of,
    last_of,
    member_with,
    pin_on,
    repair,
)
from tests.unit.node.content.upkeep_rig import FOURTH, upkeep

OLDEST, NEW = raw_sha256_cid(b"oldest"), raw_sha256_cid(b"new")
MOVING = pin_on(OTHER, THIRD, least=1)

# -- replaced pins


def test_metadata_that_only_names_a_cid_marks_no_pin_as_replaced() -> None:
    assert successor_of(Pin.of(CID, metadata={MARK_KEY: cid_text(NEW)})) is None


def test_pin_that_loses_its_mark_keeps_its_other_metadata() -> None:
    pin = Pin.of(CID, metadata={"owner": "ann"})

    assert pin == unmarked(marked(pin, NEW))


async def test_replacement_spares_an_earlier_version_that_was_only_updated(autojump_clock) -> None:
    member, old = Member(), marked(pin_on(OWN).replace(pin_update=OLDEST), NEW)

    async with upkeep(member, pin_on(OWN, cid=OLDEST), old, pin_on(OWN, cid=NEW)):
        await trio.sleep(10)

    assert [CID] == member.consensus.unpinned


@pytest.mark.parametrize(("lacking", "removed"), [([THIRD], [CID]), ([OTHER, THIRD], [])])
async def test_pin_on_all_members_is_not_replaced_by_a_single_copy(
    autojump_clock, lacking, removed
) -> None:
    member = Member(lacking={(peer, NEW) for peer in lacking})

    async with upkeep(member, marked(pin_on(), NEW), pin_on(cid=NEW)):
        await trio.sleep(10)

    assert removed == member.consensus.unpinned


async def test_successor_that_is_removed_at_once_and_pinned_again_replaces_nothing(
    autojump_clock, monkeypatch
) -> None:
    monkeypatch.setattr("node.limits.MOVE_TURN_S", 5)
    member = Member()

    async with upkeep(member, pin_on(OWN)) as content:
        await trio.sleep(6)
        await content.pins.replace(CID, Pin.of(NEW), timeout_s=5)
        await content.pins.unpin(NEW, timeout_s=5)
        await trio.sleep(2)
        await content.pins.pin(Pin.of(NEW), timeout_s=5)
        await trio.sleep(16)

    assert [NEW] == member.consensus.unpinned


# -- moves


def test_only_the_first_holders_of_a_moving_pin_stay() -> None:
    assert [False, True, False] == [stays_holder(peer, MOVING) for peer in (OWN, OTHER, THIRD)]
    assert stays_holder(OWN, pin_on())


@pytest.mark.parametrize("is_overtaken", [False, True])
async def test_move_counts_as_finished_only_if_its_commit_took_effect(
    autojump_clock, is_overtaken
) -> None:
    member = member_with(MOVING.replace(name="later") if is_overtaken else MOVING)

    assert ([] if is_overtaken else [pin_on(OTHER)]) == await member.content().moves.finish(
        [MOVING]
    )


@pytest.mark.parametrize("cause", ["snapshot", "too many moves"])
async def test_move_that_this_peer_did_not_watch_needs_a_new_verification(
    autojump_clock, monkeypatch, cause
) -> None:
    if cause == "too many moves":
        monkeypatch.setattr("node.content.replication.unfinished_moves.MAX_WATCHED_MOVES", 0)
    monkeypatch.setattr("tests.unit.node.content.upkeep_rig.SYNC_S", 5)
    member = Member(findings={(OTHER, CID): Finding.NOT_CHECKED})

    async with upkeep(member, MOVING):
        await trio.sleep(9)
        await member.consensus.log_pin(MOVING)
        if cause == "snapshot":
            member.consensus.changes().add(None)
        await trio.sleep(11)

    assert [False, True] == [began >= 9 for _, _, began in member.verifications]


async def test_verification_for_a_finished_move_does_not_count_for_the_next_move(
    autojump_clock, monkeypatch
) -> None:
    monkeypatch.setattr("node.content.replication.unfinished_moves.MAX_WATCHED_MOVES", 1)
    monkeypatch.setattr("tests.unit.node.content.upkeep_rig.SYNC_S", 5)
    member = Member(lacking={(OTHER, NEW)})

    async with upkeep(member, MOVING):
        await trio.sleep(19)
        # The stuck move of NEW fills the list of watched moves.
        await member.consensus.log_pin(MOVING.replace(cid=NEW))
        await member.consensus.log_pin(MOVING)
        await trio.sleep(11)

    assert [False, True] == [began >= 19 for _, _, began in member.verifications]


async def test_repair_keeps_a_removed_holder_that_no_member_can_replace(autojump_clock) -> None:
    member = member_with(pin_on(FOURTH))
    member.monitor.space.clear()

    await repair(member)

    assert (FOURTH.multihash,) == member.consensus.pins.get(CID).allocations


async def test_member_is_vacated_of_a_pin_that_this_peer_has_not_applied(autojump_clock) -> None:
    member = member_with()
    member.consensus.unseen = PinState([pin_on(THIRD)])

    await member.content().repinning.vacate(THIRD)

    assert (OWN.multihash, THIRD.multihash) == member.consensus.pins.get(CID).allocations


# -- drains


async def test_drain_counts_a_verified_copy_only_while_its_holder_reports_it(
    autojump_clock,
) -> None:
    member = member_with(pin := pin_on(OWN, OTHER, least=1, most=2))
    checks = DrainVerification(member.content().holders, member.trackers(), None, began=0)
    on_own, on_other = (Stored(pin, frozenset([peer.multihash]), 1) for peer in (OWN, OTHER))

    await checks.collect([on_own])
    assert [on_other] == checks.unverified([on_own, on_other])

    # A new result replaces the earlier one, because the two holders might share one Kubo.
    await checks.collect([on_other])
    assert [on_own] == checks.unverified([on_own, on_other])


async def test_drain_counts_a_verified_copy_only_for_the_same_version_of_the_pin(
    autojump_clock,
) -> None:
    first, second = (
        Stored(pin_on(OWN).replace(timestamp=s * NANOSECONDS_PER_S), frozenset([OWN.multihash]), 1)
        for s in (1, 2)
    )
    member = member_with(first.pin)
    checks = DrainVerification(member.content().holders, member.trackers(), None, began=0)

    await checks.collect([first])

    assert [second] == checks.unverified([first, second])
    same_date = first._replace(pin=first.pin.replace(replication_factor_max=7))
    assert [same_date] == checks.unverified([same_date])


async def test_new_drain_forgets_what_an_unfinished_drain_has_verified(autojump_clock) -> None:
    member = member_with(pin_on(OWN), pin_on(OWN, cid=NEW))
    member.lacking.add((OWN, NEW))
    first_round = partial(drain_of(member).run_round, THIRD, retries=True, timeout_s=5)
    await last_of(first_round())
    member.lacking.clear()
    member.findings[OWN, CID] = Finding.DAMAGED
    await trio.sleep(86400)

    assert not (await last_of(first_round())).is_done


@pytest.mark.parametrize("was_down", [False, True])
async def test_drain_asks_the_members_again_if_the_drained_one_may_have_taken_pins(
    autojump_clock, was_down
) -> None:
    member = member_with(pin_on(OWN), lacking=(OWN,))
    cordon = Cordon(member)
    next_round = partial(member.content(cordon=cordon).drain.run_round, THIRD, timeout_s=5)
    await last_of(next_round())
    cordon.counts_until[OTHER] = until = trio.current_time() + 4
    if was_down:
        with patch.object(member.monitor, "silent", {THIRD}):
            await last_of(next_round())
    else:
        member.monitor.space[THIRD] = 1
    member.lacking.clear()

    assert (await last_of(next_round())).is_done
    assert trio.current_time() > until


async def test_drain_checks_a_pin_that_leaves_the_member_during_the_last_pass(
    autojump_clock, monkeypatch, nursery
):
    monkeypatch.setattr("node.content.replication.drain.MAX_PASSES", 1)
    member = member_with(pin_on(THIRD), lacking=(OWN,))
    member.consensus.commit_s = 1
    nursery.start_soon(member.consensus.log_pin, pin_on(OWN))
    await trio.sleep(0.5)

    assert not (await drain(member)).is_done
