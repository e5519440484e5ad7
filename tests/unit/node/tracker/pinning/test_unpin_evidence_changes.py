"""A peer keeps its copy if a queued unpin becomes unsafe before the peer sends it to Kubo."""

from functools import partial

import pytest
import trio

from node import limits
from node.tracker.interface import TrackerStatus
from pinstate.log_op import LogOp
from tests.support.node.tracker_rig import OTHER, Peer, on_other_peer, pin, running
from tests.support.waiting import eventually
from tests.unit.node.tracker.steps import (
    NEW_HISTORY,
    A,
    B,
    earlier_run,
    install_snapshot,
    settle,
    start_upload,
    until_command,
)

HERE = pin("a")
MOVED = on_other_peer(HERE)
MOVED_ON = MOVED.replace(allocations=(b"empty",))


def lose_leader(peer: Peer) -> None:
    peer.consensus.raft.is_in_sync = False


def enter_new_history(peer: Peer) -> None:
    peer.consensus.known_history = NEW_HISTORY


def return_and_leave(peer: Peer) -> None:
    """Allocate the pin to this peer and away again. The other member drops its copy in between."""
    peer.consensus.pin(HERE, MOVED)
    peer.holders.lacking.add(OTHER.multihash)


def begin_collection(peer: Peer) -> None:
    async def collect() -> None:
        async with peer.tracker.owned_pins.gate.copies_kept():
            await trio.sleep_forever()

    peer.nursery.start_soon(collect)


CHANGES = {
    "pinned again": (LogOp.unpin, lambda peer: peer.consensus.pin(HERE)),
    "pinned in a snapshot": (LogOp.unpin, lambda peer: install_snapshot(peer, HERE)),
    "uploaded": (LogOp.unpin, start_upload),
    "leader lost": (LogOp.unpin, lose_leader),
    "new history": (LogOp.unpin, enter_new_history),
    "moved on": (LogOp.pin, lambda peer: peer.consensus.pin(MOVED_ON)),
    "returned and left": (LogOp.pin, return_and_leave),
    "collection": (LogOp.pin, begin_collection),
}


def unpinned(peer: Peer) -> set[bytes]:
    return {root for request in peer.ipfs.requests("pin/rm") for root in request.cids}


@pytest.mark.parametrize("others", [[], [pin("b")]], ids=["alone", "batch"])
@pytest.mark.parametrize(("write", "change"), CHANGES.values(), ids=CHANGES)
async def test_change_just_before_an_unpin_keeps_the_copy(
    tmp_path, autojump_clock, write, change, others
) -> None:
    async with running(tmp_path, HERE, *others) as peer:
        await settle()
        peer.holders.lacking = {b"empty"}
        peer.ipfs.script("pin/ls", delay_s=2.5)
        peer.consensus.apply([write(on_other_peer(each)) for each in (HERE, *others)])
        await until_command(peer.ipfs, "pin/ls")
        change(peer)
        await settle()

        assert A not in unpinned(peer)


@pytest.mark.parametrize("new", [HERE, MOVED_ON], ids=["back", "moved on"])
@pytest.mark.parametrize("is_snapshot", [False, True])
async def test_confirmation_of_an_older_allocation_releases_no_copy(
    tmp_path, autojump_clock, new, is_snapshot
) -> None:
    async with running(tmp_path, HERE) as peer:
        await peer.until_idle()
        peer.holders.lacking, peer.holders.answer_s = {b"empty"}, 0.5
        peer.consensus.pin(MOVED)
        await eventually(lambda: peer.holders.began)
        (partial(install_snapshot, peer) if is_snapshot else peer.consensus.pin)(new)
        await settle()

        assert set() == unpinned(peer)


