"""The clocks of a majority of the voters decide when a pin expires, and which date it gets."""

from contextlib import nullcontext
from unittest.mock import patch

import pytest
import trio

from node.content.members.member_trackers import MemberTrackers
from node.rpc.pin_status import encode_pin_info
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.pin import NANOSECONDS_PER_S, Pin
from raft_over_libp2p.errors import ProposalRefused
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Member
from tests.unit.node.content.replication.rounds_rig import CID

DAY_S = 86400


async def test_write_past_its_deadline_does_not_compare_clocks(autojump_clock) -> None:
    clock = Member().answer_statuses().content().clocks.pin_clock

    await clock.check(deadline=trio.current_time() - 1)

    assert clock.reference is None


async def test_clock_of_a_non_voter_makes_no_majority(autojump_clock) -> None:
    member = Member(clock_offsets_s={OWN: DAY_S, OTHER: 1, THIRD: DAY_S}).answer_statuses()
    member.consensus.non_voters.add(THIRD)

    assert await member.content().clocks.agreed_time() is None


@pytest.mark.parametrize(
    ("status", "since"), [(TrackerStatus.PINNED, 10**18), (TrackerStatus.UNPINNED, 0)]
)
async def test_status_without_the_present_time_is_no_reading_of_a_clock(
    autojump_clock, status, since
) -> None:
    member = Member()
    for peer in (OTHER, THIRD):
        info = PinInfo(cid=CID, status=status, since=since, peer=peer)
        member.client.replies[peer, "PinTracker.Status"] = encode_pin_info(info)

    assert await member.content().clocks.agreed_time() is None


@pytest.mark.parametrize("trouble", ["no agreement", "lags", "is no voter", "was alone"])
async def test_peer_with_the_slowest_clock_sets_no_expiry_by_it(autojump_clock, trouble) -> None:
    member = Member(clock_offsets_s={OTHER: DAY_S, THIRD: DAY_S}).answer_statuses()
    content = member.content()
    if trouble == "no agreement":
        member.clock_offsets_s[THIRD] *= 2
    elif trouble == "lags":
        member.consensus.early_voters, member.consensus.is_in_sync = [OWN], False
    elif trouble == "is no voter":
        member.consensus.non_voters.add(OWN)
    else:
        with patch.object(member.monitor, "silent", {OTHER, THIRD}):
            assert await content.clocks.now() is None
        await trio.sleep(2)

    if trouble == "no agreement":
        with pytest.raises(ProposalRefused, match="agrees on the time"):
            await content.pins.time_for_expiry(timeout_s=5)
    else:
        now_s = await content.pins.time_for_expiry(timeout_s=5) / NANOSECONDS_PER_S
        assert pytest.approx(DAY_S + trio.current_time()) == now_s


async def test_only_voter_uses_its_own_clock_until_others_vote(autojump_clock) -> None:
    member = Member(clock_offsets_s={OWN: DAY_S, OTHER: 1, THIRD: 1}).answer_statuses()
    member.consensus.non_voters |= {OTHER, THIRD}
    clocks = member.content().clocks
    assert DAY_S * NANOSECONDS_PER_S == await clocks.now()

    member.consensus.non_voters.clear()
    assert NANOSECONDS_PER_S == await clocks.now()


@pytest.mark.parametrize("silent", [{THIRD}, {OTHER, THIRD}], ids=len)
async def test_expiry_waits_only_for_a_majority(autojump_clock, silent) -> None:
    async def status(_trackers, peer, cid, **_) -> PinInfo:
        await trio.sleep(DAY_S * (peer in silent))
        return PinInfo(cid=cid, status=TrackerStatus.UNPINNED, since=1, peer=peer)

    refusal = pytest.raises(ProposalRefused, match="in time") if OTHER in silent else nullcontext()
    with patch.object(MemberTrackers, "status", status), refusal:
        assert 0 == await Member().content().pins.time_for_expiry(timeout_s=5)


async def test_expiry_waits_for_voters_that_restart(autojump_clock) -> None:
    async def status(_trackers, peer, cid, **_) -> PinInfo:
        since = round(trio.current_time() * NANOSECONDS_PER_S) if trio.current_time() >= 3 else 0
        return PinInfo(cid=cid, status=TrackerStatus.UNPINNED, since=since, peer=peer)

    with patch.object(MemberTrackers, "status", status):
        assert 3 * NANOSECONDS_PER_S == await Member().content().pins.time_for_expiry(timeout_s=5)


async def test_given_time_needs_no_agreement_if_no_clock_has_reached_it(autojump_clock) -> None:
    member = Member(clock_offsets_s={OTHER: DAY_S, THIRD: 2 * DAY_S}).answer_statuses()
    pins, latest = member.content().pins, 2 * DAY_S * NANOSECONDS_PER_S

    assert latest == await pins.time_for_expiry(latest + 1, timeout_s=5)
    with pytest.raises(ProposalRefused, match="agrees on the time"):
        await pins.time_for_expiry(latest, timeout_s=5)


# -- the date of a pin


class Questions:
    """Stands in for the voters, which tell the true time after ``delay_s``."""

    def __init__(self, delay_s: float = 0) -> None:
        self.delay_s, self.count = delay_s, 0

    async def status(self, peer, cid, **_) -> PinInfo:
        self.count += 1
        await trio.sleep(self.delay_s)
        since = 1 + round(trio.current_time() * NANOSECONDS_PER_S)
        return PinInfo(cid=cid, status=TrackerStatus.UNPINNED, since=since, peer=peer)


