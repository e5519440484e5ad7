"""When the tracker gives up a copy: histories, moves, the operator's pins, uploads and leftovers."""

import sqlite3
from contextlib import closing, suppress
from dataclasses import replace

import pytest
import trio

from node import limits
from node.consensus.history import History
from node.errors import IPFSError
from node.tracker.interface import TrackerStatus
from pinstate.log_op import LogOp
from pinstate.pin import NANOSECONDS_PER_S, PinMode
from pinstate.state import PinState
from raft_over_libp2p.errors import InconsistentState, NoLeader, OutcomeUnknown
from tests.support.kubo.model import KuboPin
from tests.support.node.tracker_rig import CONFIG, HISTORY, OTHER, cid, on_other_peer, pin, running

A, B = cid("a"), cid("b")
NEW = History(log_id="new log", cluster_id="new cluster", opened_index=5)
UNDER_GO = replace(HISTORY, cluster_id="")


async def _daemon_with(folder, *pins, history=HISTORY):
    """Return an IPFS daemon on which an earlier run of the tracker has made ``pins``."""
    async with running(folder, *pins, history=history) as peer:
        await peer.until_idle()
    return peer.ipfs


async def _leftovers(peer) -> set[bytes]:
    count = peer.tracker.owned_pins.leftover_count
    listed = {found async for batch in peer.tracker.owned_pins.leftovers() for found, _ in batch}
    assert len(listed) == count
    return listed


# -- histories


@pytest.mark.slow
@pytest.mark.parametrize(
    ("before", "after", "leftovers"),
    [
        pytest.param(HISTORY, HISTORY, set(), id="restart"),
        pytest.param(
            HISTORY, replace(NEW, cluster_id="cluster", opened_index=0), set(), id="added again"
        ),
        pytest.param(UNDER_GO, UNDER_GO, set(), id="restart under Go"),
        pytest.param(UNDER_GO, HISTORY, set(), id="first Python leader"),
        pytest.param(HISTORY, NEW, {A}, id="new cluster"),
        pytest.param(UNDER_GO, replace(NEW, cluster_id=""), {A}, id="empty folder under Go"),
        pytest.param(HISTORY, replace(HISTORY, opened_index=4), {A}, id="old copy of the log"),
    ],
)
async def test_absence_is_evidence_only_in_the_same_history(
    tmp_path, autojump_clock, before, after, leftovers
) -> None:
    ipfs = await _daemon_with(tmp_path, pin("a"), pin("b"), history=before)

    async with running(tmp_path, pin("b"), ipfs=ipfs, history=after) as peer:
        await peer.until_idle()
        peer.consensus.unpin(pin("b"))
        await trio.sleep(10)

        assert leftovers == ipfs.pinned.keys() == await _leftovers(peer)


@pytest.mark.parametrize(("history", "leftovers"), [(HISTORY, set()), (NEW, {A})])
async def test_pin_that_a_backup_calls_expired_becomes_a_leftover(
    tmp_path, autojump_clock, history, leftovers
) -> None:
    ipfs = await _daemon_with(tmp_path, pin("a"), pin("b"))
    expired = [pin(name).replace(expire_at=NANOSECONDS_PER_S) for name in "ab"]

    async with running(tmp_path, *expired, ipfs=ipfs, history=history) as peer:
        await peer.until_idle()
        peer.consensus.pin(pin("b"))  # The operator extends it in time.
        await trio.sleep(10)
        peer.consensus.unpin(*expired)
        await trio.sleep(10)

        assert leftovers == ipfs.pinned.keys() == await _leftovers(peer)


@pytest.mark.slow
async def test_record_of_the_last_release_names_no_history(tmp_path, autojump_clock) -> None:
    with closing(sqlite3.connect(tmp_path / "pinned")) as database, database:
        database.execute("CREATE TABLE pinned (cid BLOB PRIMARY KEY) WITHOUT ROWID")
        database.executemany("INSERT INTO pinned VALUES (?)", [(A,), (B,), (cid("never made"),)])

    async with running(tmp_path, pin("b")) as peer:
        peer.ipfs.pins = dict.fromkeys((A, B), KuboPin("recursive"))
        peer.ipfs.stop()
        await trio.sleep(5)
        peer.consensus.unpin(pin("b"))
        peer.ipfs.start()
        await peer.until_idle()

        assert {A} == peer.ipfs.pinned.keys() == await _leftovers(peer)
        assert "pin leftovers" in (await peer.tracker.status(A)).error


