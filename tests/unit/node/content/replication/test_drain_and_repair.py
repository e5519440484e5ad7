"""Drains and repairs, with the real allocation and moves of one member."""

import json
from contextlib import aclosing
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from keys.peer_id import PeerID
from node import limits
from node.content.members.member_trackers import VERIFY_WAIT_S
from node.content.placement.allocation import NotEnoughPeers
from node.content.placement.planner import Plan
from node.content.replication.drain import BLOCKED, COMMIT_S, NOT_HELD
from node.content.replication.manual_repair import MEMBER_DOWN
from node.content.replication.progress import (
    ALLOCATOR_FAILED,
    BATCH_PINS,
    MAX_EXAMPLES,
    NO_COPY,
    NOT_STORED,
    NOT_VERIFIED,
    SHARED,
    TOO_FEW,
)
from node.http.rest.app import build_app
from node.rpc.pin_status import encode_pin_info
from node.tracker.interface import PinInfo, TrackerStatus
from node.tracker.verification import DAMAGED, UNHEALABLE, Finding
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin, PinType
from pinstate.state import PinState
from raft_over_libp2p.errors import NotAMember, ProposalRefused
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Member
from tests.support.node.fakes import api_config, client_of, fake_backend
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


def holders(member: Member) -> list[PeerID]:
    return [PeerID(peer) for peer in member.consensus.pins.get(CID).allocations]


@pytest.mark.parametrize("is_go", [False, True])
async def test_drained_member_stays_allocated_until_the_new_holder_confirms(
    autojump_clock: object, is_go: bool
) -> None:
    member = member_with(pin_on(THIRD), lacking=(OWN,))
    for _ in range(2):
        progress = await drain(member, is_go=is_go)
        assert (False, [OWN, THIRD]) == (progress.is_done, holders(member))
    assert "pinning" in str(progress.reasons[NO_COPY].examples)

    member.lacking.clear()
    progress = await drain(member, is_go=is_go)

    assert (True, [OWN], 2) == (progress.is_done, holders(member), len(member.consensus.committed))
    assert is_go == ("still takes new pins" in progress.warning)


@pytest.mark.parametrize(
    ("pin", "lacking", "reason"),
    [
        (pin_on(), (OWN, OTHER), NO_COPY),
        (pin_on(), (OTHER,), NOT_STORED),
        (pin_on(OWN), (OWN,), NOT_HELD),
        (pin_on(OWN, OTHER), (OWN,), NOT_HELD),
    ],
)
async def test_drain_waits_for_pins_that_do_not_name_the_member(
    autojump_clock: object, pin: Pin, lacking: tuple[PeerID, ...], reason: str
) -> None:
    member = member_with(pin, lacking=lacking)
    assert [reason] == list((await drain(member)).reasons)

    member.lacking.clear()

    assert (await drain(member)).is_done


DRAINED_PINS = [
    pin_on(OWN, THIRD, least=1),
    pin_on(OWN, THIRD, least=1, most=2),
    pin_on(OWN),
    pin_on(),
]


@pytest.mark.parametrize("finding", [Finding.DAMAGED, Finding.NOT_CHECKED])
@pytest.mark.parametrize("pin", DRAINED_PINS)
async def test_drain_succeeds_only_when_the_other_holders_have_verified(
    autojump_clock: object, pin: Pin, finding: Finding
) -> None:
    member = member_with(pin)
    member.findings[OWN, CID] = finding
    await drain(member)
    assert [NOT_VERIFIED] == list((await drain(member)).reasons)

    member.findings.clear()

    assert (await drain(member)).is_done


@pytest.mark.parametrize("retries", [False, True])
@pytest.mark.parametrize("pin", DRAINED_PINS)
async def test_rounds_of_a_drain_share_one_long_verification(
    autojump_clock: object, pin: Pin, retries: bool
) -> None:
    member = member_with(pin, pin_on(OWN, cid=raw_sha256_cid(b"small")))
    member.verify_s[CID] = 100
    drains = drain_of(member)

    unfinished = []
    for _ in range(4):
        progress = await last_of(drains.run_round(THIRD, retries=retries, timeout_s=5))
        unfinished.append(progress.unfinished)
        await trio.sleep(120 if NOT_VERIFIED in progress.reasons else 0)
        if progress.is_done:
            break

    read = [(peer, cid) for peer, cid, _ in member.verifications]
    assert (1, 0, len(read)) == (unfinished[0], unfinished[-1], len(set(read)))


