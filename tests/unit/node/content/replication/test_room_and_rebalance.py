"""Placement by free space, and the rounds of a rebalance, with the real moves of one member."""

from collections import Counter
from contextlib import aclosing
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from keys.peer_id import PeerID
from node.content.placement.allocation import NotEnoughPeers
from node.content.replication import rebalance as rebalancing
from node.content.replication.progress import BATCH_PINS, NO_ROOM, NOT_STORED, Progress
from node.content.replication.rebalance import FAILED, LACKS_COPY, NOT_BEGUN
from node.ipfs.blocks import RepoStat
from node.rpc.peer_description import IPFSDescription
from node.tracker.interface import TrackerStatus
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from raft_over_libp2p.errors import ProposalRefused
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Member
from tests.unit.node.content.replication.rounds_rig import (
    drain,
    drain_of,
    last_of,
    member_with,
    pin_on,
    repair,
)


def pins_on(*holders: PeerID, count: int, least: int = 0) -> list[Pin]:
    return [pin_on(*holders, least=least, cid=raw_sha256_cid(b"%d" % n)) for n in range(count)]


def sized(pins: list[Pin], limits: dict[PeerID, int], lacking: tuple[PeerID, ...] = ()) -> Member:
    """Return a member whose ``pins`` have 10 bytes each."""
    member = member_with(*pins, lacking=lacking)
    member.sizes = {pin.cid: 10 for pin in pins}
    used = Counter(PeerID(peer) for pin in pins for peer in pin.allocations)
    for peer in (OWN, OTHER, THIRD):
        member.repos[peer] = RepoStat(size_bytes=10 * used[peer], max_bytes=limits.get(peer, 10**6))
    return member


def staying(member: Member) -> Counter[PeerID]:
    pins = member.consensus.pins.list()
    return Counter(PeerID(p) for pin in pins for p in pin.allocations[: pin.replication_factor_max])


async def rebalance(member: Member, **options: bool) -> Progress:
    return await last_of(member.content().rebalance.run_round(timeout_s=5, **options))


# -- placement


@pytest.mark.slow
async def test_drain_fills_the_other_members_evenly(autojump_clock) -> None:
    member = sized(pins_on(THIRD, count=400), {OWN: 2600, OTHER: 2400})
    await drain(member)
    assert {OWN: 210, OTHER: 190} == staying(member)


async def test_pins_of_unknown_size_are_shared_out_in_proportion(autojump_clock) -> None:
    member = member_with(*pins_on(THIRD, count=50))
    await drain(member)
    assert {OWN: 30, OTHER: 20} == staying(member)


@pytest.mark.slow
async def test_no_round_of_a_drain_takes_a_member_above_its_limit(autojump_clock) -> None:
    """The copies are still on their way, so the free space of the members has not changed."""
    member = sized(pins_on(THIRD, count=300), {OWN: 1005, OTHER: 500}, lacking=(OWN, OTHER))
    running = drain_of(member)
    for command, is_first in ((running, True), (running, False), (drain_of(member), True)):
        progress = await last_of(command.run_round(THIRD, retries=is_first, timeout_s=5))

        assert {OWN: 100, OTHER: 50, THIRD: 150} == staying(member)
        assert (150, 1500) == (progress.reasons[NO_ROOM].count, progress.missing_bytes)


@pytest.mark.slow
@pytest.mark.parametrize("used_bytes", [12, 100])
async def test_pins_that_share_their_blocks_are_drained_by_one_command(
    autojump_clock, used_bytes: int
) -> None:
    """The targets have room for two whole pins each, but a moved pin adds nothing to their size."""
    member = sized(pins_on(THIRD, count=30), {OWN: 25, OTHER: 25})
    member.repos[THIRD] = RepoStat(size_bytes=used_bytes, max_bytes=1000)
    command, rounds = drain_of(member), 1
    progress = await last_of(command.run_round(THIRD, retries=True, timeout_s=5))
    while progress.waiting:
        progress, rounds = await last_of(command.run_round(THIRD, timeout_s=5)), rounds + 1
    assert (True, used_bytes < 25) == (progress.is_done, rounds <= 2)


async def test_drain_without_room_ends(autojump_clock) -> None:
    member = sized(pins_on(THIRD, count=30), {OWN: 25, OTHER: 25})
    command = drain_of(member)
    progress = await last_of(command.run_round(THIRD, retries=True, timeout_s=5))
    member.repos |= dict.fromkeys((OWN, OTHER), RepoStat(size_bytes=20, max_bytes=25))
    for _ in range(2):
        progress = await last_of(command.run_round(THIRD, timeout_s=5))
    assert (0, 26, 260) == (progress.waiting, progress.stuck, progress.missing_bytes)


