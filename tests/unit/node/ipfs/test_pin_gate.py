"""``PinGate`` delays pins, uploads, pushes and unpins of moved copies while blocks are removed."""

import math
from contextlib import asynccontextmanager, nullcontext, suppress
from functools import partial

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from node.ipfs.pin_gate import GRACE_S, MAX_WAITING_PUSHES, DaemonBusy, PinGate


def removal(gate: PinGate):
    return gate.closed(waits_for_uploads=False)


def collection(gate: PinGate):
    return gate.closed(waits_for_uploads=True)


def uploads_held(gate: PinGate):
    return gate.uploads_held(patience_s=10, commit_s=0)


@asynccontextmanager
async def unpin_of_moved_copy(gate: PinGate):
    await gate.until_copies_may_go()
    with gate.releasing():
        yield


EXCLUSIVE = [
    (removal, removal),
    (PinGate.uploading, collection),
    (collection, PinGate.uploading),
    (PinGate.uploading, uploads_held),
    (uploads_held, PinGate.uploading),
    (PinGate.receiving, uploads_held),
    (uploads_held, PinGate.receiving),
    (unpin_of_moved_copy, PinGate.copies_kept),
]
"""Pairs of operations. The second operation must not begin while the first one runs."""


@pytest.fixture
def gate() -> PinGate:
    return PinGate(trio.lowlevel.checkpoint, upload_wait_s=60)


async def stay(context, duration_s: float, task_status=trio.TASK_STATUS_IGNORED) -> None:
    async with context:
        task_status.started()
        await trio.sleep(duration_s)


async def entered_at(context) -> float:
    with trio.fail_after(1000):
        async with context:
            return trio.current_time()


@pytest.mark.parametrize(
    ("first", "second"), [*EXCLUSIVE, (PinGate.copies_kept, unpin_of_moved_copy)]
)
async def test_gate_lets_conflicting_work_wait(
    autojump_clock, gate, nursery, first, second
) -> None:
    await nursery.start(stay, first(gate), 5)

    assert 5 == await entered_at(second(gate))


@pytest.mark.parametrize(("first", "second"), EXCLUSIVE)
async def test_gate_refuses_work_whose_obstacle_does_not_end(
    autojump_clock, gate, nursery, first, second
) -> None:
    await nursery.start(stay, first(gate), math.inf)

    with pytest.raises(DaemonBusy):
        await entered_at(second(gate))


async def test_removal_of_one_block_does_not_wait_for_uploads(autojump_clock, gate) -> None:
    async with gate.uploading():
        assert 0 == await entered_at(removal(gate))


async def test_collection_waits_for_the_last_of_several_uploads(
    autojump_clock, gate, nursery
) -> None:
    for duration_s in (2, 5):
        await nursery.start(stay, gate.uploading(), duration_s)

    assert 5 == await entered_at(collection(gate))


async def test_upload_waits_for_the_last_of_two_collections(autojump_clock, gate, nursery) -> None:
    await nursery.start(stay, uploads_held(gate), 5)
    await nursery.start(stay, collection(gate), 2)

    assert 5 == await entered_at(gate.uploading())


async def test_collection_leaves_time_to_commit_the_pin_of_pushed_blocks(
    autojump_clock, gate, nursery
) -> None:
    await nursery.start(stay, gate.receiving(), 5)

    assert 7 == await entered_at(gate.uploads_held(patience_s=10, commit_s=2))


async def test_collection_holds_no_upload_back_for_one_that_is_overdue(
    autojump_clock, gate
) -> None:
    async with gate.uploading():
        await trio.sleep(11)
        with trio.fail_after(1), pytest.raises(DaemonBusy):
            await entered_at(uploads_held(gate))


async def test_push_is_refused_at_once_if_too_many_wait_for_a_collection(
    autojump_clock, gate, nursery
) -> None:
    async with uploads_held(gate):
        for _ in range(MAX_WAITING_PUSHES):
            nursery.start_soon(stay, gate.receiving(), 0)
        await wait_all_tasks_blocked()

        with trio.fail_after(1), pytest.raises(DaemonBusy):
            await entered_at(gate.receiving())


@pytest.mark.parametrize("is_moved", [True, False])
async def test_gate_tells_when_the_unpin_of_a_moved_copy_ended(
    autojump_clock, gate, is_moved
) -> None:
    with gate.releasing() if is_moved else nullcontext():
        await trio.sleep(3)

    async with gate.copies_kept() as moved_at:
        assert (3 if is_moved else -math.inf, True) == (moved_at, gate.keeps_copies)
    assert not gate.keeps_copies


# -- pins


async def start_pin(nursery, gate: PinGate, duration_s: float) -> list[tuple[bool, float]]:
    """Start a pin through ``gate``. The returned list later gets the attempt's result and end time."""
    results = []

    async def pin() -> None:
        results.append((await gate.attempt(partial(trio.sleep, duration_s)), trio.current_time()))

    nursery.start_soon(pin)
    await wait_all_tasks_blocked()
    return results


async def test_removal_begins_only_when_the_running_pins_are_done_or_paused(
    autojump_clock, gate, nursery
) -> None:
    short, long = [await start_pin(nursery, gate, each_s) for each_s in (GRACE_S / 2, 100)]

    async with removal(gate):
        assert trio.current_time() == GRACE_S
        await trio.sleep_until(5)
    await wait_all_tasks_blocked()

    assert [(True, GRACE_S / 2), (False, 5)] == short + long


async def test_no_pin_begins_during_a_removal(autojump_clock, gate, nursery) -> None:
    await nursery.start(stay, removal(gate), 5)

    assert (False, 5) == (await gate.attempt(pytest.fail), trio.current_time())


async def test_no_pin_is_paused_while_another_removal_waits_in_kubo(
    autojump_clock, nursery
) -> None:
    gate = PinGate(trio.sleep_forever, upload_wait_s=60)
    results = await start_pin(nursery, gate, 5)

    with pytest.raises(DaemonBusy):
        await entered_at(removal(gate))

    assert [(True, 5)] == results


async def test_pins_stay_paused_until_a_cancelled_removal_has_reached_kubo(
    autojump_clock, gate, nursery
) -> None:
    results = await start_pin(nursery, gate, 100)

    with trio.move_on_after(5):
        await stay(removal(gate), math.inf)
    await wait_all_tasks_blocked()

    [(_, resumed_at)] = results
    assert 5 < resumed_at < 10


async def test_failed_removal_opens_the_gate(autojump_clock, gate) -> None:
    with suppress(OSError):
        async with collection(gate):
            raise OSError

    assert [0, 0] == [await entered_at(gate.uploading()), await entered_at(removal(gate))]
    assert await gate.attempt(trio.lowlevel.checkpoint)


async def test_gate_lists_a_cid_as_unfinished_until_its_last_pin_has_ended(
    autojump_clock, gate
) -> None:
    with gate.pinning([b"a"]):
        with gate.pinning([b"a", b"b"]):
            assert {b"a", b"b"} == set(gate.unfinished)
        assert [b"a"] == gate.unfinished
    assert [] == gate.unfinished