async def test_drain_ends_although_the_holders_remember_few_verifications(
    autojump_clock: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.content.replication.progress.BATCH_PINS", 1)
    monkeypatch.setattr("node.content.replication.drain.BATCH_PINS", 1)
    pins = [pin_on(OWN, cid=raw_sha256_cid(b"%d" % number)) for number in range(3)]
    member = member_with(*pins, pin_on(THIRD), lacking=(OTHER,))
    member.verify_s = {pin.cid: 5 for pin in pins}
    member.lacking.add((OWN, CID))
    drains, read = drain_of(member), []

    for _ in range(2):
        async for progress in drains.run_round(THIRD, timeout_s=5):  # noqa: B007 - the last one is judged
            read += member.verifications[:-1]
            del member.verifications[:-1]
        member.lacking.clear()

    assert (True, 4) == (progress.is_done, len(read + member.verifications))


async def test_repeated_command_continues_an_interrupted_round(autojump_clock: object) -> None:
    member = member_with(pin_on(OWN))
    drains = drain_of(member)
    async with aclosing(drains.run_round(THIRD, retries=True, timeout_s=5)) as steps:
        await anext(steps)
    await trio.sleep(60)

    progress = await last_of(drains.run_round(THIRD, retries=True, timeout_s=5))

    assert (True, 1) == (progress.is_done, len(member.verifications))


async def test_new_drain_does_not_rely_on_the_verifications_of_an_earlier_one(
    autojump_clock: object,
) -> None:
    member = member_with(pin_on(OWN))
    drains = drain_of(member)

    for _ in range(2):
        assert (await last_of(drains.run_round(THIRD, timeout_s=5))).is_done
        await trio.sleep(1)

    assert 2 == len(member.verifications)


async def test_drain_does_not_rely_on_another_drained_member(autojump_clock: object) -> None:
    member = member_with(pin_on(), lacking=(OWN,))
    del member.monitor.space[OTHER]

    assert not (await drain(member)).is_done


async def test_drain_gives_holders_to_restored_pins(autojump_clock: object) -> None:
    member = member_with(pin_on(OTHER))
    member.consensus.members.remove(OTHER)
    del member.monitor.space[OTHER]

    assert [False, True] == [(await drain(member)).is_done for _ in range(2)]
    assert [OWN] == holders(member)


async def test_drain_notices_a_pin_that_is_added_during_its_round(autojump_clock: object) -> None:
    member = member_with(pin_on(OWN, cid=raw_sha256_cid(b"earlier")))
    steps = drain_of(member, is_go=True).run_round(THIRD, timeout_s=5)
    await anext(steps)
    await member.consensus.log_pin(pin_on(THIRD))

    assert not (await last_of(steps)).is_done


async def test_drain_does_not_end_while_the_member_is_still_given_pins(
    autojump_clock: object,
) -> None:
    with pytest.raises(ProposalRefused, match="gets new pins until"):
        await drain(member_with(), is_late=True)


async def test_drain_among_python_members_waits_only_for_their_last_commits(
    autojump_clock: object,
) -> None:
    member = member_with(pin_on(THIRD), pin_on(OWN, cid=raw_sha256_cid(b"other")))
    drains = drain_of(member)
    await last_of(drains.run_round(THIRD, timeout_s=5))
    assert (0, [OWN, THIRD]) == (trio.current_time(), holders(member))

    assert (await last_of(drains.run_round(THIRD, timeout_s=5))).is_done
    assert COMMIT_S == trio.current_time()


@pytest.mark.parametrize("cordon", [{"counts_until": {OTHER: 30}}, {"mute": (OTHER,)}])
async def test_drain_notices_the_pin_of_a_member_that_missed_the_withdrawal(
    autojump_clock: object, nursery: trio.Nursery, cordon: dict[str, object]
) -> None:
    member = member_with()
    member.consensus.commit_s = 30 + COMMIT_S / 2
    nursery.start_soon(member.consensus.log_pin, pin_on(THIRD))

    assert not (await drain(member, **cordon)).is_done


async def test_drain_notices_the_pin_of_a_member_that_stopped_just_before_it_was_asked(
    autojump_clock: object, nursery: trio.Nursery
) -> None:
    member = member_with(pin_on(OWN, cid=raw_sha256_cid(b"other")))
    member.verify_s[raw_sha256_cid(b"other")] = 3.9  # The first pass lasts until then.
    member.consensus.commit_s = 3.8 + COMMIT_S * 0.9
    nursery.start_soon(member.consensus.log_pin, pin_on(THIRD))

    assert not (await drain(member, counts_until={OTHER: 3.8})).is_done


async def test_drain_warns_instead_of_waiting_for_very_long_metrics(autojump_clock: object) -> None:
    progress = await drain(member_with(), mute=(OTHER,), lifetime_s=3600)

    assert (True, True) == (progress.is_done, "did not confirm" in progress.warning)


@pytest.mark.slow
async def test_long_verification_in_a_drain_delays_no_later_batch(autojump_clock: object) -> None:
    cids = [raw_sha256_cid(b"%d" % number) for number in range(2 * BATCH_PINS)]
    member = member_with(*(pin_on(OWN, cid=cid) for cid in cids))
    member.verify_s[next(member.consensus.pins.unordered()).cid] = 20

    assert (await drain(member)).is_done
    assert VERIFY_WAIT_S == max(at for _, _, at in member.verifications)


async def test_move_that_another_member_finishes_first_needs_no_further_round(
    autojump_clock: object, nursery: trio.Nursery
) -> None:
    member = member_with(pin_on(OWN, THIRD, least=1))
    member.verify_s[CID] = VERIFY_WAIT_S / 2
    member.consensus.commit_s = VERIFY_WAIT_S / 4
    nursery.start_soon(member.consensus.log_pin, pin_on(OWN))

    assert (await drain(member)).is_done


async def test_dead_member_is_drained_if_others_have_its_content(autojump_clock: object) -> None:
    member = member_with(pin_on(THIRD, OTHER))
    member.monitor.silent.add(THIRD)
    await drain(member)

    progress = await drain(member)

    assert (True, [OTHER, OWN]) == (progress.is_done, holders(member))
    assert "connection refused" in progress.warning
    with pytest.raises(ProposalRefused, match="not cancelled"):
        await drain_of(member).cancel(THIRD)


@pytest.mark.parametrize(("least", "reason"), [(2, TOO_FEW), (1, BLOCKED)])
async def test_drain_is_stuck_without_enough_working_members(
    autojump_clock: object, least: int, reason: str
) -> None:
    member = member_with(pin_on(OWN, OTHER, THIRD, least=least, most=3))
    member.monitor.silent.add(OTHER)

    progress = await drain(member)

    assert ([reason], 1, 0) == (list(progress.reasons), progress.stuck, progress.waiting)
    assert THIRD in holders(member)


async def test_drain_of_a_stranger_is_refused(autojump_clock: object) -> None:
    member = member_with()
    member.consensus.members.remove(THIRD)

    with pytest.raises(NotAMember):
        await drain(member)


@pytest.mark.parametrize(
    ("pin", "count"),
    [(pin_on(THIRD), 1), (pin_on(OWN, THIRD), 1), (pin_on(OTHER, THIRD), 0), (pin_on(), 0)],
)
async def test_count_before_a_removal_goes_by_stored_copies(
    autojump_clock: object, pin: Pin, count: int
) -> None:
    member = member_with(pin, lacking=(OWN,))

    progress = await last_of(drain_of(member).count(THIRD, timeout_s=5))

    assert (count, []) == (progress.without_copy, member.consensus.committed)


async def test_repair_fills_a_pin_and_is_done_only_when_the_content_is_stored(
    autojump_clock: object,
) -> None:
    member = member_with(pin_on(THIRD, most=2), lacking=(OWN,))
    assert (1, [THIRD]) == ((await repair(member, is_dry_run=True)).changed, holders(member))

    assert [False, False] == [(await repair(member)).is_done for _ in range(2)]
    member.lacking.clear()

    assert (True, [THIRD, OWN]) == ((await repair(member)).is_done, holders(member))


async def test_repair_adds_what_it_can_if_members_are_too_few(autojump_clock: object) -> None:
    member = member_with(pin_on(OTHER, THIRD))
    member.consensus.members, member.monitor.space = [OWN], {OWN: 1}

    progress = await repair(member)

    assert (1, 1, 1) == (progress.stuck, progress.waiting, progress.without_copy)
    assert ([OWN], 2) == (holders(member), member.consensus.pins.get(CID).replication_factor_min)


async def test_repair_keeps_a_dead_holder_behind_its_replacement(autojump_clock: object) -> None:
    member = member_with(pin_on(THIRD))
    member.monitor.silent.add(THIRD)

    await repair(member)

    assert [OWN, THIRD] == holders(member)


@pytest.mark.parametrize(("lacking", "expected"), [((), [THIRD]), ((THIRD,), [OWN, THIRD])])
async def test_repair_replaces_a_full_holder_only_if_it_lacks_the_content(
    autojump_clock: object, lacking: tuple[PeerID, ...], expected: list[PeerID]
) -> None:
    member = member_with(pin_on(THIRD), lacking=lacking)
    del member.monitor.space[THIRD]

    await repair(member)

    assert expected == holders(member)


def damage(member: Member, error: str) -> None:
    """Let the member ``OWN`` report its copies with this ``error``."""
    status = member.tracker.status

    async def damaged(cid: bytes) -> PinInfo:
        return replace(await status(cid), status=TrackerStatus.PIN_ERROR, error=f"{error}: block")

    member.tracker.status = damaged


@pytest.mark.parametrize(
    ("error", "expected"), [(DAMAGED, [OWN, OTHER]), (UNHEALABLE, [OTHER, THIRD, OWN])]
)
async def test_repair_replaces_a_damaged_copy_only_if_it_cannot_be_healed(
    autojump_clock: object, error: str, expected: list[PeerID]
) -> None:
    member = member_with(pin_on(OWN, OTHER))
    damage(member, error)

    assert not (await repair(member)).is_done
    await repair(member)

    assert expected == holders(member)


async def test_repair_moves_a_copy_to_a_group_that_has_none(autojump_clock: object) -> None:
    member = member_with(pin_on(OWN, OTHER))
    latest = member.monitor.latest
    member.monitor.latest = lambda name: {
        peer: replace(metric, value="west" if peer == THIRD else "east", is_partitionable=True)
        for peer, metric in latest(name).items()
    }

    assert [1, 0] == [(await repair(member)).changed for _ in range(2)]
    assert [OWN, THIRD, OTHER] == holders(member)


async def test_repair_does_not_reverse_a_drain(autojump_clock: object) -> None:
    member = member_with(pin_on(THIRD), lacking=(OWN,))
    await drain(member)

    assert 0 == (await repair(member)).changed


async def test_repair_asks_an_emptied_holder_to_fetch_again(autojump_clock: object) -> None:
    member = member_with(pin_on(OWN), lacking=(OWN,))

    for options in ({"is_dry_run": True}, {"retries": False}, {}):
        await repair(member, **options)

    assert [CID] == member.tracker.recovered


async def test_repair_does_not_bring_back_a_pin_that_is_removed_meanwhile(
    autojump_clock: object,
) -> None:
    member = member_with(pin_on(THIRD, most=2))
    member.consensus.commit_s = 2
    async with trio.open_nursery() as nursery:
        nursery.start_soon(repair, member)
        await trio.sleep(1)
        member.consensus.pins = PinState()

    assert 0 == len(member.consensus.pins)


async def test_root_of_a_sharded_file_needs_no_holder(autojump_clock: object) -> None:
    member = member_with(pin_on(least=1).replace(type=PinType.META))

    assert (True, True) == ((await repair(member)).is_done, (await drain(member)).is_done)


async def test_repair_reports_each_batch_and_only_some_examples(autojump_clock: object) -> None:
    count = BATCH_PINS + 1
    pins = [pin_on(OWN, cid=raw_sha256_cid(b"%d" % number)) for number in range(count)]
    member = member_with(*pins, lacking=(OWN,))
    steps = member.content().repair.run_round(timeout_s=5)

    assert BATCH_PINS == (await anext(steps)).checked
    unfinished = (await last_of(steps)).reasons[NO_COPY]
    assert (count, MAX_EXAMPLES) == (unfinished.count, len(unfinished.examples))


@pytest.mark.parametrize("pin", [pin_on(OWN, OTHER, THIRD, least=2), pin_on(OWN, OTHER), pin_on()])
async def test_drain_does_not_take_one_ipfs_daemon_for_two_copies(
    autojump_clock: object, pin: Pin
) -> None:
    member = member_with(pin)
    member.ipfs_ids = dict.fromkeys((OWN, OTHER), str(OWN))

    progress = await drain(member)

    assert ([SHARED], 0, []) == (
        list(progress.reasons),
        progress.waiting,
        member.consensus.committed,
    )
    assert ([] if pin.is_everywhere else [SHARED]) == list((await repair(member)).reasons)


async def test_repair_reports_a_dead_holder_of_a_pin_for_everywhere(autojump_clock: object) -> None:
    member = member_with(pin_on())
    member.monitor.silent.add(THIRD)

    assert [MEMBER_DOWN] == list((await repair(member)).reasons)


@pytest.mark.parametrize(
    ("status", "is_done"), [(TrackerStatus.REMOTE, True), (TrackerStatus.PIN_ERROR, False)]
)
async def test_repair_waits_for_a_full_member_but_not_for_one_without_ipfs(
    autojump_clock: object, status: TrackerStatus, is_done: bool
) -> None:
    member = member_with(pin_on())
    del member.monitor.space[OWN], member.tracker.status
    member.tracker.report(status, CID)

    assert is_done == (await repair(member)).is_done


@pytest.mark.parametrize(
    ("lacking", "is_dry_run", "changed", "left"),
    [
        ((), False, 1, [OTHER, THIRD]),
        ((), True, 1, [OWN, OTHER, THIRD]),
        ((THIRD,), False, 0, [OWN, OTHER, THIRD]),
    ],
)
async def test_repair_drops_a_holder_without_ipfs_when_the_others_have_the_content(
    autojump_clock: object,
    lacking: tuple[PeerID, ...],
    is_dry_run: bool,
    changed: int,
    left: list[PeerID],
) -> None:
    member = member_with(pin_on(OWN, OTHER, THIRD, least=1, most=3), lacking=lacking)
    del member.monitor.space[OWN], member.tracker.status
    member.tracker.report(TrackerStatus.REMOTE, CID)

    progress = await repair(member, is_dry_run=is_dry_run)

    assert (changed, left) == (progress.changed, holders(member))


def test_member_that_stores_a_pin_cannot_be_spared() -> None:
    """A program's own tracker can look like a member without IPFS while it lags behind another pin."""
    pin = pin_on(OWN, OTHER, least=1, most=2)
    both = frozenset(pin.allocations)

    assert not Plan(pin, pin, holders=both, copies=both).can_spare({OWN.multihash})


async def test_repair_stops_asking_a_member_whose_ipfs_daemon_is_down(
    autojump_clock: object,
) -> None:
    member = Member()
    cids = [raw_sha256_cid(b"%d" % number) for number in range(2 * BATCH_PINS)]
    member.consensus.pins = PinState([pin_on(OTHER, cid=cid) for cid in cids])
    info = PinInfo(cid=CID, status=TrackerStatus.CLUSTER_ERROR, since=1, peer=OTHER)
    member.client.replies[OTHER, "PinTracker.Status"] = encode_pin_info(info)

    await repair(member)

    assert len(member.client.calls) <= limits.MAX_CONCURRENT_STATUSES + MAX_EXAMPLES


async def test_count_before_a_removal_tells_the_pins_of_others_apart(
    autojump_clock: object, tmp_path: Path
) -> None:
    member = member_with(pin_on(OWN), pin_on(THIRD, cid=raw_sha256_cid(b"")), lacking=(OWN,))

    backend = fake_backend(member.consensus, api_config(tmp_path), content=member.content())

    async with client_of(build_app(backend)) as client:
        answer = await client.get(f"/raft/drain/{THIRD}")

    counted = json.loads(answer.text.splitlines()[-1])
    assert (2, 1) == (counted["without_copy"], counted["allocated_elsewhere"])


async def test_allocator_gets_the_stored_pin_in_a_drain(autojump_clock: object) -> None:
    member = member_with(pin_on(THIRD).replace(metadata={"region": "eu"}))

    def rank(pin: Pin, _chosen: object, others: list[bytes]) -> list[bytes]:
        is_european = (pin.metadata or {}).get("region") == "eu"
        return [peer for peer in others if not is_european or peer != OWN.multihash]

    await last_of(
        member.content(cordon=Cordon(member), rank=rank).drain.run_round(THIRD, timeout_s=5)
    )

    assert [OTHER, THIRD] == holders(member)


def failing_rank(*_: object) -> list[bytes]:
    raise NotEnoughPeers("the allocator failed")


@pytest.mark.parametrize("held", [[THIRD], [OTHER, THIRD]], ids=["only copy", "above the minimum"])
async def test_drain_names_a_failing_allocator_and_keeps_the_holder(autojump_clock, held) -> None:
    member = member_with(pin_on(*held).replace(replication_factor_min=1))

    drain = member.content(cordon=Cordon(member), rank=failing_rank).drain
    progress = await last_of(drain.run_round(THIRD, timeout_s=5))

    assert [ALLOCATOR_FAILED] == list(progress.reasons)
    assert held == holders(member)