@pytest.mark.parametrize("answer_s", [0, 0.75], ids=["confirmed before", "confirmed after"])
async def test_return_of_a_pin_voids_its_queued_unpin(tmp_path, autojump_clock, answer_s) -> None:
    others = pin("b"), pin("c")
    async with running(tmp_path, HERE, *others) as peer:
        await peer.until_idle()
        peer.ipfs.script("pin/rm", delay_s=2)
        peer.consensus.unpin(*others)  # Later unpins queue behind this slow batch.
        await until_command(peer.ipfs, "pin/rm")
        peer.holders.answer_s = answer_s
        for version in MOVED, HERE, MOVED:
            peer.consensus.pin(version)
            await trio.sleep(0.5)
            peer.holders.lacking = {OTHER.multihash}
        await settle()

        assert A not in unpinned(peer)


async def test_confirmation_expires_while_kubo_is_slow(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, HERE) as peer:
        await settle()
        peer.ipfs.script("pin/ls", delay_s=limits.MAX_EVIDENCE_AGE_S + 1)
        peer.consensus.pin(MOVED)
        await trio.sleep(limits.MAX_EVIDENCE_AGE_S + 2)

        assert peer.holders.began
        assert set() == unpinned(peer)


async def test_acknowledged_pin_that_this_peer_has_not_applied_keeps_the_copy(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, HERE) as peer:
        await settle()
        peer.consensus.unpin(HERE)
        peer.consensus.unseen = [LogOp.pin(HERE)]
        await settle()

        assert set() == unpinned(peer)


async def test_copy_that_this_peer_may_take_back_stays(tmp_path, autojump_clock) -> None:
    async def take_back(_pins) -> dict[bytes, str]:
        return {A: "this peer may take it back"}

    async with running(tmp_path, HERE, pin("b"), take_back=take_back) as peer:
        await peer.until_idle()
        peer.consensus.pin(MOVED, on_other_peer(pin("b")))
        await settle()

        assert {A} == peer.ipfs.pins.keys()


async def test_moved_copy_stays_while_no_holder_can_be_asked(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, HERE) as peer:
        peer.holders.lacking = set(MOVED.allocations)
        await peer.until_idle()
        peer.consensus.pin(MOVED)
        await settle()

        assert set() == unpinned(peer)


async def test_holders_are_not_asked_before_this_kubo_has_told_its_id(
    tmp_path, autojump_clock
) -> None:
    """A peer needs the ID of its Kubo to recognise the holders that share that Kubo."""
    async with running(tmp_path, HERE, ipfs=await earlier_run(tmp_path, HERE)) as peer:
        peer.ipfs.script("id", delay_s=5)
        await trio.sleep(1)
        peer.consensus.pin(MOVED)
        await settle()

        assert [] == peer.holders.began


async def test_confirmation_from_before_an_outage_releases_no_copy(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, HERE, pin("b")) as peer:
        await settle()
        peer.ipfs.script("pin/rm", delay_s=1)
        peer.consensus.pin(MOVED, on_other_peer(pin("b")))
        await until_command(peer.ipfs, "pin/rm")
        peer.ipfs.restart()
        peer.holders.lacking = {OTHER.multihash}
        await settle()

        assert {A, B} == peer.ipfs.pins.keys()


@pytest.mark.parametrize("is_snapshot", [False, True])
async def test_pin_that_returns_during_its_unpin_is_made_afterwards(
    tmp_path, autojump_clock, is_snapshot
) -> None:
    async with running(tmp_path, HERE) as peer:
        await peer.until_idle()
        peer.ipfs.script("pin/rm", delay_s=1, outlives_client=True)
        peer.consensus.unpin(HERE)
        await until_command(peer.ipfs, "pin/rm")
        (partial(install_snapshot, peer) if is_snapshot else peer.consensus.pin)(HERE)

        assert TrackerStatus.PINNED is not await peer.status("a")
        await trio.sleep(1.2)
        assert A in peer.ipfs.pins


async def test_collection_waits_for_the_unpin_of_a_moved_copy(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, HERE) as peer:
        await peer.until_idle()
        peer.ipfs.script("pin/rm", delay_s=1)
        peer.consensus.pin(MOVED)
        await until_command(peer.ipfs, "pin/rm")

        async with peer.tracker.owned_pins.gate.copies_kept() as unpinned_at:
            assert ({}, trio.current_time()) == (peer.ipfs.pins, unpinned_at)