@pytest.mark.slow
@pytest.mark.parametrize("is_dry_run", [False, True])
async def test_repair_tells_the_room_that_is_missing(autojump_clock, is_dry_run: bool) -> None:
    member = sized(pins_on(THIRD, count=200, least=2), {OWN: 1000, OTHER: 500})
    progress = await repair(member, is_dry_run=is_dry_run)
    assert (150, 50, 500) == (progress.changed, progress.stuck, progress.missing_bytes)


async def test_list_of_new_pins_is_shared_out_by_free_space(autojump_clock) -> None:
    member = member_with()
    member.monitor.space = {OWN: 3000, OTHER: 2000, THIRD: 1000}
    metrics = member.monitor.latest("freespace")
    member.monitor.latest = lambda _name: metrics  # No newer metric arrives during the list.
    pins = member.pins()
    for pin in pins_on(count=60, least=1):
        await pins.pin(pin, timeout_s=5)
    assert {OWN: 30, OTHER: 20, THIRD: 10} == staying(member)


async def test_full_members_keep_their_pins_but_get_no_others(autojump_clock) -> None:
    [old] = pins_on(OTHER, THIRD, count=1)
    member = member_with(old)
    member.monitor.space, member.monitor.full = {OWN: 1}, {OTHER, THIRD}
    pins, options = member.pins(), old.replace(allocations=())

    renamed = await pins.pin(options.replace(name="new"), timeout_s=5)
    assert old.allocations == renamed.allocations
    moved = await pins.pin(options.replace(user_allocations=[OWN.multihash]), timeout_s=5)
    assert (2, True) == (len(moved.allocations), OWN.multihash in moved.allocations)
    with pytest.raises(NotEnoughPeers):
        await pins.pin(old.replace(cid=raw_sha256_cid(b"new")), timeout_s=5)


# -- rebalance

EQUAL = dict.fromkeys((OWN, OTHER, THIRD), 10**6)


@pytest.mark.slow
async def test_rebalance_does_what_its_dry_run_says_and_then_rests(autojump_clock) -> None:
    member = sized(pins_on(OTHER, THIRD, count=302), EQUAL)
    planned = await rebalance(member, is_dry_run=True)
    assert [] == member.consensus.committed

    done = await rebalance(member)

    assert {OWN: 182, OTHER: 211, THIRD: 211} == staying(member)
    assert all(2 == len(pin.allocations) for pin in member.consensus.pins.list())
    for progress in (planned, done):
        assert (182, 1820, True) == (progress.changed, progress.changed_bytes, progress.is_done)
        assert [(0, 1820), (3020, 2110), (3020, 2110)] == [
            (share.before_bytes, share.after_bytes) for share in progress.shares
        ]
    assert 0 == (await rebalance(member)).changed


@pytest.mark.slow
async def test_rebalance_that_lacks_room_is_not_done_while_it_moves_pins(autojump_clock) -> None:
    """The garbage of the new holder includes the blocks of the first pins that it gets."""
    member, rounds = sized(pins_on(OTHER, THIRD, count=30), dict.fromkeys(EQUAL, 400)), []
    for used_bytes in (350, 350, 400):
        member.repos[OWN] = RepoStat(size_bytes=used_bytes, max_bytes=400)
        progress = await rebalance(member)
        rounds.append((progress.changed, progress.missing_bytes, progress.is_done))

    assert [(5, 150, False), (5, 100, False), (0, 100, True)] == rounds


async def test_few_moves_are_on_their_way_and_a_later_round_continues(
    autojump_clock, monkeypatch
) -> None:
    monkeypatch.setattr(rebalancing, "MAX_MOVING_BYTES", 200)
    member = sized(pins_on(OTHER, THIRD, count=302), EQUAL, lacking=(OWN,))
    for changed in (20, 0):
        progress = await rebalance(member)
        counts = {reason: pins.count for reason, pins in progress.reasons.items()}
        assert (changed, 182) == (progress.changed, progress.waiting)
        assert {NOT_STORED: 20, NOT_BEGUN: 162} == counts
    assert all(OTHER.multihash in pin.allocations for pin in member.consensus.pins.list())

    member.lacking.clear()
    content = member.content()
    moving = [pin for pin in member.consensus.pins.list() if len(pin.allocations) > 2]
    await content.moves.finish(moving)  # Each member does that in the background.

    assert (await rebalance(member)).is_done
    assert 182 == staying(member)[OWN]


@pytest.mark.slow
async def test_interrupted_rebalance_lets_the_next_one_begin(autojump_clock) -> None:
    member = sized(pins_on(OTHER, THIRD, count=3 * BATCH_PINS), EQUAL)
    command = member.content().rebalance
    async with aclosing(command.run_round(timeout_s=5)) as steps:
        await anext(steps)
        with pytest.raises(ProposalRefused, match="another rebalance"):
            await anext(command.run_round(timeout_s=5))
    assert (await last_of(command.run_round(timeout_s=5))).is_done