@pytest.mark.slow
async def test_lost_record_is_restored_from_the_names_of_the_pins(tmp_path, autojump_clock) -> None:
    ipfs = await _daemon_with(tmp_path, pin("a"), pin("b"))
    (tmp_path / "pinned").unlink()

    async with running(tmp_path, pin("b"), ipfs=ipfs) as peer:
        await peer.until_idle()
        peer.consensus.unpin(pin("b"))
        await trio.sleep(10)

        assert {A} == ipfs.pinned.keys() == await _leftovers(peer)


@pytest.mark.parametrize("is_managed", [True, False])
async def test_pins_of_an_earlier_identity_are_taken_over_only_on_a_managed_kubo(
    tmp_path, autojump_clock, is_managed
) -> None:
    async with running(tmp_path, pin("b")) as peer:
        peer.tracker.histories._ipfs.kubo = object() if is_managed else None
        peer.ipfs.pins[A] = peer.ipfs.pins[B] = KuboPin("recursive", f"raft-node {OTHER}")
        peer.ipfs.pins[cid("c")] = KuboPin("recursive", "raft-node manual")
        await peer.until_idle()
        peer.consensus.unpin(pin("b"))
        await trio.sleep(10)

        assert ({A} if is_managed else set()) == await _leftovers(peer)
        assert {A, cid("c")} | (set() if is_managed else {B}) == peer.ipfs.pinned.keys()


async def test_leftover_is_removed_on_request_unless_it_was_adopted(
    tmp_path, autojump_clock
) -> None:
    ipfs = await _daemon_with(tmp_path, pin("a"), pin("b"))
    async with running(tmp_path, ipfs=ipfs, history=NEW) as peer:
        await peer.until_idle()
        peer.consensus.unseen = [LogOp.pin(pin("b"))]

        with pytest.raises(IPFSError, match="no leftover"):
            await peer.tracker.owned_pins.remove_leftover(B)
        await peer.tracker.owned_pins.remove_leftover(A)
        await peer.until_idle()

        assert {B} == ipfs.pinned.keys()
        assert set() == await _leftovers(peer)


@pytest.mark.slow
async def test_removal_waits_until_the_peer_is_in_sync(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a"), pin("b")) as peer:
        await peer.until_idle()
        peer.consensus.raft.is_in_sync = False
        peer.consensus.unpin(pin("a"), pin("b"))
        peer.consensus.unseen = [LogOp.pin(pin("a"))]
        await trio.sleep(100)
        assert TrackerStatus.UNPIN_QUEUED is await peer.status("b")

        peer.consensus.raft.is_in_sync = True
        await peer.until_idle()

        assert [[B]] == [request.cids for request in peer.ipfs.requests("pin/rm")]


async def test_inconsistent_pinset_is_no_evidence(tmp_path, autojump_clock) -> None:
    def state():
        raise InconsistentState("an entry could not be applied")

    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        peer.consensus.state, peer.consensus.pins = state, PinState()
        peer.consensus.apply(None)

        assert "could not be applied" in (await peer.until_failed("a")).error
        assert {A} == peer.ipfs.pinned.keys()


async def test_archive_keeps_removed_pins_also_after_the_setting_is_gone(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a"), unpin_disable=True) as peer:
        await peer.until_idle()
        peer.consensus.unpin(pin("a"))
        await trio.sleep(10)
        assert "unpin_disable" in (await peer.tracker.status(A)).error
        with pytest.raises(IPFSError, match="unpin_disable"):
            await peer.tracker.owned_pins.remove_leftover(A)

    async with running(tmp_path, ipfs=peer.ipfs) as peer:
        await peer.until_idle()

        assert {A} == await _leftovers(peer)


# -- moves


@pytest.mark.slow
async def test_copy_stays_until_enough_holders_have_it_also_after_a_restart(
    tmp_path, autojump_clock
) -> None:
    moved = pin(
        "a", allocations=(OTHER.multihash, b"c"), replication_factor_min=2, replication_factor_max=2
    )
    async with running(tmp_path, moved, ipfs=await _daemon_with(tmp_path, pin("a"))) as peer:
        peer.holders.lacking = {b"c"}
        await trio.sleep(100)
        assert {A} == peer.ipfs.pinned.keys()
        assert TrackerStatus.REMOTE is await peer.status("a")

        peer.holders.lacking.clear()
        await peer.until_idle()

        assert {} == peer.ipfs.pinned


async def _move_away_until_unpinning(peer) -> None:
    """Allocate the pin "a" to another member, and return while the IPFS daemon removes it."""
    await peer.until_idle()
    peer.ipfs.script("pin/rm", delay_s=5, outlives_client=True)
    peer.consensus.pin(on_other_peer(pin("a")))
    await peer.until(lambda: peer.ipfs.commands[-1] == "pin/rm")


async def test_remote_pin_shows_no_attempt_while_its_copy_is_removed(
    tmp_path, autojump_clock
) -> None:
    """A Go peer reports no attempts for a pin that is allocated to others, even while it unpins."""
    async with running(tmp_path, pin("a")) as peer:
        await _move_away_until_unpinning(peer)

        info = await peer.tracker.status(A)

        assert (TrackerStatus.REMOTE, 0, "") == (info.status, info.attempts, info.error)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "status"), [("pin", TrackerStatus.PIN_QUEUED), ("unpin", TrackerStatus.UNPINNING)]
)
async def test_pin_is_remote_only_while_it_is_allocated_to_others(
    tmp_path, autojump_clock, change, status
) -> None:
    """If a holder reports its own pin as remote, other members conclude that it has no IPFS daemon."""
    async with running(tmp_path, pin("a")) as peer:
        await _move_away_until_unpinning(peer)

        getattr(peer.consensus, change)(pin("a"))

        assert status is await peer.status("a")


