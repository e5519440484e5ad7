"""A peer keeps uploaded content pinned while the cluster may still commit the pin."""

import shutil
from functools import partial

import pytest
import trio

from pinstate.pin import PinMode
from raft_over_libp2p.errors import NoLeader, OutcomeUnknown, ProposalRefused
from tests.support.kubo.model import KuboPin
from tests.support.node.tracker_rig import on_other_peer, pin, running
from tests.support.waiting import eventually
from tests.unit.node.tracker.steps import (
    NEW_HISTORY,
    OLD_KUBO,
    A,
    adopt,
    earlier_run,
    settle,
    start_upload,
    until_command,
    upload,
)


@pytest.mark.parametrize("is_batched", [False, True])
@pytest.mark.parametrize(("error", "kept"), [(NoLeader, set()), (OutcomeUnknown, {A})])
async def test_upload_is_unpinned_only_if_its_commit_has_surely_failed(
    tmp_path, autojump_clock, error, kept, is_batched
) -> None:
    async with running(tmp_path) as peer:
        await upload(peer, error, is_batched=is_batched)
        await settle()

        assert kept == peer.ipfs.pins.keys()
        assert bool(kept) == peer.tracker.is_newly_pinned(A)


@pytest.mark.parametrize("is_batched", [False, True])
async def test_upload_in_doubt_keeps_a_pin_that_was_removed_meanwhile(
    tmp_path, autojump_clock, is_batched
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        peer.nursery.start_soon(partial(upload, peer, OutcomeUnknown, 3, is_batched=is_batched))
        for change in peer.consensus.pin, peer.consensus.unpin:
            await trio.sleep(1)
            change(pin("a"))
        await settle()

        assert A in peer.ipfs.pins


@pytest.mark.parametrize("commit_s", [0, 2], ids=["afterwards", "meanwhile"])
async def test_refused_upload_spares_another_one_in_doubt(
    tmp_path, autojump_clock, commit_s
) -> None:
    async with running(tmp_path) as peer:
        peer.nursery.start_soon(upload, peer, OutcomeUnknown, commit_s)
        await trio.sleep(1)
        await upload(peer, NoLeader)
        await settle()

        assert A in peer.ipfs.pins


async def test_refused_upload_spares_one_from_before_the_restart(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        await upload(peer, OutcomeUnknown)

    async with running(tmp_path, ipfs=peer.ipfs) as peer:
        await settle()
        assert A in peer.ipfs.pins
        await upload(peer, NoLeader)
        await settle()

        assert A in peer.ipfs.pins


@pytest.mark.parametrize("is_adopted", [False, True])
async def test_refused_upload_spares_a_direct_leftover(
    tmp_path, autojump_clock, is_adopted
) -> None:
    async with running(tmp_path) as peer:
        if is_adopted:
            peer.ipfs.pins[A] = KuboPin("direct", "mine")
        await adopt(peer, pin("a", max_depth=0))
        await settle()

    async with running(tmp_path, ipfs=peer.ipfs, history=NEW_HISTORY) as peer:
        await upload(peer, NoLeader)
        await settle()

        assert A in peer.ipfs.pins


async def test_refused_upload_in_a_batch_spares_a_leftover(tmp_path, autojump_clock) -> None:
    kubo = await earlier_run(tmp_path, pin("a"))
    async with running(tmp_path, ipfs=kubo, history=NEW_HISTORY) as peer:
        await upload(peer, NoLeader, is_batched=True)
        await settle()

        assert A in peer.ipfs.pins


@pytest.mark.parametrize("is_adopted", [False, True])
async def test_upload_in_doubt_keeps_a_direct_pin_that_was_removed_meanwhile(
    tmp_path, autojump_clock, is_adopted
) -> None:
    async with running(tmp_path) as peer:
        if is_adopted:
            peer.ipfs.pins[A] = KuboPin("direct", "mine")
        await adopt(peer, pin("a", max_depth=0))
        await settle()
        peer.nursery.start_soon(upload, peer, OutcomeUnknown, 2)
        await trio.sleep(1)
        peer.consensus.unpin(pin("a"))
        await settle()

        assert {A: PinMode.RECURSIVE} == peer.ipfs.pinned


@pytest.mark.parametrize("is_batched", [False, True])
@pytest.mark.parametrize("names", ["a", "ab"])
async def test_upload_during_an_unpin_is_pinned_after_it(
    tmp_path, autojump_clock, names, is_batched
) -> None:
    async with running(tmp_path, *map(pin, names)) as peer:
        await peer.until_idle()
        peer.ipfs.script("pin/rm", delay_s=1)
        peer.consensus.unpin(*map(pin, names))
        await until_command(peer.ipfs, "pin/rm")
        await upload(peer, OutcomeUnknown, 2, is_batched=is_batched)

        assert {A} == peer.ipfs.pins.keys()


@pytest.mark.parametrize("depth", [-1, 0], ids=["recursive", "direct"])
async def test_upload_of_pinned_content_is_no_new_copy(tmp_path, autojump_clock, depth) -> None:
    """Members do not verify a new copy. Content that was pinned before the upload may be damaged."""
    async with running(tmp_path, pin("a", max_depth=depth)) as peer:
        await peer.until_idle()
        assert peer.tracker.is_newly_pinned(A)
        await upload(peer, NoLeader)

        assert not peer.tracker.is_newly_pinned(A)


async def test_peer_that_was_never_in_sync_refuses_an_upload(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        peer.consensus.is_ready = trio.Event()

        with pytest.raises(ProposalRefused, match="not in sync"):
            await upload(peer, OutcomeUnknown)


async def test_uploads_share_no_call_on_a_kubo_without_names(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        peer.ipfs.version = OLD_KUBO
        await peer.until_idle()
        await upload(peer, OutcomeUnknown, is_batched=True)

        assert {A: ""} == peer.ipfs.names, "a batch would have given the pin a name"


async def test_uploaded_leftover_awaits_its_commit_after_another_client_pins_and_unpins_it(
    tmp_path, autojump_clock
):
    kubo = await earlier_run(tmp_path, pin("a"))
    async with running(tmp_path, ipfs=kubo, history=NEW_HISTORY) as peer:
        await peer.until_idle()
        peer.nursery.start_soon(upload, peer, OutcomeUnknown, 3)
        for change in peer.consensus.pin, peer.consensus.unpin:
            await trio.sleep(1)
            change(pin("a"))
        await settle()

    assert A in kubo.pins


@pytest.mark.parametrize("max_depth", [-1, 0], ids=["recursive", "direct"])
async def test_uploaded_leftover_that_another_client_has_unpinned_outlasts_a_kill(
    tmp_path, autojump_clock, max_depth
):
    folder, killed = tmp_path / "running", tmp_path / "killed"
    folder.mkdir()
    kubo = await earlier_run(folder, pin("a", max_depth=max_depth))
    async with running(folder, ipfs=kubo, history=NEW_HISTORY) as peer:
        await peer.until_idle()
        start_upload(peer)
        for change in peer.consensus.pin, peer.consensus.unpin:
            await trio.sleep(1)
            change(pin("a"))
        shutil.copytree(folder, killed)
    async with running(killed, ipfs=kubo, history=NEW_HISTORY) as peer:
        await settle()

        assert (True, 0) == (A in kubo.pins, peer.tracker.owned_pins.leftover_count)


async def test_upload_of_a_direct_leftover_awaits_its_commit_if_it_begins_during_a_slow_write(
    tmp_path, autojump_clock
):
    direct, disk = pin("a", max_depth=0), trio.Lock()
    kubo = await earlier_run(tmp_path, direct)
    async with running(tmp_path, ipfs=kubo, history=NEW_HISTORY) as peer:
        await peer.until_idle()
        record = peer.tracker.tables.record

        async def write_slowly(writes, write=record.write_all, **options):
            async with disk:
                await trio.sleep(0.5)
                await write(writes, **options)

        record.write_all = write_slowly
        peer.consensus.pin(on_other_peer(direct))
        await eventually(disk.locked)
        peer.nursery.start_soon(upload, peer, OutcomeUnknown, 3)
        await trio.sleep(2)
        peer.consensus.unpin(direct)
        await trio.sleep(8)

        assert (True, 0) == (A in kubo.pins, peer.tracker.owned_pins.leftover_count)