async def test_round_waits_for_the_moves_that_another_round_began_first(autojump_clock) -> None:
    member = sized(pins_on(OTHER, THIRD, count=30), EQUAL, lacking=(OWN,))
    late = member.content().rebalance.run_round(timeout_s=5)
    await anext(late)  # This round plans with the pinset as it is now.
    begun = (await rebalance(member)).changed

    progress = await last_of(late)

    assert begun > 0
    assert (0, begun, False) == (progress.changed, progress.waiting, progress.is_done)


async def test_rebalance_does_not_start_while_a_holder_is_down(autojump_clock) -> None:
    member = sized(pins_on(OTHER, THIRD, count=30), EQUAL)
    member.monitor.silent.add(THIRD)
    with pytest.raises(ProposalRefused, match="is down"):
        await rebalance(member)
    assert [] == member.consensus.committed


async def test_no_copy_moves_while_the_other_holder_lacks_its_own(autojump_clock) -> None:
    member = sized(pins_on(OTHER, THIRD, count=30), EQUAL, lacking=(OTHER,))
    progress = await rebalance(member)
    assert progress.stuck == progress.reasons[LACKS_COPY].count > 0
    assert 30 == staying(member)[THIRD]


async def test_rebalance_does_not_write_a_pin_that_no_holder_stores(autojump_clock) -> None:
    """A Go member that is no holder may have the only copy. It would unpin that copy at the write."""
    member = sized(pins_on(OTHER, count=12), EQUAL, lacking=(OTHER,))
    progress = await rebalance(member)
    assert ([], {LACKS_COPY}) == (member.consensus.committed, progress.reasons.keys())


async def test_pins_of_unknown_size_stay(autojump_clock) -> None:
    member = member_with(*pins_on(OTHER, THIRD, count=30))
    progress = await rebalance(member)
    assert (0, 30, True) == (progress.changed, progress.unsized, progress.is_done)


@pytest.mark.parametrize("reason", ["takes no new pins", "shares its IPFS daemon"])
async def test_member_that_cannot_take_copies_is_named(autojump_clock, reason: str) -> None:
    member = sized(pins_on(OTHER, THIRD, count=30), EQUAL)
    if "shares" in reason:
        member.directory.ipfs = dict.fromkeys((OWN, OTHER), IPFSDescription(id="one"))
    else:
        del member.monitor.space[OWN]
    progress = await rebalance(member)
    assert (0, True) == (progress.changed, reason in progress.warning)


@pytest.mark.parametrize(("holders", "moves"), [((OTHER,), False), ((OTHER, THIRD), True)])
async def test_pin_keeps_a_holder_that_tells_its_size(autojump_clock, holders, moves: bool) -> None:
    """``OWN`` has a tracker that measures nothing, as a Go member has."""
    member = sized(pins_on(*holders, count=30), EQUAL)
    await rebalance(member)
    assert moves == (OWN in staying(member))


async def test_pin_below_its_maximum_gets_no_copy_that_would_only_be_added(autojump_clock) -> None:
    pins = [pin.replace(replication_factor_max=3) for pin in pins_on(OTHER, THIRD, count=30)]
    progress = await rebalance(member := sized(pins, EQUAL))
    assert ([], True) == (member.consensus.committed, "pin repair" in progress.warning)


async def test_failed_move_holds_up_no_other(autojump_clock, monkeypatch) -> None:
    monkeypatch.setattr(rebalancing, "MAX_MOVING_BYTES", 10)
    stuck, *others = pins_on(OTHER, THIRD, count=32)
    stuck = stuck.replace(allocations=[OTHER.multihash, OWN.multihash, THIRD.multihash])
    member = sized([stuck, *others], EQUAL)
    status = member.tracker.status

    async def with_error(cid: bytes):
        info = await status(cid)
        return (
            replace(info, status=TrackerStatus.PIN_ERROR, error="bad") if cid == stuck.cid else info
        )

    member.tracker.status = with_error
    progress = await rebalance(member)
    assert (19, 0, 1) == (progress.changed, progress.waiting, progress.reasons[FAILED].count)


async def test_disk_that_is_full_below_its_limit_gets_a_warning(autojump_clock) -> None:
    member = sized(pins_on(OTHER, THIRD, count=30), EQUAL)
    member.monitor.full = {THIRD}
    assert "lower its StorageMax" in (await rebalance(member)).warning


@pytest.mark.parametrize(("leader_is_go", "kinds_per_commit"), [(True, [1, 1]), (False, [2])])
async def test_moves_to_different_members_are_committed_apart_under_a_go_leader(
    autojump_clock, leader_is_go: bool, kinds_per_commit: list[int]
) -> None:
    member = member_with(*pins_on(THIRD, count=50))
    member.consensus.leader_is_go = leader_is_go
    log = member.consensus.log_if_unchanged = AsyncMock(wraps=member.consensus.log_if_unchanged)
    await drain(member)
    kinds = [{new.allocations for _, new in call.args[0]} for call in log.call_args_list]
    assert kinds_per_commit == list(map(len, kinds))