@pytest.mark.slow
async def test_stored_pin_is_pinned_while_all_workers_are_busy(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        peer.ipfs.pin_s = 3600
        peer.consensus.pin(*map(pin, range(CONFIG.concurrent_pins)))
        await trio.sleep(5)

        peer.consensus.pin(pin("a"), pin("b"))

        assert [TrackerStatus.PINNED, TrackerStatus.PIN_QUEUED] == [
            await peer.status(n) for n in "ab"
        ]
        assert {A: TrackerStatus.PINNED} == await peer.statuses(TrackerStatus.PINNED)
        assert {B: TrackerStatus.PIN_QUEUED} == await peer.statuses(TrackerStatus.PIN_QUEUED)


@pytest.mark.slow
async def test_pin_that_finishes_during_a_status_request_is_not_called_lost(
    tmp_path, autojump_clock, monkeypatch
) -> None:
    async with running(tmp_path) as peer:
        await peer.until_idle()

        async def late_answer(_cid: bytes) -> None:
            monkeypatch.undo()
            await peer.until_idle()

        monkeypatch.setattr(peer.tracker._ipfs, "held", late_answer)
        peer.consensus.pin(pin("a"))

        assert TrackerStatus.PINNING is await peer.status("a")
        assert TrackerStatus.PINNED is await peer.status("a")


async def test_copy_that_is_removed_during_a_status_request_is_not_called_pinned(
    tmp_path, autojump_clock, monkeypatch
) -> None:
    """Another member would give up its copy in reliance on that status."""
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        ask = peer.tracker._ipfs.held

        async def outdated_answer(asked: bytes):
            monkeypatch.undo()
            held = await ask(asked)
            peer.consensus.unpin(pin("a"))
            await peer.until(lambda: not peer.ipfs.pinned)
            await peer.until_idle()
            peer.consensus.pin(pin("a"))
            peer.tracker._share.catch_up()
            return held

        monkeypatch.setattr(peer.tracker._ipfs, "held", outdated_answer)

        assert TrackerStatus.PIN_QUEUED is await peer.status("a")


@pytest.mark.slow
async def test_unpin_loses_its_error_when_the_peer_is_in_sync_again(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        peer.ipfs.script("pin/rm", delay_s=60, outlives_client=True)
        peer.consensus.raft.is_in_sync = False
        peer.consensus.unpin(pin("a"))
        await trio.sleep(1)
        assert "not in sync" in (await peer.tracker.status(A)).error

        peer.consensus.raft.is_in_sync = True
        await trio.sleep(30)

        info = await peer.tracker.status(A)
        assert (TrackerStatus.UNPINNING, "") == (info.status, info.error)


async def test_unpin_says_that_it_waits_for_an_upload(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        await peer.until_idle()
        with trio.move_on_after(1):
            async with peer.tracker.upload_pins.keep(A):
                await trio.sleep_forever()
        await trio.sleep(1)

        assert "an upload may still need" in (await peer.tracker.status(A)).error


async def test_pin_that_returns_at_the_restart_after_a_full_disk_is_removed(
    tmp_path, autojump_clock
) -> None:
    """A restored pin may lack its blocks, and Kubo's garbage collection fails while it stays."""
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        health, half_removed = peer.tracker._ipfs.health, peer.ipfs.pins.pop(A)
        health.needs_restart = True
        peer.consensus.unpin(pin("a"))
        await trio.sleep(60)
        assert peer.ipfs.calls.total() < 200  # The unpin backs off.
        assert "until it restarts" in (await peer.tracker.status(A)).error

        peer.ipfs.pins[A], health.needs_restart = half_removed, False
        # A member makes this call when it sees that Kubo has restarted.
        await peer.tracker.retry_refused()
        await peer.until_idle()

        assert {} == peer.ipfs.pins


async def test_confirmation_is_void_if_the_pin_came_back_meanwhile(
    tmp_path, autojump_clock
) -> None:
    """The other member may have given up its copy in reliance on this one."""
    here = pin("a")
    async with running(tmp_path, here) as peer:
        await peer.until_idle()
        peer.holders.answer_s = 4
        for version in (on_other_peer(here), here, on_other_peer(here)):
            peer.consensus.pin(version)
            await trio.sleep(1)
            peer.holders.lacking = {OTHER.multihash}
        await trio.sleep(60)

        assert {A} == peer.ipfs.pinned.keys()


@pytest.mark.slow
async def test_old_confirmation_is_no_evidence(tmp_path, autojump_clock) -> None:
    others = [pin(n) for n in range(limits.CONCURRENT_UNPINS)]
    async with running(tmp_path, pin("a"), *others) as peer:
        await peer.until_idle()
        peer.ipfs.script("pin/rm", delay_s=30, outlives_client=True)
        peer.consensus.unpin(*others)
        await trio.sleep(1)
        peer.consensus.pin(on_other_peer(pin("a")))
        await trio.sleep(5)

        peer.holders.lacking = {OTHER.multihash}
        await trio.sleep(60)

        assert {A} == peer.ipfs.pinned.keys()


async def test_direct_pin_elsewhere_is_no_copy_of_a_recursive_one(tmp_path, autojump_clock) -> None:
    ipfs = await _daemon_with(tmp_path, pin("a"))

    async with running(tmp_path, on_other_peer(pin("a", max_depth=0)), ipfs=ipfs) as peer:
        await peer.until_idle()

        assert {A: PinMode.RECURSIVE} == ipfs.pinned


# -- the operator's pins


@pytest.mark.slow
async def test_content_that_the_operator_adds_for_a_waiting_pin_stays_theirs(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        peer.ipfs.missing = {A}
        await trio.sleep(5.2)
        peer.ipfs.missing, peer.ipfs.pins[A] = set(), KuboPin("recursive")
        await peer.until_idle()

        peer.consensus.unpin(pin("a"))
        await trio.sleep(10)

        assert {A} == peer.ipfs.pinned.keys()


async def test_pin_that_inherited_the_name_is_not_taken_at_a_restart(
    tmp_path, autojump_clock
) -> None:
    ipfs = await _daemon_with(tmp_path, pin("a"))
    ipfs.pins[B] = KuboPin("recursive", ipfs.names[A])

    async with running(tmp_path, pin("a"), ipfs=ipfs) as peer:
        await peer.until_idle()

        assert set() == await _leftovers(peer)


@pytest.mark.slow
async def test_peer_that_is_not_in_sync_does_not_announce_an_unpin(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, ipfs=await _daemon_with(tmp_path, pin("a"))) as peer:
        peer.consensus.is_ready, peer.consensus.raft.is_in_sync = trio.Event(), False

        assert TrackerStatus.CLUSTER_ERROR is await peer.status("a")


@pytest.mark.parametrize(
    ("version", "depth", "name"), [("0.42.0", -1, ""), ("0.42.0", -1, "mine"), ("0.30.0", 0, "")]
)
async def test_pin_that_the_operator_makes_again_stays(
    tmp_path, autojump_clock, version, depth, name
) -> None:
    async with running(tmp_path, pin("a", max_depth=depth), pin("b")) as peer:
        peer.ipfs.version = version
        await peer.until_idle()
        peer.ipfs.pins[A] = KuboPin("recursive", name)

        peer.consensus.unpin(pin("a"), pin("b"))
        await trio.sleep(10)

        assert {A} == peer.ipfs.pinned.keys()
        assert "did not make that pin" in (await peer.tracker.status(A)).error


async def test_direct_pin_of_the_operator_stays_after_it_became_recursive(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        peer.ipfs.pins[A] = KuboPin("direct", "mine")
        await peer.until_idle()

        peer.consensus.unpin(pin("a"))
        await trio.sleep(10)

        assert ({A: PinMode.RECURSIVE}, {A: "mine"}) == (peer.ipfs.pinned, peer.ipfs.names)


async def test_daemon_that_just_stopped_is_not_called_free_of_a_pin(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path) as peer:
        await peer.until_idle()
        peer.ipfs.stop()

        assert "was not checked" in (await peer.tracker.status(A)).error


# -- uploads


@pytest.mark.slow
@pytest.mark.parametrize(("error", "is_kept"), [(NoLeader, False), (OutcomeUnknown, True)])
async def test_pin_of_a_failed_upload_stays_while_its_commit_may_arrive(
    tmp_path, autojump_clock, error, is_kept
) -> None:
    async with running(tmp_path) as peer:
        with suppress(error):
            async with peer.tracker.upload_pins.keep(A):
                await trio.sleep(limits.UPLOAD_IN_DOUBT_S + 40)
                assert A in peer.ipfs.pinned
                raise error("no answer")
        await trio.sleep(5)
        assert is_kept == (A in peer.ipfs.pinned)

        await peer.until_idle()

        assert {} == peer.ipfs.pinned


@pytest.mark.slow
async def test_pin_of_an_interrupted_upload_is_removed_late(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        with trio.move_on_after(5):
            async with peer.tracker.upload_pins.keep(A):
                await trio.sleep_forever()

    async with running(tmp_path, ipfs=peer.ipfs) as peer:
        await trio.sleep(60)
        assert {A} == peer.ipfs.pinned.keys()
        await peer.until_idle()

        assert {} == peer.ipfs.pinned


@pytest.mark.slow
async def test_failed_upload_does_not_remove_a_leftover(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, ipfs=await _daemon_with(tmp_path, pin("a")), history=NEW) as peer:
        async with peer.tracker.upload_pins.keep(A):
            pass
        await peer.until_idle()

        assert {A} == await _leftovers(peer)


# -- content that nobody provides


@pytest.mark.slow
async def test_pin_whose_first_block_is_late_counts_as_one_attempt(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        peer.ipfs.missing = {A}
        await trio.sleep(5)
        assert {} == peer.ipfs.pinned
        peer.ipfs.missing = set()
        await peer.until_idle()

        activity = peer.tracker._ipfs.activity
        assert ({A}, 1, 0) == (peer.ipfs.pinned.keys(), activity.pin_adds, activity.pin_add_errors)


@pytest.mark.slow
async def test_all_pins_without_a_provider_fail_although_most_wait_for_a_worker(
    tmp_path, autojump_clock
) -> None:
    pins = [pin(n) for n in range(50)]
    async with running(tmp_path, *pins, pin_timeout_s=20) as peer:
        peer.ipfs.missing = {p.cid for p in pins}
        await trio.sleep(38)

        assert 50 == len(await peer.statuses(TrackerStatus.PIN_ERROR)) == peer.tracker.failures[0]
        activity = peer.tracker._ipfs.activity
        assert 50 <= activity.pin_add_errors <= activity.pin_adds

        for provided in pins:
            peer.ipfs.missing.remove(provided.cid)
            await peer.tracker.recover(provided.cid)
            await trio.sleep(0.1)
            assert provided.cid in peer.ipfs.pinned
