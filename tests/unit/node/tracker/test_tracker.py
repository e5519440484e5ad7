"""The pin tracker follows the pinset, also while its IPFS daemon has faults."""

import errno
import sqlite3
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from random import Random
from shutil import copytree

import pytest
import trio
from multiaddr import Multiaddr

from node.tracker.interface import TrackerStatus
from node.tracker.ownership.pin_record import PinRecord
from node.tracker.tracker import IPFSTracker
from pinstate.cid import cid_text
from pinstate.log_op import LogOp
from pinstate.pin import PinMode, PinType
from pinstate.state import PinState
from raft_over_libp2p.errors import DiskFull, NotAMember, StorageError
from tests.support.kubo.model import KuboPin
from tests.support.kubo.stocked import MALFORMED, PEER_IDS, stocked_kubo
from tests.support.node.accounts import account_of
from tests.support.node.tracker_rig import (
    CONFIG,
    OWN,
    FakeConsensus,
    cid,
    no_sources,
    on_other_peer,
    pin,
    recorded,
    running,
)

# -- following the pinset


@pytest.mark.slow
async def test_new_pin_is_pinned_on_the_daemon(tmp_path: Path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        peer.consensus.pin(pin("a"))
        await peer.until_pinned("a")
        await peer.until_idle()

        assert TrackerStatus.PINNED is await peer.status("a")


@pytest.mark.slow
async def test_unpinned_content_is_unpinned_on_the_daemon(tmp_path: Path, autojump_clock) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_pinned("a")

        peer.consensus.unpin(pin("a"))
        await peer.until(lambda: not peer.ipfs.pinned)
        await peer.until_idle()

        assert TrackerStatus.UNPINNED is await peer.status("a")


async def test_peer_without_an_ipfs_daemon_leaves_all_content_to_others(
    tmp_path: Path, autojump_clock
) -> None:
    async with running(tmp_path) as peer:
        await peer.until_idle()
        peer.tracker._ipfs.is_configured = False
        peer.consensus.pin(pin("a"))

        assert {cid("a"): TrackerStatus.REMOTE} == await peer.statuses()


@pytest.mark.slow
async def test_only_allocated_content_is_pinned(tmp_path: Path, autojump_clock) -> None:
    remote = on_other_peer(pin("remote"))
    mine = on_other_peer(pin("mine")).replace(allocations=(OWN.multihash,))
    meta = pin("meta", type=PinType.META)
    async with running(tmp_path, mine, remote, meta) as peer:
        await peer.until_pinned("mine")
        await peer.until_idle()

        assert {
            mine.cid: TrackerStatus.PINNED,
            remote.cid: TrackerStatus.REMOTE,
            meta.cid: TrackerStatus.SHARDED,
        } == await peer.statuses()
        assert {mine.cid} == peer.ipfs.pinned.keys()


async def test_content_whose_allocation_moves_is_unpinned(tmp_path: Path, autojump_clock) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_pinned("a")

        peer.consensus.pin(on_other_peer(pin("a")))

        await peer.until(lambda: not peer.ipfs.pinned)
        assert TrackerStatus.REMOTE is await peer.status("a")


@pytest.mark.slow
async def test_pin_is_cancelled_when_its_allocation_moves(tmp_path: Path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        peer.ipfs.pin_s = 1000
        peer.consensus.pin(pin("a"))
        await peer.until(lambda: peer.ipfs.pinning == [cid("a")])

        peer.consensus.pin(on_other_peer(pin("a")))
        with trio.fail_after(5):
            await peer.until_idle()

        assert [] == peer.ipfs.pinning
        assert {} == peer.ipfs.pinned


@pytest.mark.slow
async def test_content_pinned_again_while_it_is_unpinned_stays_pinned(
    tmp_path: Path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_pinned("a")
        await peer.until_idle()
        peer.ipfs.script("pin/rm", delay_s=5, outlives_client=True)

        peer.consensus.unpin(pin("a"))
        await trio.sleep(1)
        peer.consensus.pin(pin("a"))
        await trio.sleep(10)
        await peer.until_idle()

        assert {cid("a")} == peer.ipfs.pinned.keys()


@pytest.mark.slow
async def test_recursive_pin_never_becomes_direct(tmp_path: Path, autojump_clock) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_pinned("a")

        peer.consensus.pin(pin("a", max_depth=0, mode=PinMode.DIRECT))

        await trio.sleep(10)

        assert {cid("a"): PinMode.RECURSIVE} == peer.ipfs.pinned
        assert TrackerStatus.PINNED is await peer.status("a")


@pytest.mark.slow
async def test_running_pin_with_a_new_name_goes_on(tmp_path: Path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        peer.ipfs.pin_s = 100
        peer.consensus.pin(pin("a"))
        await peer.until(lambda: peer.ipfs.pinning == [cid("a")])

        peer.consensus.pin(pin("a").replace(name="new"))
        await peer.until_idle()

        assert 1 == peer.ipfs.commands.count("pin/add")


async def test_new_version_is_pinned_from_the_old_one(tmp_path: Path, autojump_clock) -> None:
    async with running(tmp_path, pin("old")) as peer:
        await peer.until_pinned("old")

        peer.consensus.pin(pin("new", pin_update=cid("old")))
        await peer.until_pinned("old", "new")

        assert 1 == peer.ipfs.commands.count("pin/update")


async def test_origins_of_a_pin_are_connected(tmp_path: Path, autojump_clock) -> None:
    address = f"/ip4/10.0.0.2/tcp/4001/p2p/{PEER_IDS[1]}"
    async with running(tmp_path) as peer:
        peer.ipfs.pin_s = 1  # A pin that needs no fetch does not wait for the connection.
        peer.consensus.pin(pin("a", origins=(b"malformed", Multiaddr(address).to_bytes())))
        await peer.until_pinned("a")

        assert [[address]] == [r.arguments for r in peer.ipfs.requests("swarm/connect")]


@pytest.mark.slow
async def test_removed_peer_stops_pinning_and_keeps_its_content(
    tmp_path: Path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_pinned("a")
        peer.ipfs.missing.add(cid("b"))
        peer.consensus.pin(pin("b"))
        await peer.until(lambda: peer.ipfs.pinning == [cid("b")])

        peer.consensus.shut_down()
        await peer.has_ended.wait()
        await peer.until(lambda: not peer.ipfs.pinning)

        assert {cid("a")} == peer.ipfs.pinned.keys()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
async def test_daemon_holds_the_pinset_after_random_changes_and_faults(
    tmp_path: Path, autojump_clock, seed: int
) -> None:
    random = Random(seed)
    own = pin("own")
    async with running(tmp_path) as peer:
        peer.ipfs.pins[own.cid] = KuboPin("recursive")
        peer.ipfs.script("pin/rm", delay_s=0.3, outlives_client=True)
        for _ in range(100):
            peer.ipfs.pin_s = random.choice([0, 0.2, 5])
            changed = random.choice([own, *(pin(n) for n in range(4))])
            match random.randrange(10):
                case 0:
                    peer.ipfs.stop()
                case 1 | 2:
                    peer.ipfs.start()
                case 3:
                    peer.consensus.pins = peer.consensus.pins.apply([LogOp.unpin(changed)])
                    peer.consensus.apply(None)
                case 4:
                    peer.consensus.pin(on_other_peer(changed))
                case 5 | 6:
                    peer.consensus.unpin(changed)
                case 7:
                    peer.consensus.pin(changed.replace(max_depth=0, mode=PinMode.DIRECT))
                case _:
                    peer.consensus.pin(changed)
            await trio.sleep(random.choice([0, 0, 0.1, 0.5, 3]))
        peer.ipfs.start()
        await trio.sleep(5)
        await peer.until_idle()

        wanted = {p.cid: p.mode for p in peer.consensus.pins.list() if p.is_everywhere}
        wanted[own.cid] = PinMode.RECURSIVE
        assert wanted.keys() == peer.ipfs.pinned.keys()
        assert all(mode in {wanted[c], PinMode.RECURSIVE} for c, mode in peer.ipfs.pinned.items())


# -- comparing


async def test_missing_pins_are_made_at_the_start(tmp_path: Path, autojump_clock) -> None:
    async with running(tmp_path, pin("a"), pin("b")) as peer:
        peer.ipfs.pins[cid("a")] = KuboPin("recursive")
        await peer.until_pinned("b")
        await peer.until_idle()

        assert not any(cid("a") in request.cids for request in peer.ipfs.requests("pin/add"))


@pytest.mark.slow
async def test_nothing_is_compared_before_the_peer_is_in_sync(
    tmp_path: Path, autojump_clock
) -> None:
    """An old pinset may lack pins that must stay."""
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_pinned("a")
    async with running(tmp_path, ipfs=peer.ipfs) as restarted:
        restarted.consensus.is_ready = trio.Event()
        await trio.sleep(60)

        restarted.consensus.pin(pin("a"))
        restarted.consensus.is_ready.set()
        await restarted.until_idle()

        assert "pin/rm" not in restarted.ipfs.commands


@pytest.mark.slow
async def test_peer_that_is_removed_while_it_starts_stores_pins_after_its_return(
    tmp_path: Path, autojump_clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def removed(_consensus: object) -> None:
        raise NotAMember("this peer was removed")

    monkeypatch.setattr("tests.support.node.tracker_rig.FakeConsensus.ready", removed)
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_pinned("a")

        assert "pin/add" in peer.ipfs.commands


@pytest.mark.slow
async def test_pins_removed_while_the_peer_was_down_are_unpinned(
    tmp_path: Path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a"), pin("b")) as peer:
        await peer.until_pinned("a", "b")
        await peer.until_idle()

    async with running(tmp_path, pin("b"), ipfs=peer.ipfs) as restarted:
        await restarted.until(lambda: cid("a") not in restarted.ipfs.pinned)
        await restarted.until_idle()

        assert {cid("b")} == restarted.ipfs.pinned.keys()


async def test_pins_of_the_operator_are_never_removed(tmp_path: Path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        peer.ipfs.pins |= {cid("a"): KuboPin("recursive"), cid("b"): KuboPin("recursive")}
        peer.consensus.pin(pin("a"))
        await peer.until_idle()

        peer.consensus.unpin(pin("a"))
        await peer.until_idle()

        assert {cid("a"), cid("b")} == peer.ipfs.pinned.keys()


@pytest.mark.slow
async def test_pinset_is_compared_after_a_snapshot_replaced_it(
    tmp_path: Path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_pinned("a")

        peer.consensus.pins = PinState([pin("b")])
        peer.consensus.apply(None)

        await peer.until(lambda: peer.ipfs.pinned.keys() == {cid("b")})


# -- faults of the daemon


@pytest.mark.slow
async def test_pins_wait_for_a_daemon_that_is_down(tmp_path: Path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        await peer.until_idle()
        peer.ipfs.stop()
        await trio.sleep(10)
        peer.consensus.pin(pin("a"))
        await trio.sleep(600)
        waiting = await peer.tracker.status(cid("a"))

        peer.ipfs.start()
        with trio.fail_after(10):
            await peer.until_pinned("a")

        assert TrackerStatus.PIN_QUEUED is waiting.status
        assert "IPFS daemon does not answer" in waiting.error


@pytest.mark.slow
async def test_status_is_an_error_while_the_daemon_is_down(tmp_path: Path, autojump_clock) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_pinned("a")
        await peer.until_idle()
        peer.ipfs.stop()
        await trio.sleep(10)

        one = await peer.tracker.status(cid("a"))
        every = [info async for info in peer.tracker.status_all()]

        assert TrackerStatus.CLUSTER_ERROR is one.status
        assert one.error.startswith("the IPFS daemon does not answer")
        assert [replace(one, since=0)] == [replace(info, since=0) for info in every]


async def test_daemon_that_hangs_is_reported(tmp_path: Path, autojump_clock) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_pinned("a")
        await peer.until_idle()
        peer.ipfs.freeze()

        with trio.fail_after(15):
            info = await peer.tracker.status(cid("a"))

        assert TrackerStatus.CLUSTER_ERROR is info.status
        assert "did not answer within 10 s" in info.error


@pytest.mark.slow
async def test_running_pin_continues_when_the_daemon_restarts(
    tmp_path: Path, autojump_clock
) -> None:
    async with running(tmp_path) as peer:
        peer.ipfs.pin_s = 30
        peer.consensus.pin(pin("a"))
        await peer.until(lambda: bool(peer.ipfs.pinning))

        peer.ipfs.stop()
        await trio.sleep(5)
        peer.ipfs.start()

        await peer.until_pinned("a")


@pytest.mark.slow
async def test_empty_daemon_in_place_of_the_old_one_gets_all_pins(
    tmp_path: Path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a"), pin("b")) as peer:
        await peer.until_pinned("a", "b")

        peer.ipfs.id, peer.ipfs.pins = PEER_IDS[1], {}
        peer.ipfs.start()

        with trio.fail_after(10):
            await peer.until_pinned("a", "b")


@pytest.mark.slow
async def test_full_disk_of_the_daemon_is_reported_and_recovered(
    tmp_path: Path, autojump_clock
) -> None:
    async with running(tmp_path) as peer:
        peer.ipfs.is_full = True
        peer.consensus.pin(pin("a"))
        failed = await peer.until_failed("a")

        peer.ipfs.is_full = False
        queued = await peer.tracker.recover(cid("a"))
        await peer.until_pinned("a")

        assert (TrackerStatus.PIN_ERROR, 1) == (failed.status, failed.attempts)
        assert "no space left on device" in failed.error
        assert TrackerStatus.PIN_QUEUED is queued.status


@pytest.mark.slow
async def test_content_that_cannot_be_pinned_is_an_error(tmp_path: Path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        peer.ipfs.unpinnable.add(cid("a"))

        peer.consensus.pin(pin("a"), pin("b"))
        await peer.until_pinned("b")
        failed = await peer.until_failed("a")

        assert (TrackerStatus.PIN_ERROR, MALFORMED) == (failed.status, failed.error)
        assert (1, failed.error) == peer.tracker.failures


@pytest.mark.slow
async def test_pins_that_finish_during_a_listing_are_not_called_lost(
    tmp_path: Path, autojump_clock
) -> None:
    async with running(tmp_path) as peer:
        peer.ipfs.pin_s = 1
        peer.consensus.pin(*(pin(n) for n in range(5)))
        await peer.until(lambda: len(peer.ipfs.pinning) == 5)

        listed = []
        async for info in peer.tracker.status_all():
            await peer.until_idle()
            listed.append(info.status)

        assert [TrackerStatus.PINNING] * 5 == listed


@pytest.mark.slow
async def test_pins_lost_by_the_daemon_are_recovered(tmp_path: Path, autojump_clock) -> None:
    async with running(tmp_path, pin("a"), pin("b")) as peer:
        await peer.until_pinned("a", "b")
        await peer.until_idle()
        del peer.ipfs.pins[cid("a")]
        lost = await peer.tracker.status(cid("a"))

        recovered = [info.cid async for info in peer.tracker.recover_all()]
        await peer.until_pinned("a")

        assert TrackerStatus.UNEXPECTEDLY_UNPINNED is lost.status
        assert "the item should be pinned but it is not" == lost.error
        assert [cid("a")] == recovered


# -- content that nobody provides, and many pins


@pytest.mark.slow
async def test_content_that_nobody_provides_does_not_block_new_pins(
    tmp_path: Path, autojump_clock
) -> None:
    async with running(tmp_path) as peer:
        missing = [pin(n) for n in range(100)]
        peer.ipfs.missing = {p.cid for p in missing}
        peer.consensus.pin(*missing)
        await trio.sleep(1)

        peer.consensus.pin(pin("new"))

        with trio.fail_after(4):
            await peer.until_pinned("new")


@pytest.mark.slow
async def test_content_that_nobody_provides_is_pinned_when_somebody_does(
    tmp_path: Path, autojump_clock
) -> None:
    async with running(tmp_path) as peer:
        peer.ipfs.missing.add(cid("a"))
        peer.consensus.pin(pin("a"), *(pin(n) for n in range(20)))
        await trio.sleep(1000)
        waiting = await peer.tracker.status(cid("a"))

        peer.ipfs.missing.clear()
        with trio.fail_after(2):
            await peer.until_pinned("a")

        assert TrackerStatus.PIN_ERROR is waiting.status
        assert "no block arrived for 120 s; no connected IPFS peer provides it" == waiting.error


@pytest.mark.slow
async def test_pin_in_progress_reports_its_blocks(tmp_path: Path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        peer.ipfs.pin_s = 100
        peer.consensus.pin(pin("a"))
        await trio.sleep(50)

        info = await peer.tracker.status(cid("a"))

        assert TrackerStatus.PINNING is info.status
        assert 50 < info.blocks < 110


@pytest.mark.slow
async def test_concurrent_pins_are_limited(tmp_path: Path, autojump_clock) -> None:
    async with running(tmp_path, config=replace(CONFIG, concurrent_pins=2)) as peer:
        peer.ipfs.pin_s = 10
        peer.consensus.pin(*(pin(n) for n in range(5)))
        await trio.sleep(5)

        assert 2 == len(peer.ipfs.pinning)
        assert 3 == peer.tracker.queue_length


async def test_pin_beyond_the_size_of_the_queue_is_an_error(tmp_path: Path, autojump_clock) -> None:
    config = replace(CONFIG, max_pin_queue_size=2)
    async with running(tmp_path, config=config) as peer:
        await peer.until_idle()
        peer.ipfs.stop()
        await trio.sleep(10)
        peer.consensus.pin(*(pin(n) for n in range(3)))

        assert {cid(2)} == (await peer.statuses(TrackerStatus.PIN_ERROR)).keys()
        assert "max_pin_queue_size" in (await peer.tracker.status(cid(2))).error


@pytest.mark.slow
async def test_new_pins_precede_old_ones(tmp_path: Path, autojump_clock) -> None:
    async with running(tmp_path, config=replace(CONFIG, concurrent_pins=1)) as peer:
        peer.ipfs.pin_s = 10
        peer.consensus.pin(*(pin(n, timestamp=1) for n in range(5)))
        await trio.sleep(5)

        peer.consensus.pin(pin("new"))
        info = await peer.tracker.status(cid("new"))
        await peer.until_pinned("new")

        assert info.is_priority
        assert 2 == len(peer.ipfs.pinned)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(300)
async def test_hundred_thousand_pins_at_once(tmp_path: Path, autojump_clock) -> None:
    """The daemon holds them already, so only the work of the tracker counts."""
    pins = [pin(n) for n in range(100_000)]
    async with running(tmp_path, *pins) as peer:
        peer.ipfs.pins = dict.fromkeys((p.cid for p in pins), KuboPin("recursive"))
        await peer.until_idle()


# -- the record


@pytest.mark.slow
async def test_damaged_record_is_replaced_and_keeps_pins(
    tmp_path: Path, autojump_clock, caplog
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_pinned("a")
        await peer.until_idle()
    (tmp_path / "pinned").write_bytes(b"damaged" * 1000)

    async with running(tmp_path, ipfs=peer.ipfs) as restarted:
        await restarted.until_idle()

        assert {cid("a")} == restarted.ipfs.pinned.keys()
    assert "pinned.damaged" in caplog.text


async def test_record_survives_a_crash(tmp_path: Path) -> None:
    with PinRecord.open(tmp_path / "pinned") as record:
        for name in "ab":
            await record.add([cid(name)], PinMode.RECURSIVE, is_named=True, is_upload=False)
        await record.remove(cid("a"))

        copytree(tmp_path, f"{tmp_path}-copy")  # What a crash leaves.

    with PinRecord.open(Path(f"{tmp_path}-copy", "pinned")) as copy:
        assert {cid("b")} == recorded(copy)


async def test_record_takes_over_what_a_go_peer_pinned(tmp_path: Path) -> None:
    (tmp_path / "pinned-by-go").write_text(f"{cid_text(cid('a'))}\n{cid_text(cid('b'))}\n")

    for _ in range(2):
        with PinRecord.open(tmp_path / "pinned") as record:
            assert {cid("a"), cid("b")} == recorded(record)

    assert not (tmp_path / "pinned-by-go").exists()


async def test_pin_that_cannot_be_recorded_is_not_made(tmp_path: Path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        await peer.until_idle()
        with sqlite3.connect(tmp_path / "pinned") as database:
            database.execute(
                "CREATE TRIGGER fails BEFORE INSERT ON pins BEGIN SELECT RAISE(FAIL, 'no'); END"
            )
        database.close()

        peer.consensus.pin(pin("a"))

        assert "cannot write" in (await peer.until_failed("a")).error
        assert {} == peer.ipfs.pinned


async def test_unpin_that_cannot_be_recorded_is_recovered(tmp_path: Path, autojump_clock) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_pinned("a")
        await peer.until_idle()
        with closing(sqlite3.connect(tmp_path / "pinned")) as database:
            database.execute(
                "CREATE TRIGGER fails BEFORE DELETE ON pins BEGIN SELECT RAISE(FAIL, 'no'); END"
            )
            peer.consensus.unpin(pin("a"))
            failed = await peer.until_failed("a")
            database.execute("DROP TRIGGER fails")

        await peer.tracker.recover(cid("a"))
        await peer.until_idle()

        assert TrackerStatus.UNPIN_ERROR is failed.status
        assert TrackerStatus.UNPINNED is await peer.status("a")


async def test_record_that_cannot_be_opened_ends_the_tracker(tmp_path: Path) -> None:
    (tmp_path / "pinned").mkdir()
    async with stocked_kubo() as (_, client):
        tracker = IPFSTracker(
            FakeConsensus(),
            client,
            account_of(client),
            no_sources(),
            CONFIG,
            peername="a",
            record=tmp_path / "pinned",
        )

        with pytest.raises(StorageError, match="cannot read"):
            await tracker.run()


@pytest.mark.parametrize(
    ("code", "kind"),
    [
        (sqlite3.SQLITE_FULL, DiskFull),
        (sqlite3.SQLITE_IOERR_SHMSIZE, DiskFull),
        (sqlite3.SQLITE_IOERR_READ, StorageError),
    ],
)
def test_only_a_lack_of_space_is_reported_as_a_full_disk(tmp_path, monkeypatch, code, kind):
    def connect(*_arguments, **_options):
        error = sqlite3.OperationalError("it failed")
        error.sqlite_errorcode = code
        raise error

    monkeypatch.setattr(sqlite3, "connect", connect)

    with (
        pytest.raises(StorageError, match="it failed") as raised,
        PinRecord.open(tmp_path / "pinned"),
    ):
        pass

    assert raised.type is kind


async def test_tracker_that_starts_on_a_full_disk_waits_for_space(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, autojump_clock
) -> None:
    def touch(_path: Path, mode: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device", mode)

    monkeypatch.setattr(Path, "touch", touch)
    async with running(tmp_path, pin("a")) as peer:
        await trio.sleep(60)
        waiting = await peer.tracker.status(cid("a"))
        monkeypatch.undo()

        assert TrackerStatus.CLUSTER_ERROR is waiting.status
        assert "No space left" in waiting.error
        await peer.until_pinned("a")


async def test_tracker_that_cannot_record_its_history_shows_that_and_retries(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, autojump_clock
) -> None:
    async def enter(*_: object) -> None:
        raise StorageError("cannot write")

    monkeypatch.setattr(PinRecord, "enter", enter)
    async with running(tmp_path, pin("a")) as peer:
        await trio.sleep(200)
        monkeypatch.undo()

        assert ["tracker-start"] == [task.name for task in peer.tracker.tasks if task.is_failing]
        assert "cannot write" == peer.tracker.outage
        await peer.until_pinned("a")
        assert not any(task.is_failing for task in peer.tracker.tasks)
