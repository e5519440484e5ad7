"""A peer keeps the pins that a new history of the pinset lacks, for example after a restore."""

from dataclasses import replace

import pytest
import trio

from node.tracker.ownership.pin_record import PinRecord
from pinstate.pin import NANOSECONDS_PER_S, PinMode
from raft_over_libp2p.errors import ProposalRefused
from tests.support.kubo.model import KuboPin
from tests.support.node.tracker_rig import HISTORY, OTHER, OWN, pin, running
from tests.unit.node.tracker.steps import (
    NEW_HISTORY,
    A,
    B,
    earlier_run,
    remove_leftover,
    settle,
)

UNDER_GO = replace(HISTORY, cluster_id="")
FORKED = replace(HISTORY, fork_id="fork")


@pytest.mark.parametrize(
    ("before", "after", "applied_index", "is_new"),
    [
        pytest.param(HISTORY, HISTORY, 5, False, id="restart"),
        pytest.param(HISTORY, UNDER_GO, 5, False, id="Go leads now"),
        pytest.param(HISTORY, replace(HISTORY, cluster_id="new"), 5, True, id="new cluster"),
        pytest.param(UNDER_GO, replace(UNDER_GO, log_id="new"), 5, True, id="new log under Go"),
        pytest.param(HISTORY, replace(HISTORY, opened_index=4), 9, True, id="old copy of the log"),
        pytest.param(HISTORY, replace(HISTORY, log_id="new"), 4, True, id="cluster went back"),
        pytest.param(HISTORY, FORKED, 9, True, id="fork"),
        pytest.param(UNDER_GO, replace(FORKED, cluster_id=""), 9, True, id="fork under Go"),
        pytest.param(FORKED, FORKED, 9, False, id="restart after a fork"),
    ],
)
async def test_record_tells_a_new_history_from_a_restart(
    tmp_path, before, after, applied_index, is_new
) -> None:
    index = 1
    with PinRecord.open(tmp_path / "record", lambda: index, inline=True) as record:
        await record.enter(before)
        index = 5
        await record.add([A], PinMode.RECURSIVE, is_named=True, is_upload=False)

    index = 0
    with PinRecord.open(tmp_path / "record", lambda: index, inline=True) as record:
        # A write before the first sync must keep the applied index of the previous run.
        await record.add_found([B])
        index = applied_index

        assert is_new == await record.enter(after)
        assert is_new != record.get(A).is_current


async def test_pin_stays_if_a_running_peer_gets_the_pinset_of_a_new_history(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        peer.consensus.known_history = NEW_HISTORY
        peer.consensus.unpin(pin("a"))
        await settle()

        assert A in peer.ipfs.pins


async def test_pin_from_before_a_fork_does_not_join_the_new_history(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        histories = peer.tracker.histories
        peer.consensus.known_history = FORKED
        peer.consensus.unpin(pin("a"))

        await histories.sync()
        await histories.join(pin("a"))  # An operation that began before the fork does this.
        await settle()

        assert A in peer.ipfs.pins


async def test_late_operation_leaves_a_leftover_listed(tmp_path, autojump_clock) -> None:
    kubo = await earlier_run(tmp_path, pin("a"))
    async with running(tmp_path, ipfs=kubo, history=NEW_HISTORY) as peer:
        await peer.until_idle()

        await peer.tracker.histories.join(pin("a"))
        await settle()

        assert A in peer.ipfs.pins
        assert 1 == peer.tracker.owned_pins.leftover_count


async def test_leftover_that_is_removed_while_it_joins_is_unpinned(
    tmp_path, autojump_clock, monkeypatch
) -> None:
    kubo = await earlier_run(tmp_path, pin("a"))
    async with running(tmp_path, ipfs=kubo, history=NEW_HISTORY) as peer:
        await peer.until_idle()
        record = peer.tracker.tables.record
        moved = pin("a", replication_factor_min=1, replication_factor_max=1)
        moved, join = moved.replace(allocations=(OTHER.multihash,)), record.join

        async def join_after_the_removal(*args, **options) -> None:
            peer.consensus.unpin(moved)
            await trio.sleep(1)
            await join(*args, **options)

        monkeypatch.setattr(record, "join", join_after_the_removal)
        peer.consensus.pin(moved)
        await settle()

        assert {} == peer.ipfs.pins


async def test_no_leftover_is_removed_before_a_new_history_is_compared(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        peer.consensus.known_history = NEW_HISTORY
        peer.consensus.unpin(pin("a"))

        with pytest.raises(ProposalRefused):
            await remove_leftover(peer)
        assert A in peer.ipfs.pins


@pytest.mark.parametrize("was_ours", [False, True])
async def test_pin_of_another_member_on_the_same_kubo_is_not_taken_over(
    tmp_path, autojump_clock, was_ours
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        name = peer.ipfs.names[A].replace(str(OWN), str(OTHER))
        peer.consensus.unpin(pin("a"))
        await settle()

    async with running(tmp_path if was_ours else tmp_path / "new", pin("a")) as peer:
        peer.ipfs.pins[A] = KuboPin("recursive", name)
        await peer.until_idle()
        peer.consensus.unpin(pin("a"))
        await settle()

        assert A in peer.ipfs.pins


async def test_pin_that_had_expired_in_a_restored_pinset_keeps_its_content(
    tmp_path, autojump_clock
) -> None:
    pins = pin("a", expire_at=NANOSECONDS_PER_S), pin("b")
    kubo = await earlier_run(tmp_path, pin("a"), pin("b"))
    async with running(tmp_path, *pins, ipfs=kubo, history=NEW_HISTORY) as peer:
        await peer.until_idle()
        peer.consensus.unpin(*pins)
        await settle()
        assert {A} == peer.ipfs.pins.keys()

        await remove_leftover(peer)
        assert {} == peer.ipfs.pins
