"""When a pin that lacks copies is due for the automatic repair, and in which order."""

from collections.abc import Sequence

import pytest
import trio

from keys.peer_id import PeerID
from node.content.counts.copy_counts import CopyCounts
from node.content.counts.repair_queue import RepairQueue, Shortage
from node.limits import BACKGROUND_BATCH_PINS
from pinstate.cid import raw_sha256_cid
from pinstate.state import PinState
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Consensus, Member
from tests.unit.node.content.replication.rounds_rig import CID, pin_on
from tests.unit.node.content.upkeep_rig import task_of

AFTER_S = 60
ABLE = frozenset([OWN.multihash, OTHER.multihash, b"spare"])


async def count(
    repair_queue: RepairQueue,
    for_s: int,
    short: Sequence[Shortage] = (),
    silent: Sequence[PeerID] = (),
) -> None:
    """Count every 10 s."""
    holders = tuple(str(peer) for peer in (OWN, OTHER, THIRD) if peer not in silent)
    counts = CopyCounts(holders=holders, unknown_members=dict.fromkeys(map(str, silent), "down"))
    for _ in range(for_s // 10):
        await trio.sleep(10)
        repair_queue.begin(trio.current_time())
        repair_queue.note(short)
        repair_queue.end(counts, ())


async def overdue(repair_queue: RepairQueue, able: frozenset[bytes] = ABLE) -> list[bytes]:
    return [cid async for due in repair_queue.due(lambda: able) for cid in due.overdue]


def with_pins(*pins: object) -> RepairQueue:
    return RepairQueue(Consensus(pins=PinState(pins)), AFTER_S)


async def test_pins_with_the_fewest_copies_come_first(autojump_clock) -> None:
    cids = [raw_sha256_cid(b"%d" % number) for number in range(100)]
    two = [pin_on(OWN, OTHER, THIRD, cid=cid) for cid in cids[:50]]
    repair_queue = with_pins(*two, *(pin_on(OWN, THIRD, cid=cid) for cid in cids[50:]))
    reported = Shortage(CID, 3, is_short=True, is_unhealable=False)

    await count(repair_queue, AFTER_S + 10, [reported], [THIRD])

    found = await overdue(repair_queue)
    assert (set(cids[50:]), set(cids[:50]), [CID]) == (
        set(found[:50]),
        set(found[50:100]),
        found[100:],
    )


async def test_time_without_counts_does_not_make_a_pin_due(autojump_clock) -> None:
    repair_queue = with_pins(pin_on(OWN, THIRD))
    reported = [Shortage(b"other", 1, is_short=True, is_unhealable=False)]
    await count(repair_queue, AFTER_S, reported, [THIRD])
    await trio.sleep(AFTER_S)

    await count(repair_queue, AFTER_S, reported, [THIRD])
    assert [] == await overdue(repair_queue)
    await count(repair_queue, 10, reported, [THIRD])

    assert {CID, b"other"} == set(await overdue(repair_queue))


async def test_pin_that_recovers_once_starts_its_wait_again(autojump_clock) -> None:
    repair_queue, reported = with_pins(), [Shortage(CID, 1, is_short=True, is_unhealable=False)]

    for short in (reported, [], reported):
        await count(repair_queue, AFTER_S if short else 10, short)

    assert [] == await overdue(repair_queue)


async def test_pin_without_a_candidate_is_due_as_soon_as_a_member_takes_pins(
    autojump_clock,
) -> None:
    repair_queue = with_pins(pin_on(OWN, THIRD))
    await count(repair_queue, AFTER_S + 10, silent=[THIRD])

    assert [] == await overdue(repair_queue, frozenset([OWN.multihash]))
    assert [[CID], []] == [await overdue(repair_queue) for _ in range(2)]


async def test_batch_that_was_not_finished_stays_due_until_the_holder_returns(
    autojump_clock,
) -> None:
    repair_queue = with_pins(pin_on(OWN, THIRD))
    await count(repair_queue, AFTER_S + 10, silent=[THIRD])

    for _ in range(2):
        batches = repair_queue.due(lambda: ABLE)
        assert [CID] == (await anext(batches)).overdue
        await batches.aclose()
    await count(repair_queue, 10)

    assert [] == await overdue(repair_queue)


def short_pins(number: int) -> list[Shortage]:
    cids = (raw_sha256_cid(b"%d" % each) for each in range(number))
    return [Shortage(cid, 1, is_short=True, is_unhealable=False) for cid in cids]


@pytest.mark.slow
async def test_length_counts_each_pin_once_until_its_batch_is_done(autojump_clock) -> None:
    repair_queue = with_pins()
    await count(repair_queue, 3 * AFTER_S, short_pins(BACKGROUND_BATCH_PINS + 2))

    lengths = [repair_queue.length() async for _ in repair_queue.due(lambda: ABLE)]

    assert ([BACKGROUND_BATCH_PINS + 2, 2], 0) == (lengths, repair_queue.length())


@pytest.mark.slow
@pytest.mark.parametrize("cure", ["disk", "pins", "other counter"])
@pytest.mark.parametrize("pins", [400, 1000], ids=["queue", "timers"])
async def test_repair_keeps_failing_while_a_table_cannot_move_to_disk(
    autojump_clock, nursery, monkeypatch, tmp_path, pins: int, cure: str
) -> None:
    monkeypatch.setattr("node.pinset.scratch_tables.MAX_MEMORY_BYTES", 40_000)
    settings = {"repair_after_s": AFTER_S}
    content = Member().content(settings=settings, scratch=tmp_path / "missing")
    repair_queue, task = content.counter.repair_queue, task_of(content, "automatic-repair")
    nursery.start_soon(task.run)

    await count(repair_queue, 5 * AFTER_S, short := short_pins(pins))
    assert "cannot keep a temporary table" in task.last_error
    assert task.is_failing

    if cure == "disk":
        (tmp_path / "missing").mkdir()
        await count(repair_queue, 3 * AFTER_S, short)
    elif cure == "pins":
        await count(repair_queue, 50)
    else:
        await trio.sleep(60)
    assert not task.is_failing