async def test_writes_share_one_comparison_until_the_clock_jumps(autojump_clock) -> None:
    member, voters = Member(clock_offsets_s={OWN: DAY_S}), Questions(delay_s=0.5)
    pins = member.content().pins

    with patch.object(MemberTrackers, "status", voters.status):
        async with trio.open_nursery() as nursery:
            for _ in range(10):
                nursery.start_soon(pins.time_for_date)
        await trio.sleep(1000)
        assert pytest.approx(trio.current_time(), abs=0.01) == await pins.time_for_date() / 1e9
        assert 2 == voters.count

        member.clock_offsets_s[OWN] += 2
        await pins.time_for_date()
        assert 4 == voters.count


@pytest.mark.parametrize(("timeout_s", "wait_s"), [(60, 2), (1, 0.5)])
async def test_silent_voters_delay_only_the_first_write_and_fail_none(
    autojump_clock, timeout_s, wait_s
) -> None:
    pins = Member(clock_offsets_s={OWN: DAY_S}).content().pins

    with patch.object(MemberTrackers, "status", Questions(delay_s=DAY_S).status):
        for _ in range(2):
            written = await pins.pin(Pin.of(CID), timeout_s=timeout_s)

    assert (wait_s, DAY_S + wait_s) == (trio.current_time(), written.timestamp / 1e9)


async def test_slow_voters_correct_the_clock_without_waiting_for_the_next_check(
    autojump_clock, nursery
) -> None:
    content = Member(clock_offsets_s={OWN: DAY_S}).content()
    nursery.start_soon(content.clocks.tasks[0].run)

    with patch.object(MemberTrackers, "status", Questions(delay_s=3).status):
        await content.pins.time_for_date()
        await trio.sleep(3.1)

        assert pytest.approx(5.1) == await content.pins.time_for_date() / 1e9


@pytest.mark.parametrize("sleeps_at_s", [0.5, 2])
async def test_machine_that_has_slept_does_not_use_the_earlier_time(
    autojump_clock, nursery, sleeps_at_s
) -> None:
    """trio's clock stops during the sleep, so the voters' earlier readings are too early afterwards."""
    member, voters = Member(), Questions(delay_s=1)
    content = member.content()

    with patch.object(MemberTrackers, "status", voters.status):
        nursery.start_soon(content.clocks.agreed_time)
        await trio.sleep(sleeps_at_s)
        member.clock_offsets_s[OWN] = DAY_S
        await trio.sleep(1)
        assert pytest.approx(DAY_S + trio.current_time()) == content.clocks.pin_clock() / 1e9

        voters.delay_s = DAY_S
        date_s = await content.pins.time_for_date() / 1e9
        assert pytest.approx(DAY_S + trio.current_time()) == date_s


async def test_comparison_without_a_result_is_repeated_once_a_second(autojump_clock) -> None:
    member = Member(clock_offsets_s={OWN: DAY_S, OTHER: 2 * DAY_S}).answer_statuses()
    pins = member.content().pins
    assert DAY_S == await pins.time_for_date() / 1e9
    member.clock_offsets_s[OTHER] = 0

    await trio.sleep(0.5)
    assert DAY_S + 0.5 == await pins.time_for_date() / 1e9
    await trio.sleep(0.5)
    assert 1 == await pins.time_for_date() / 1e9


async def test_new_voters_are_compared_before_the_next_date(autojump_clock) -> None:
    member = Member(clock_offsets_s={OWN: DAY_S, OTHER: 1, THIRD: 1}).answer_statuses()
    member.consensus.non_voters |= {OTHER, THIRD}
    pins = member.content().pins
    assert DAY_S == await pins.time_for_date() / 1e9

    member.consensus.non_voters.clear()
    assert 1 == await pins.time_for_date() / 1e9


async def test_correction_stays_while_no_other_voter_answers(autojump_clock) -> None:
    content, voters = Member(clock_offsets_s={OWN: DAY_S}).content(), Questions()

    with patch.object(MemberTrackers, "status", voters.status):
        await content.pins.time_for_date()
        voters.delay_s = DAY_S
        with trio.move_on_after(5):
            await content.clocks.agreed_time()

        assert pytest.approx(5) == await content.pins.time_for_date() / 1e9


async def test_comparison_from_before_a_jump_does_not_undo_a_later_one(
    autojump_clock, nursery
) -> None:
    member, voters = Member(), Questions(delay_s=4)
    content = member.content()

    with patch.object(MemberTrackers, "status", voters.status):
        nursery.start_soon(content.clocks.agreed_time)
        await trio.sleep(1)
        member.clock_offsets_s[OWN], voters.delay_s = DAY_S, 0
        await content.pins.time_for_date()
        await trio.sleep(4)

    assert pytest.approx(5) == content.clocks.pin_clock() / 1e9


async def test_jump_gets_its_comparison_although_an_earlier_one_ran_out_of_time(
    autojump_clock,
) -> None:
    member, voters = Member(), Questions(delay_s=DAY_S)
    content = member.content()

    with patch.object(MemberTrackers, "status", voters.status):
        await content.pins.time_for_date()
        member.clock_offsets_s[OWN] = DAY_S
        with trio.move_on_after(1):
            await content.clocks.agreed_time()
        voters.delay_s = 0

        assert pytest.approx(3) == await content.pins.time_for_date() / 1e9
