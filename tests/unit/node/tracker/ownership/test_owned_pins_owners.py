"""The tracker removes only the pins that it made. It removes a leftover only if the operator asks."""

import pytest
import trio

from node.errors import IPFSError
from node.tracker.interface import TrackerStatus
from pinstate.log_op import LogOp
from pinstate.pin import PinMode
from raft_over_libp2p.errors import OutcomeUnknown, ProposalRefused
from tests.support.kubo.model import KuboPin
from tests.support.kubo.stocked import cid
from tests.support.node.tracker_rig import on_other_peer, pin, running
from tests.unit.node.tracker.steps import (
    NEW_HISTORY,
    OLD_KUBO,
    A,
    B,
    earlier_run,
    remove_leftover,
    settle,
    start_upload,
    upload,
)

alone_or_in_a_batch = pytest.mark.parametrize("names", ["a", "ab"], ids=["alone", "batch"])


@alone_or_in_a_batch
@pytest.mark.parametrize("mode", ["recursive", "direct"])
@pytest.mark.parametrize("version", ["0.42.0", OLD_KUBO])
async def test_earlier_pin_of_the_operator_outlives_the_pin_of_the_cluster(
    tmp_path, autojump_clock, version, mode, names
) -> None:
    async with running(tmp_path) as peer:
        peer.ipfs.version, peer.ipfs.pins[A] = version, KuboPin(mode)
        await peer.until_idle()
        peer.consensus.pin(*map(pin, names))
        await settle()
        assert dict.fromkeys(map(cid, names), PinMode.RECURSIVE) == peer.ipfs.pinned

        peer.consensus.unpin(*map(pin, names))
        await settle()

        assert {A: PinMode.RECURSIVE} == peer.ipfs.pinned


