"""What a member does for the cluster: expired pins, lost holders, failed pins and IPFS daemons."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from keys.identity import Identity
from keys.peer_id import PeerID
from node.content.placement.allocation import nearest_peers
from node.content.placement.replaced_pins import marked
from node.content.replication.automatic_repair import RETRY_PAUSE_FACTOR, Duties
from node.errors import IPFSUnavailable
from node.pinset.scanning import ScanningIndex
from node.rpc.peer_description import IPFSDescription
from node.tracker.interface import TrackerStatus
from node.tracker.verification import Finding
from pinstate.cid import raw_sha256_cid
from pinstate.pin import NANOSECONDS_PER_S, Pin, PinType
from pinstate.state import PinState
from raft_over_libp2p.errors import NoLeader, OutcomeUnknown
from tests.node.cluster_fakes import OTHER, OWN, THIRD, Member, MetricStore
from tests.node.watched_pins import WatchedPins
from tests.node.world import PEERS, three_peers

SYNC_S, RECOVER_S, DAY_S = 300.0, 720.0, 86400
FOURTH, FIFTH = (Identity(bytes([number]) * 32).peer_id for number in (1, 2))
IDS = [peer.multihash for peer in (OWN, OTHER, THIRD)]
OWN_ID, OTHER_ID, THIRD_ID = IDS
EXPIRY = 100 * NANOSECONDS_PER_S
"""Within the first interval of each test."""
CIDS = [raw_sha256_cid(bytes([number])) for number in range(60)]


def _nearest_to(*order: bytes) -> list[bytes]:
    """Return the CIDs whose nearest members are ``order``."""
    return [cid for cid in CIDS if nearest_peers(cid, IDS)[: len(order)] == list(order)]


def _held_by(holder: bytes, cid: bytes, **options: object) -> Pin:
    pin = Pin.of(cid, replication_factor_min=1, replication_factor_max=1, allocations=(holder,))
    return pin.replace(**options)


def _duties_of(member: Member, *, disable_repinning: bool = False) -> Duties:
    config = SimpleNamespace(
        state_sync_interval_s=SYNC_S,
        pin_recover_interval_s=RECOVER_S,
        disable_repinning=disable_repinning,
    )
    return Duties(
        member.consensus,
        member.answer_statuses().pins(),
        member.directory,
        member.monitor,
        member.tracker,
        member.ipfs,
        config,
    )


@asynccontextmanager
async def _duties(
    member: Member, *pins: Pin, disable_repinning: bool = False
) -> AsyncIterator[Duties]:
    """Do the duties of ``member`` during the block."""
    member.consensus.pins = PinState(pins)
    duties = _duties_of(member, disable_repinning=disable_repinning)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(duties.run)
        await trio.testing.wait_all_tasks_blocked()
        yield duties
        nursery.cancel_scope.cancel()


def _holders(member: Member) -> dict[bytes, tuple[bytes, ...] | None]:
    return {pin.cid: pin.allocations for pin in member.consensus.committed}


# -- expired pins


async def test_responsible_member_removes_expired_pins(autojump_clock) -> None:
    member = Member()
    ours, theirs = _nearest_to(OWN_ID), _nearest_to(OTHER_ID)
    pins = [Pin.of(cid, expire_at=EXPIRY) for cid in ours + theirs]

    async with _duties(member, *pins, Pin.of(b"\x01\x55\x00\x00"), disable_repinning=True):
        await trio.sleep(SYNC_S + 10)

    assert set(ours) == set(member.consensus.unpinned)


async def test_nearest_live_member_removes_expired_pins_of_a_dead_one(autojump_clock) -> None:
    member = Member()
    [cid, *_] = _nearest_to(OTHER_ID, OWN_ID)
    member.monitor.silent = {OTHER}

    async with _duties(member, Pin.of(cid, expire_at=EXPIRY)):
        await trio.sleep(SYNC_S + 10)

    assert [cid] == member.consensus.unpinned


async def test_next_member_removes_pins_that_the_responsible_one_leaves(autojump_clock) -> None:
    member = Member()
    [second, *_], [third, *_] = _nearest_to(OTHER_ID, OWN_ID), _nearest_to(THIRD_ID, OTHER_ID)

    async with _duties(member, *(Pin.of(cid, expire_at=EXPIRY) for cid in (second, third))):
        await trio.sleep(2.5 * SYNC_S)
        assert not member.consensus.unpinned
        await trio.sleep(SYNC_S)
        assert [second] == member.consensus.unpinned
        await trio.sleep(2 * SYNC_S)
        assert [second, third] == member.consensus.unpinned


async def test_pin_stays_if_this_peer_has_not_applied_its_new_expiry_yet(autojump_clock) -> None:
    member = Member()
    [cid, *_] = _nearest_to(OWN_ID)

    async with _duties(member, Pin.of(cid, expire_at=EXPIRY)):
        member.consensus.unseen = PinState([Pin.of(cid, expire_at=100 * EXPIRY)])
        await trio.sleep(SYNC_S + 10)

    assert not member.consensus.unpinned


# -- lost holders


async def test_pins_of_a_silent_member_are_moved_soon(autojump_clock) -> None:
    member = Member()
    ours, theirs = _nearest_to(OWN_ID), _nearest_to(THIRD_ID)

    async with _duties(member, *(_held_by(OTHER_ID, cid) for cid in ours + theirs)):
        member.monitor.silent = {OTHER}
        await trio.sleep(20)

    assert dict.fromkeys(ours, (OWN_ID,)) == _holders(member)


async def test_pins_of_a_silent_member_stay_if_repinning_is_disabled(autojump_clock) -> None:
    member = Member()

    async with _duties(member, *(_held_by(OTHER_ID, c) for c in CIDS), disable_repinning=True) as d:
        member.monitor.silent = {OTHER}
        await trio.sleep(5 * SYNC_S)
        await d.vacate(OTHER)

    assert not member.consensus.committed


async def test_full_holder_counts_when_a_silent_one_is_replaced(autojump_clock) -> None:
    member = Member()
    [cid, *_] = _nearest_to(OWN_ID)
    factors = {"replication_factor_min": 2, "replication_factor_max": 2}
    del member.monitor.space[THIRD]

    async with _duties(member, Pin.of(cid, allocations=(THIRD_ID, OTHER_ID), **factors)):
        member.monitor.silent = {OTHER}
        await trio.sleep(20)

    assert {cid: (THIRD_ID, OWN_ID)} == _holders(member)


async def test_pins_of_two_silent_members_are_moved(autojump_clock) -> None:
    member = Member()
    member.consensus.members = [OWN, OTHER, THIRD, FOURTH, FIFTH]
    member.monitor.silent = {OTHER, THIRD}
    cids = [
        c
        for c in CIDS
        if nearest_peers(c, [OWN_ID, FOURTH.multihash, FIFTH.multihash])[0] == OWN_ID
    ]
    pins = [_held_by((OTHER_ID, THIRD_ID)[n % 2], cid) for n, cid in enumerate(cids)]

    async with _duties(member, *pins):
        await trio.sleep(SYNC_S + 20)

    assert dict.fromkeys(cids, (OWN_ID,)) == _holders(member)


async def test_pins_are_moved_although_most_members_are_silent_non_voters(autojump_clock) -> None:
    member = Member()
    member.consensus.non_voters = member.monitor.silent = {OTHER, THIRD}

    async with _duties(member, _held_by(OTHER_ID, CIDS[0])):
        await trio.sleep(SYNC_S + 20)

    assert {CIDS[0]: (OWN_ID,)} == _holders(member)


async def test_voter_without_metrics_does_not_keep_pins_on_a_dead_member(autojump_clock) -> None:
    member = Member()
    member.monitor.silent = {OTHER, THIRD}
    member.directory.ipfs[THIRD] = IPFSDescription(error="this peer has no IPFS daemon")

    async with _duties(member, _held_by(OTHER_ID, CIDS[0])):
        await trio.sleep(SYNC_S + 20)

    assert {CIDS[0]: (OWN_ID,)} == _holders(member)


async def test_member_that_hears_nobody_moves_no_pins(autojump_clock) -> None:
    member = Member()

    async with _duties(member, *(_held_by(OTHER_ID, cid) for cid in CIDS)):
        member.monitor.silent = {OTHER, THIRD}
        await trio.sleep(5 * SYNC_S)

    assert not member.consensus.committed


async def test_pins_are_moved_when_there_is_a_leader_again(autojump_clock) -> None:
    member = Member()
    [cid, *_] = _nearest_to(OWN_ID)

    async with _duties(member, _held_by(OTHER_ID, cid)):
        member.monitor.silent = {OTHER}
        member.consensus.error = NoLeader("no leader")
        await trio.sleep(100)
        assert not member.consensus.committed
        member.consensus.error = None
        await trio.sleep(40)

    assert {cid: (OWN_ID,)} == _holders(member)


async def test_pins_are_moved_again_after_an_unknown_outcome(autojump_clock, monkeypatch) -> None:
    member = Member()
    [cid, *_] = _nearest_to(OWN_ID)
    log, errors = member.consensus.log_if_unchanged, [OutcomeUnknown("leadership was lost")]

    async def fail_once(changes, *, timeout_s: float) -> list[bool]:
        if errors:
            raise errors.pop()
        return await log(changes, timeout_s=timeout_s)

    monkeypatch.setattr(member.consensus, "log_if_unchanged", fail_once)
    async with _duties(member, _held_by(OTHER_ID, cid)):
        member.monitor.silent = {OTHER}
        await trio.sleep(60)

    assert {cid: (OWN_ID,)} == _holders(member)


async def test_pins_stay_when_their_holder_returns_meanwhile(autojump_clock, monkeypatch) -> None:
    monkeypatch.setattr("node.limits.DUTIES_BATCH_PINS", 4)
    member = Member()
    member.consensus.commit_s = 1.0
    ours = _nearest_to(OWN_ID)

    async with _duties(member, *(_held_by(OTHER_ID, cid) for cid in ours)):
        member.monitor.silent = {OTHER}
        await trio.sleep(5.5)
        member.monitor.silent = set()
        await trio.sleep(5 * SYNC_S)

    assert 4 == len(_holders(member)) < len(ours)


async def test_pins_of_a_removed_member_are_moved(autojump_clock) -> None:
    member = Member()
    member.consensus.members = [OWN, OTHER, THIRD, FOURTH]
    ours = _nearest_to(OWN_ID)

    async with _duties(member, *(_held_by(FOURTH.multihash, cid) for cid in ours)):
        member.consensus.members = [OWN, OTHER, THIRD]
        await trio.sleep(20)

    assert dict.fromkeys(ours, (OWN_ID,)) == _holders(member)


async def test_all_pins_of_a_member_are_moved_before_its_removal(autojump_clock) -> None:
    member = Member()
    pins = [_held_by((OWN_ID, OTHER_ID)[n % 2], cid) for n, cid in enumerate(CIDS)]

    async with _duties(member, *pins) as duties:
        await duties.vacate(OTHER)
        assert dict.fromkeys(CIDS[1::2], (OWN_ID, OTHER_ID)) == _holders(member)
        await trio.sleep(10)

    assert dict.fromkeys(CIDS[1::2], (OWN_ID,)) == _holders(member)


@pytest.mark.parametrize(("commit_s", "pause_s"), [(0.02, 0.02), (0.25, 0.1)])
async def test_moving_many_pins_leaves_pauses_for_other_writes(
    autojump_clock, commit_s: float, pause_s: float
) -> None:
    member = Member()
    member.consensus.commit_s = commit_s
    cids = [raw_sha256_cid(number.to_bytes(2, "big")) for number in range(640)]

    async with _duties(member, *(_held_by(OTHER_ID, cid) for cid in cids)) as duties:
        start = trio.current_time()
        await duties.vacate(OTHER)

    assert 640 == len(_holders(member))
    assert 5 * (commit_s + pause_s) == pytest.approx(trio.current_time() - start)


async def test_pins_expire_while_those_of_a_lost_member_are_moved(
    autojump_clock, monkeypatch
) -> None:
    monkeypatch.setattr("node.limits.DUTIES_BATCH_PINS", 1)
    member = Member()
    member.consensus.commit_s, member.monitor.silent = 60, {OTHER}
    expiring, *ours = _nearest_to(OWN_ID)

    async with _duties(
        member, Pin.of(expiring, expire_at=EXPIRY), *(_held_by(OTHER_ID, c) for c in ours)
    ):
        await trio.sleep(SYNC_S + 100)

    assert [expiring] == member.consensus.unpinned
    assert 0 < len(_holders(member)) < len(ours)


async def test_healthy_pinset_is_read_only_once(autojump_clock, monkeypatch) -> None:
    member = Member()
    pins = [_held_by(OTHER_ID, cid, expire_at=DAY_S * NANOSECONDS_PER_S) for cid in CIDS]
    indexed = PinState(pins)
    monkeypatch.setattr(type(member.consensus), "index", ScanningIndex(lambda: indexed))

    async with _duties(member, *pins):
        member.consensus.pins = watched = WatchedPins(pins)
        await trio.sleep(3 * SYNC_S)

    assert len(pins) == watched.read


# -- wrong clocks, and later writes


@pytest.mark.parametrize("wrong", [OWN, OTHER])
async def test_clock_that_is_ahead_expires_no_pin_early(autojump_clock, wrong) -> None:
    member = Member(clock_offsets_s={wrong: 2 * DAY_S})
    expired, alive, *_ = _nearest_to(OWN_ID)
    pins = Pin.of(expired, expire_at=EXPIRY), Pin.of(alive, expire_at=DAY_S * NANOSECONDS_PER_S)

    async with _duties(member, *pins):
        await trio.sleep(SYNC_S + 10)

    assert [expired] == member.consensus.unpinned


async def test_peer_that_lags_does_not_take_its_own_clock_for_the_majority(autojump_clock) -> None:
    member = Member(clock_offsets_s={OWN: 2 * DAY_S})
    member.consensus.early_voters = [OWN]

    async with _duties(member, *(Pin.of(c, expire_at=DAY_S * NANOSECONDS_PER_S) for c in CIDS)):
        await trio.sleep(SYNC_S + 10)

    assert not member.consensus.unpinned


async def test_nothing_expires_without_a_majority_for_the_time(autojump_clock) -> None:
    member = Member(clock_offsets_s={OTHER: DAY_S})
    member.monitor.silent = {THIRD}

    async with _duties(member, *(Pin.of(cid, expire_at=EXPIRY) for cid in CIDS)):
        await trio.sleep(SYNC_S + 10)

    assert not member.consensus.unpinned


@pytest.mark.parametrize("expire_at", [1 * NANOSECONDS_PER_S, None], ids=["expiry", "move"])
async def test_duty_does_not_undo_a_write_that_overtakes_it(autojump_clock, expire_at) -> None:
    member = Member()
    member.consensus.commit_s, member.monitor.silent = 10, {OTHER}
    [cid, *_] = _nearest_to(OWN_ID)
    later = PinState([_held_by(THIRD_ID, cid, name="later")])

    async with _duties(member, _held_by(OTHER_ID, cid, expire_at=expire_at)):
        await trio.sleep(8)
        member.consensus.pins = later
        await trio.sleep(60)

    assert later == member.consensus.pins


@pytest.mark.parametrize(("written_s", "is_removed"), [(5, True), (50, False)])
async def test_shards_expire_with_their_root_unless_they_are_added_again(
    autojump_clock, monkeypatch, written_s, is_removed
) -> None:
    member, cids = Member(), _nearest_to(OWN_ID)[:3]
    first = Pin(cid=cids[0], type=PinType.SHARD, expire_at=EXPIRY)
    second = Pin(cid=cids[1], type=PinType.SHARD, timestamp=written_s * NANOSECONDS_PER_S)
    root = Pin(cid=cids[2], type=PinType.META, expire_at=EXPIRY, timestamp=5 * NANOSECONDS_PER_S)

    async def parts_of(*_):
        return [first, second]

    monkeypatch.setattr("node.content.replication.automatic_repair.parts_of", parts_of)
    async with _duties(member, first, second, root):
        await trio.sleep(SYNC_S + 10)

    assert (cids if is_removed else []) == member.consensus.unpinned


# -- unfinished moves and replacements


async def test_move_from_before_the_start_ends_when_the_new_holder_has_the_content(
    autojump_clock,
) -> None:
    member = Member(lacking={(OTHER, CIDS[0])})
    moving = _held_by(OTHER_ID, CIDS[0], allocations=(OTHER_ID, THIRD_ID))

    async with _duties(member, moving, disable_repinning=True):
        await trio.sleep(100)
        assert not member.consensus.committed
        member.lacking.clear()
        await trio.sleep(31)

    assert {CIDS[0]: (OTHER_ID,)} == _holders(member)


async def test_stuck_moves_do_not_hold_up_those_that_are_not_watched(
    autojump_clock, monkeypatch
) -> None:
    monkeypatch.setattr("node.content.replication.unfinished_moves.MAX_WATCHED_HANDOVERS", 2)
    cids = sorted(CIDS)
    member = Member(lacking={(OTHER, cid) for cid in cids[:3]})
    moving = [_held_by(OTHER_ID, cid, allocations=(OTHER_ID, THIRD_ID)) for cid in cids]

    async with _duties(member, *moving, disable_repinning=True):
        await trio.sleep(10)
        assert set(cids[3:]) == _holders(member).keys()
        member.lacking.remove((OTHER, cids[2]))
        await trio.sleep(SYNC_S + 10)

    assert set(cids[2:]) == _holders(member).keys()


async def test_replaced_pins_stay_until_the_last_successor_is_stored(autojump_clock) -> None:
    first, second, third = CIDS[:3]
    member = Member(lacking={(OTHER, second), (OTHER, third)})

    async with _duties(member, _held_by(OTHER_ID, first)):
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

    async with _duties(member, _held_by(OTHER_ID, old)):
        await member.pins().replace(old, Pin.of(new), timeout_s=5)
        await member.pins().unpin(new, timeout_s=5)
        await trio.sleep(100)

    assert [(old, None)] == [(pin.cid, pin.metadata) for pin in member.consensus.pins.list()]


async def test_removed_successor_that_is_pinned_again_replaces_nothing(autojump_clock) -> None:
    old, new = CIDS[:2]
    member = Member(lacking={(OTHER, new)})

    async with _duties(member, _held_by(OTHER_ID, old)):
        await member.pins().replace(old, Pin.of(new), timeout_s=5)
        await trio.sleep(100)
        await member.pins().unpin(new, timeout_s=5)
        await trio.sleep(3)
        member.lacking.clear()
        await member.consensus.log_pin(_held_by(OTHER_ID, new))
        await trio.sleep(100)

    assert [new] == member.consensus.unpinned


@pytest.mark.parametrize("finding", [Finding.DAMAGED, Finding.NOT_CHECKED])
async def test_nothing_is_handed_over_to_a_copy_that_is_not_whole(autojump_clock, finding) -> None:
    moved, old, new = CIDS[:3]
    member = Member(findings={(OTHER, moved): finding, (OTHER, new): finding})
    moving = _held_by(OTHER_ID, moved, allocations=(OTHER_ID, THIRD_ID))

    async with _duties(member, moving, marked(Pin.of(old), new), _held_by(OTHER_ID, new)):
        await trio.sleep(100)
        assert ([], []) == (member.consensus.committed, member.consensus.unpinned)
        member.findings.clear()
        await trio.sleep(31)

    assert ({moved: (OTHER_ID,)}, [old]) == (_holders(member), member.consensus.unpinned)


@pytest.mark.parametrize("watched", [0, 10])
async def test_long_verification_runs_once_and_delays_no_other_move(
    autojump_clock, monkeypatch, watched: int
) -> None:
    monkeypatch.setattr("node.content.replication.unfinished_moves.MAX_WATCHED_HANDOVERS", watched)
    large, small = CIDS[:2]
    member = Member(verify_s={large: 100})
    moving = [_held_by(OTHER_ID, cid, allocations=(OTHER_ID, THIRD_ID)) for cid in (large, small)]

    async with _duties(member, *moving):
        await trio.sleep(20)
        assert [small] == list(_holders(member))
        await trio.sleep(SYNC_S)

    assert [small, large] == list(_holders(member))
    assert 2 == len(member.verifications)


async def test_verification_from_before_a_move_does_not_count(autojump_clock) -> None:
    member, moving = Member(), _held_by(OTHER_ID, CIDS[0], allocations=(OTHER_ID, THIRD_ID))

    async with _duties(member, moving):
        await trio.sleep(10)
        await member.consensus.log_pin(moving)
        await trio.sleep(10)

    assert [OTHER, OTHER] == [peer for peer, _, _ in member.verifications]


async def test_replaced_pin_that_a_user_adds_again_stays(autojump_clock) -> None:
    old, new = CIDS[:2]
    member = Member(lacking={(OTHER, new)})

    async with _duties(member, _held_by(OTHER_ID, old)):
        await member.pins().replace(old, Pin.of(new), timeout_s=5)
        await member.pins().pin(member.consensus.pins.get(old), timeout_s=5)
        member.lacking.clear()
        await trio.sleep(100)

    assert not member.consensus.unpinned


async def test_marks_that_are_mutual_or_inherited_remove_nothing(autojump_clock) -> None:
    member = Member()
    one, two = marked(Pin.of(CIDS[0]), CIDS[1]), marked(Pin.of(CIDS[1]), CIDS[0])
    inherited = marked(Pin.of(CIDS[2]), CIDS[3]).replace(cid=CIDS[4])

    async with _duties(member, one, two, inherited):
        await trio.sleep(100)

    assert not member.consensus.unpinned


# -- failed pins, and IPFS daemons


async def test_failed_pins_are_retried_regularly_also_after_an_error(autojump_clock) -> None:
    member = Member()
    member.tracker.report(TrackerStatus.PIN_ERROR, CIDS[0])

    async with _duties(member):
        member.tracker.error = IPFSUnavailable("connection refused")
        await trio.sleep(RECOVER_S + 1)
        member.tracker.error = None
        await trio.sleep(2 * RECOVER_S)

    assert 3 == member.tracker.rounds


@pytest.mark.slow
async def test_slow_retry_in_a_large_pinset_is_repeated_rarely(autojump_clock, monkeypatch) -> None:
    monkeypatch.setattr("node.content.replication.automatic_repair._LISTED_PIN_S", 30)
    member = Member()
    recover_all = member.tracker.recover_all

    async def slowly():
        await trio.sleep(30)
        async for info in recover_all():
            yield info

    member.tracker.recover_all = slowly
    async with _duties(member, Pin.of(CIDS[0])):
        await trio.sleep(RECOVER_S + 30 * RETRY_PAUSE_FACTOR)
        assert 1 == member.tracker.rounds
        await trio.sleep(61)

    assert 2 == member.tracker.rounds


def _ipfs(peer: PeerID) -> IPFSDescription:
    return IPFSDescription(id=str(peer), addresses=(f"/ip4/10.0.0.1/tcp/4001/p2p/{peer}",))


async def test_ipfs_daemons_of_members_are_connected_and_reconnected(autojump_clock) -> None:
    member = Member()
    daemons = {
        peer: _ipfs(Identity(bytes([n]) * 32).peer_id)
        for n, peer in enumerate((OWN, OTHER, THIRD, FOURTH))
    }
    member.directory.ipfs = daemons
    member.ipfs.unreachable = {daemons[OTHER].addresses}
    both = {daemons[OTHER].addresses, daemons[THIRD].addresses}

    async with _duties(member):
        await trio.sleep(2)
        assert both == set(member.ipfs.dialled)
        member.ipfs.connected = [PeerID.parse(daemons[THIRD].id)]
        await trio.sleep(2)

    assert [daemons[OTHER].addresses] == member.ipfs.dialled[2:]


async def test_ipfs_daemon_with_a_new_address_is_connected_at_once(autojump_clock) -> None:
    member = Member()
    member.directory.ipfs = {OTHER: _ipfs(FOURTH)}
    moved = IPFSDescription(id=str(FOURTH), addresses=(f"/ip4/10.0.0.2/tcp/4001/p2p/{FOURTH}",))

    async with _duties(member):
        await trio.sleep(130)
        member.directory.ipfs = {OTHER: moved}
        await trio.sleep(1.5)

    assert moved.addresses == member.ipfs.dialled[-1]
    assert len(member.ipfs.dialled) < 10


async def test_ipfs_daemons_are_connected_when_the_own_one_is_back(autojump_clock) -> None:
    member = Member()
    member.directory.ipfs = {OTHER: _ipfs(FOURTH)}
    member.ipfs.error = IPFSUnavailable("connection refused")

    async with _duties(member):
        await trio.sleep(60)
        member.ipfs.error = None
        await trio.sleep(60)

    assert [_ipfs(FOURTH).addresses] == member.ipfs.dialled


# -- with real consensus components


@pytest.mark.slow
async def test_live_members_share_the_pins_of_a_dead_one(autojump_clock) -> None:
    async with three_peers() as three, trio.open_nursery() as nursery:
        dead, *live = sorted(three.peers.values(), key=lambda peer: peer.raft.is_leader)
        monitor = MetricStore(dict.fromkeys(PEERS, 1))
        for cid in CIDS:
            await three.leader.log_pin(_held_by(dead.peer_id.multihash, cid))
        for consensus in live:
            member = Member(consensus=consensus, monitor=monitor)
            nursery.start_soon(_duties_of(member).run)
        await trio.sleep(1)

        three.cut_off(dead.peer_id)
        monitor.silent = {dead.peer_id}
        await trio.sleep(20)

        holders = Counter(pin.allocations[0] for pin in live[0].state().list())
        assert {peer.peer_id.multihash for peer in live} == set(holders)
        assert live[0].state() == live[1].state()
        nursery.cancel_scope.cancel()