async def test_direct_pin_that_the_operator_took_over_stays_after_it_became_recursive(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a", max_depth=0)) as peer:
        await peer.until_idle()
        peer.ipfs.pins[A] = KuboPin("direct", "mine")
        for change in peer.consensus.pin, peer.consensus.unpin:
            change(pin("a"))
            await settle()

        assert {A: "mine"} == peer.ipfs.names


@alone_or_in_a_batch
async def test_pin_that_is_written_again_is_not_made_twice(tmp_path, autojump_clock, names) -> None:
    """A second ``pin/add`` first removes the existing pin. An interruption would then lose the pin."""
    async with running(tmp_path, *map(pin, names)) as peer:
        await peer.until_idle()
        made = dict(peer.ipfs.pins)
        peer.consensus.pin(*map(pin, names))
        await settle()

        assert made == peer.ipfs.pins


@alone_or_in_a_batch
async def test_lost_pin_is_made_again_and_counts_only_after_a_verification(
    tmp_path, autojump_clock, names
) -> None:
    async with running(tmp_path, *map(pin, names)) as peer:
        await peer.until_idle()
        del peer.ipfs.pins[A]
        peer.ipfs.torn.add(A)
        peer.consensus.pin(*map(pin, names))
        await settle()

        assert A in peer.ipfs.pins
        assert TrackerStatus.PIN_ERROR is await peer.status("a")


@alone_or_in_a_batch
async def test_lost_pin_whose_call_had_failed_counts_only_after_a_verification(
    tmp_path, autojump_clock, names
) -> None:
    async with running(tmp_path, *map(pin, names)) as peer:
        peer.ipfs.script("pin/add", error="context canceled")
        await settle()
        peer.ipfs.script("pin/add")
        peer.consensus.raft.is_in_sync = False
        # The tracker retries failed pins one by one. After an unpin, they can share a batch again.
        peer.consensus.unpin(*map(pin, names))
        await trio.sleep(1)
        peer.ipfs.pins |= dict.fromkeys(map(cid, names), KuboPin("recursive"))
        peer.consensus.pin(*map(pin, names))
        await settle()

        del peer.ipfs.pins[A]
        peer.ipfs.torn.add(A)
        peer.consensus.pin(pin("a"))
        await settle()

        assert TrackerStatus.PIN_ERROR is await peer.status("a")


async def test_kubo_without_names_gets_one_pin_in_each_call(tmp_path, autojump_clock) -> None:
    """A failed batch leaves entries for pins that were never made.

    Without pin names, the tracker would take the operator's later pin of such a CID for its own.
    """
    async with running(tmp_path, pin("a"), pin("b")) as peer:
        peer.ipfs.version = OLD_KUBO
        await peer.until_idle()

        assert [1, 1] == [len(request.cids) for request in peer.ipfs.requests("pin/add")]


async def test_archive_keeps_moved_and_removed_copies(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a"), pin("b"), unpin_disable=True) as peer:
        await peer.until_idle()
        peer.consensus.apply([LogOp.pin(on_other_peer(pin("a"))), LogOp.unpin(pin("b"))])
        await settle()

        assert {A, B} == peer.ipfs.pins.keys()


async def test_unnamed_pin_that_the_operator_names_after_an_upgrade_of_kubo_stays(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        peer.ipfs.version = OLD_KUBO
        await peer.until_idle()

    async with running(tmp_path) as peer:
        peer.ipfs.pins[A] = KuboPin("recursive", "mine")
        await peer.until_idle()

        assert A in peer.ipfs.pins


async def test_pin_that_became_recursive_stays_after_the_operator_made_it_again(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a", max_depth=0)) as peer:
        await peer.until_idle()
        peer.consensus.pin(pin("a"))
        await peer.until(lambda: peer.ipfs.is_recursive(A))
        peer.ipfs.pins[A] = KuboPin("recursive")
        peer.consensus.unpin(pin("a"))
        await settle()

        assert A in peer.ipfs.pins


async def test_update_does_not_rename_a_direct_pin_of_the_operator(
    tmp_path, autojump_clock
) -> None:
    """In a new history, the tracker takes over each pin that has the name of this peer."""
    async with running(tmp_path, pin("b")) as peer:
        await peer.until_idle()
        peer.ipfs.pins[A] = KuboPin("direct", "mine")
        peer.consensus.pin(pin("a", pin_update=B))
        await peer.until(lambda: peer.ipfs.is_recursive(A))

        assert "mine" == peer.ipfs.names[A]


# -- leftovers

NO_LEFTOVER = {
    "pinned by the operator": lambda peer: peer.ipfs.set_pin(A, KuboPin("recursive", "mine")),
    "pinned by a user": lambda peer: peer.consensus.pin(pin("a")),
    "uploaded": start_upload,
}


@pytest.mark.parametrize("change", NO_LEFTOVER.values(), ids=NO_LEFTOVER)
async def test_leftover_that_is_needed_again_during_its_removal_stays(
    tmp_path, autojump_clock, change
) -> None:
    async def change_during_the_question() -> None:
        await trio.sleep(0.5)
        change(peer)

    kubo = await earlier_run(tmp_path, pin("a"))
    async with running(tmp_path, ipfs=kubo, history=NEW_HISTORY) as peer:
        await peer.until_idle()
        peer.ipfs.script("pin/ls", delay_s=1)
        peer.nursery.start_soon(change_during_the_question)

        with pytest.raises(IPFSError, match="no leftover"):
            await remove_leftover(peer)
        assert A in peer.ipfs.pins


async def test_upload_whose_commit_may_arrive_is_no_leftover(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        await peer.until_idle()
        await upload(peer, OutcomeUnknown)

        with pytest.raises(IPFSError, match="no leftover"):
            await remove_leftover(peer)
        assert A in peer.ipfs.pins


async def test_leftover_stays_until_kubo_was_compared_with_the_pinset(
    tmp_path, autojump_clock
) -> None:
    kubo = await earlier_run(tmp_path, pin("a"))
    async with running(tmp_path, ipfs=kubo, history=NEW_HISTORY) as peer:
        peer.ipfs.script("pin/ls", delay_s=60, only=lambda request: not request.cids)
        await settle()

        with pytest.raises(ProposalRefused):
            await remove_leftover(peer)
        assert A in peer.ipfs.pins


async def test_leftover_stays_if_the_peer_loses_its_leader_after_the_sync(
    tmp_path, autojump_clock
) -> None:
    async def sync_and_lose_leader(**_) -> None:
        peer.consensus.raft.is_in_sync = False

    kubo = await earlier_run(tmp_path, pin("a"))
    async with running(tmp_path, ipfs=kubo, history=NEW_HISTORY) as peer:
        await peer.until_idle()
        peer.consensus.wait_for_sync = sync_and_lose_leader

        with pytest.raises(ProposalRefused):
            await remove_leftover(peer)
        assert A in peer.ipfs.pins
