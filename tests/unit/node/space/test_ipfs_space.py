"""How a peer measures its IPFS daemon, notices a full disk, and probes it."""

import errno
import sqlite3
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from keys.peer_id import PeerID
from node.account.garbage import SizeTotals
from node.account.space import SpaceAccount
from node.errors import Cause, IPFSError, IPFSUnavailable
from node.ipfs.blocks import RepoStat
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.disk import DISK_IS_FULL, PROBE_BYTES
from node.ipfs.repo_info import REPO_SIZE, encode_repo_stat
from node.ipfs.store import StoreConnector
from node.rpc.peer_report import DiskReport, SpaceReport
from node.space.advice import DISK_FULL, LIMIT_REACHED, STORE_FULL, advice
from node.space.disk_probe import PAUSES
from node.space.disk_space import DiskSpace
from node.space.ipfs_space import CHECK_S, CURRENT_S, FRESH_S, PAUSE_FACTOR, IPFSSpace, space_report
from node.tracker.ownership.pin_record import PinRecord
from node.tracker.parts import TrackerParts, parts_of
from node.work.task import run_all
from raft_over_libp2p.errors import DiskFull
from tests.support.kubo import stocked
from tests.support.kubo.client import CONFIG
from tests.support.kubo.scripted import canned
from tests.support.kubo.stocked import StockedKubo, stocked_kubo
from tests.support.node.accounts import account_of
from tests.support.node.fakes import A, space_of
from tests.support.node.tracker_rig import pin, running

OWN = PeerID.parse(A)
CID = stocked.cid("data")
NO_SPACE = "write /ipfs/blocks/.temp/temp-1: no space left on device"
RETURN_S = 15
"""The longest time from freeing disk space until the pins that failed on the full disk are stored."""
JOURNAL_FAILED = "pin: write /ipfs/datastore/000003.log: no space left on device"


@pytest.fixture(autouse=True)
def _small_probes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.ipfs.disk.PROBE_BYTES", 100)


@asynccontextmanager
async def measured(
    flag: Path | None = None,
) -> AsyncIterator[tuple[StockedKubo, IPFSDaemon, IPFSSpace]]:
    async with stocked_kubo() as (kubo, ipfs), trio.open_nursery() as nursery:
        space = space_of(ipfs, flag)
        nursery.start_soon(run_all, space.tasks)
        yield kubo, ipfs, space
        nursery.cancel_scope.cancel()


async def fill(kubo: StockedKubo, ipfs: IPFSDaemon) -> None:
    kubo.is_full = True
    with pytest.raises(IPFSError):
        await ipfs.pin(CID, max_depth=-1)


async def _body() -> AsyncIterator[bytes]:
    yield b"--a\r\n\r\ndata\r\n--a--"


async def _add(ipfs: IPFSDaemon) -> None:
    async for _ in ipfs.add(_body(), "multipart/form-data; boundary=a", {}):
        pass


# -- refusals

WRITES = {
    "pin": ("pin/add", lambda ipfs: ipfs.pin(CID, max_depth=-1)),
    "batch": ("pin/add", lambda ipfs: ipfs.pin_present([CID], name="")),
    "root": ("block/get", lambda ipfs: ipfs.fetch_block(CID)),
    "links": ("dag/get", lambda ipfs: ipfs.links(CID, is_offline=False)),
    "add": ("add", _add),
    "car": ("dag/import", lambda ipfs: ipfs.import_car(_body())),
    "put": ("block/put", lambda ipfs: ipfs.put_blocks([(CID, b"data")])),
}


@pytest.mark.parametrize("is_trailer", [False, True])
@pytest.mark.parametrize("path", WRITES)
async def test_refused_write_makes_the_member_full(
    autojump_clock, path: str, is_trailer: bool
) -> None:
    async def refuse(*_: object) -> AsyncIterator[dict]:
        if is_trailer:
            yield {}
        raise IPFSError(NO_SPACE)

    command, write = WRITES[path]
    async with measured() as (kubo, ipfs, space):
        kubo.script(command, refuse)

        with pytest.raises(IPFSError, match=f"^{DISK_IS_FULL}: {NO_SPACE}"):
            await write(ipfs)

        assert DISK_FULL == space.why_full()


async def test_refusal_inside_a_streamed_answer_makes_the_member_full(autojump_clock) -> None:
    async with measured() as (kubo, ipfs, space):
        kubo.script("refs", lambda _: canned({"Ref": "", "Err": NO_SPACE}))
        with pytest.raises(IPFSError):
            await ipfs.fetch_small([CID], print)

        assert space.account.is_full


@pytest.mark.slow
async def test_kubo_whose_journal_has_failed_is_full_until_its_restart(autojump_clock) -> None:
    async with measured() as (kubo, ipfs, space):
        await ipfs.identity()
        ipfs.disk.note_error(JOURNAL_FAILED)
        await trio.sleep(5 * PAUSES.longest_s)
        assert "restart Kubo" in space.why_full()

        kubo.stop()
        await trio.sleep(1)
        kubo.start()
        await ipfs.identity()
        await trio.sleep(PAUSES.longest_s + 1)
        assert not space.account.is_full


async def test_successful_pin_shows_a_restart_that_a_proxy_has_hidden(autojump_clock) -> None:
    async with measured() as (_, ipfs, space):
        await ipfs.identity()
        ipfs.disk.note_error(JOURNAL_FAILED)
        await trio.sleep(PAUSES.longest_s + 1)
        assert space.account.is_full

        await ipfs.pin(CID, max_depth=-1)
        await trio.sleep(PAUSES.longest_s + 1)
        assert not space.account.is_full


async def test_error_that_quotes_a_path_is_no_refusal(autojump_clock) -> None:
    async with measured() as (kubo, ipfs, space):
        kubo.script("resolve", error="no link named /ipns/a/no space left on device")
        with pytest.raises(IPFSError):
            await ipfs.resolve("/ipns/a/no space left on device")

        assert not space.account.is_full


@pytest.mark.long
@pytest.mark.slow
async def test_full_disk_is_noticed_beside_a_thousand_dead_pins(tmp_path, autojump_clock) -> None:
    dead = [pin(f"dead {number}") for number in range(1000)]
    async with running(tmp_path, *dead) as peer:
        kubo, ipfs = peer.ipfs, peer.tracker._ipfs
        kubo.missing = {each.cid for each in dead}
        space = IPFSSpace(ipfs, account_of(ipfs), replace(parts_of(peer.tracker), sizes=None))
        peer.nursery.start_soon(run_all, space.tasks)
        await trio.sleep(5)
        kubo.is_full = True
        peer.consensus.pin(pin("refused"))

        await trio.sleep(130)

        assert (1001, DISK_FULL) == (peer.tracker.failures[0], space.why_full())
        error = (await peer.tracker.status(dead[-1].cid)).error
        assert f"{DISK_IS_FULL}, or no connected IPFS peer provides it" in error


# -- probes


@pytest.mark.slow
async def test_disk_stays_full_until_a_probe_succeeds_and_probes_are_paced(
    autojump_clock,
) -> None:
    async with measured() as (kubo, ipfs, space):
        await trio.sleep(100)
        assert "block/put" not in kubo.commands
        await fill(kubo, ipfs)

        await trio.sleep(10 * PAUSES.longest_s)
        assert (0, 60) == (space.report().free_bytes, kubo.commands.count("block/put"))
        assert not space.tasks[0].total_failures

        kubo.is_full = False
        await trio.sleep(RETURN_S)
        assert "" == space.why_full()
        await trio.sleep(10 * PAUSES.longest_s)
        assert 61 == kubo.commands.count("block/put")


@pytest.mark.slow
async def test_room_retries_only_the_refused_pins(tmp_path, autojump_clock) -> None:
    refused, malformed = pin("refused"), pin("malformed")
    async with running(tmp_path) as peer:
        kubo = peer.ipfs
        peer.nursery.start_soon(
            run_all,
            IPFSSpace(
                peer.tracker._ipfs, account_of(peer.tracker._ipfs), parts_of(peer.tracker)
            ).tasks,
        )
        kubo.is_full, kubo.unpinnable = True, {malformed.cid}
        peer.consensus.pin(refused, malformed)
        await trio.sleep(2)

        kubo.is_full = False
        await trio.sleep(PAUSES.first_s)

        assert [refused.cid] == list(kubo.pinned)
        assert 1 == (await peer.tracker.status(malformed.cid)).attempts


@pytest.mark.slow
@pytest.mark.parametrize("is_stall", [True, False], ids=["stall", "record"])
async def test_room_retries_a_pin_that_failed_without_an_error_of_kubo(
    tmp_path, autojump_clock, monkeypatch, is_stall: bool
) -> None:
    async with running(tmp_path) as peer:
        await peer.until_idle()
        peer.tracker._ipfs.disk.note_error(NO_SPACE)
        if is_stall:
            peer.ipfs.incomplete = {CID}
        else:
            monkeypatch.setattr(PinRecord, "add", AsyncMock(side_effect=DiskFull("no room")))
        peer.consensus.pin(pin("data"))
        await peer.until(lambda: getattr(peer.tracker._operations.get(CID), "has_failed", False))
        peer.ipfs.incomplete = set()
        monkeypatch.undo()

        await peer.tracker.retry_refused()
        await trio.sleep(2)

        assert [CID] == list(peer.ipfs.pinned)


async def test_exit_of_a_managed_kubo_on_a_full_disk_is_a_refusal(autojump_clock) -> None:
    async with stocked_kubo() as (_, ipfs):
        with pytest.raises(IPFSUnavailable) as raised, ipfs.disk.watching("block/put", {}):
            raise IPFSUnavailable(f"the managed Kubo is down: {NO_SPACE}")

    assert Cause.NO_SPACE in raised.value.causes


@pytest.mark.slow
async def test_probe_runs_soon_after_the_recovery_of_one_pin(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        space = IPFSSpace(
            peer.tracker._ipfs, account_of(peer.tracker._ipfs), parts_of(peer.tracker)
        )
        peer.nursery.start_soon(run_all, space.tasks)
        peer.ipfs.is_full = True
        peer.consensus.pin(refused := pin("refused"))
        await trio.sleep(40)  # The next probe is due at 45 s.

        peer.ipfs.is_full = False
        await peer.tracker.recover(refused.cid)
        await trio.sleep(1)

        assert not space.account.is_full


@pytest.mark.slow
async def test_each_probe_writes_several_mb_of_new_data(monkeypatch) -> None:
    monkeypatch.undo()
    async with stocked_kubo() as (kubo, ipfs):
        cids = {*await ipfs.probe_disk(), *await ipfs.probe_disk()}

        assert [4_000_000] * 2 == [len(kubo.blocks[cid]) for cid in cids]


@pytest.mark.parametrize("cause", ["collection", "collection by hand"])
async def test_probe_runs_soon_after_a_collection(autojump_clock, cause: str) -> None:
    async with measured() as (kubo, ipfs, space):
        kubo.overhead_bytes = 2 * PROBE_BYTES
        await fill(kubo, ipfs)
        await trio.sleep(138)  # The next probe is due at 145 s.

        kubo.is_full = False
        if cause == "collection":
            assert [CID] == [block.cid async for block in ipfs.collect_garbage()]
        else:
            kubo.overhead_bytes = 0
        await trio.sleep(0.1 if cause == "collection" else CHECK_S + 0.1)

        assert not space.account.is_full


@pytest.mark.slow
async def test_successful_probes_leave_little_garbage_if_writes_keep_failing(
    autojump_clock,
) -> None:
    async with measured() as (kubo, ipfs, space):
        for _ in range(120):
            ipfs.disk.note_error(NO_SPACE)
            await trio.sleep(30)
        assert space.account.is_full
        assert len(kubo.blocks) <= 10

        assert [block async for block in ipfs.collect_garbage()]
        await trio.sleep(3)

        assert not space.account.is_full


async def test_full_disk_is_remembered_across_a_restart(autojump_clock, tmp_path: Path) -> None:
    flag = tmp_path / "full"
    async with measured(flag) as (kubo, ipfs, _):
        await fill(kubo, ipfs)

    async with measured(flag) as (kubo, _, space):
        kubo.is_full = True
        await trio.sleep(1)
        assert space.account.is_full

        kubo.is_full = False
        await trio.sleep(PAUSES.first_s)
        assert (False, False) == (space.account.is_full, flag.exists())


async def test_store_is_full_from_a_refused_pin_until_it_has_free_space(
    autojump_clock, nursery
) -> None:
    async def refuse(_cid: str) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    async def free_bytes() -> int:
        return store.free

    store = SimpleNamespace(pin=refuse, free_bytes=free_bytes, verify=None, free=99)
    config = replace(CONFIG, node_multiaddr="")
    async with StoreConnector.open_store(store, config, OWN) as ipfs:
        space = space_of(ipfs)
        nursery.start_soon(run_all, space.tasks)
        with pytest.raises(IPFSError):
            await ipfs.pin(CID)
        await trio.sleep(100)
        assert (STORE_FULL, SpaceReport(free_bytes=0)) == (space.why_full(), space.report())

        store.free = 100
        await trio.sleep(PAUSES.longest_s)
        assert not space.account.is_full


@pytest.mark.slow
async def test_store_that_refuses_the_same_pin_gets_it_ever_more_rarely(
    autojump_clock, nursery
) -> None:
    refuse = AsyncMock(side_effect=OSError(errno.ENOSPC, "No space left on device"))
    store = SimpleNamespace(pin=refuse, free_bytes=AsyncMock(return_value=10**9), verify=None)
    async with StoreConnector.open_store(store, replace(CONFIG, node_multiaddr=""), OWN) as ipfs:
        nursery.start_soon(run_all, space_of(ipfs).tasks)
        with trio.move_on_after(3600):
            while True:
                if not account_of(ipfs).is_disk_full:
                    with pytest.raises(IPFSError):
                        await ipfs.pin(CID, max_depth=-1)
                await trio.sleep(1)
    assert 5 < refuse.call_count < 15


# -- the disk of the peer's folder


def fail_record(monkeypatch: pytest.MonkeyPatch, code: int) -> None:
    """Fail each transaction of the record of pins with SQLite's ``code``."""
    error = sqlite3.OperationalError("cannot write")
    error.sqlite_errorcode = code

    def commit(_record: PinRecord, transaction, _index: object) -> None:
        transaction.error = error

    monkeypatch.setattr(PinRecord, "_commit", commit)


def watch_space(peer) -> IPFSSpace:
    ipfs = peer.tracker._ipfs
    space = IPFSSpace(ipfs, account_of(ipfs), parts_of(peer.tracker))
    peer.nursery.start_soon(run_all, space.tasks)
    return space


@pytest.mark.parametrize(
    "code", [sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR_WRITE], ids=["full", "quota"]
)
async def test_pins_and_unpins_that_the_record_refused_are_retried_without_a_measurement(
    tmp_path, autojump_clock, monkeypatch, code: int
) -> None:
    old, new = pin("old"), pin("new")
    async with running(tmp_path, old) as peer:
        watch_space(peer)
        await peer.until_idle()
        with monkeypatch.context() as patches:
            fail_record(patches, code)
            # A peer at its quota falls out of sync, and then makes no check that would report an outage.
            patches.setattr(PinRecord, "check_writable", AsyncMock())
            peer.consensus.pin(new)
            peer.consensus.unpin(old)
            await trio.sleep(200)
            assert 1 <= (await peer.tracker.status(new.cid)).attempts <= 1 + 200 / CHECK_S
            assert new.cid not in peer.ipfs.pinned

        await trio.sleep(RETURN_S)

        assert ([new.cid], 0) == (list(peer.ipfs.pinned), peer.tracker.failures[0])


async def test_failed_pin_is_retried_only_after_the_folder_has_stayed_free(
    tmp_path, autojump_clock, monkeypatch
) -> None:
    consensus = SimpleNamespace(database=None, raft=SimpleNamespace(is_disk_full=False))
    disk, is_full = DiskSpace(consensus, []), True
    monkeypatch.setattr(disk, "_measure", lambda _: DiskReport(is_full=is_full))
    monkeypatch.setattr("trio.to_thread.run_sync", AsyncMock(side_effect=lambda call, **_: call()))
    async with running(tmp_path) as peer:
        disk.found_full.listen(watch_space(peer).note_full_folder)
        peer.nursery.start_soon(run_all, disk.tasks)
        await peer.until_idle()
        with monkeypatch.context() as patches:
            fail_record(patches, sqlite3.SQLITE_FULL)
            peer.consensus.pin(pin("data"))
            for is_full in [False, True] * 30:  # noqa: B007 - the measurement reads it
                await trio.sleep(2)
        assert 1 == (await peer.tracker.status(CID)).attempts

        is_full = False
        await trio.sleep(RETURN_S)

        assert [CID] == list(peer.ipfs.pinned)


async def test_space_in_the_folder_ends_the_long_pause_of_a_disk_that_was_full_again(
    autojump_clock,
) -> None:
    async with measured() as (_, ipfs, space):
        for pause_s in (5, 10, 20):
            ipfs.disk.note_error(NO_SPACE)
            await trio.sleep(pause_s - 1)
            assert space.account.is_full
            await trio.sleep(2)
            assert not space.account.is_full

        ipfs.disk.note_error(NO_SPACE)
        space.note_full_folder()
        await trio.sleep(RETURN_S)

        assert not space.account.is_full


# -- measurements


async def test_callers_share_a_size_that_is_at_most_a_second_old(autojump_clock) -> None:
    async with measured() as (kubo, _, space):
        for tick in range(100):
            kubo.overhead_bytes = tick
            assert tick - (await space.repo_stat()).size_bytes <= 10 * FRESH_S
            await trio.sleep(0.1)

        assert kubo.commands.count("repo/stat") <= 10


async def test_size_after_a_collection_is_new_even_if_the_daemon_is_slow(autojump_clock) -> None:
    async with measured() as (kubo, ipfs, space):
        kubo.script("repo/stat", delay_s=7)
        await trio.sleep(35)
        kubo.overhead_bytes = 1
        assert not [block async for block in ipfs.collect_garbage()]

        assert 1 == (await space.repo_stat()).size_bytes


@pytest.mark.slow
@pytest.mark.parametrize("stat_s", [7, 40])
async def test_slow_daemon_is_asked_rarely_and_delays_no_caller(
    autojump_clock, stat_s: int
) -> None:
    async with measured() as (kubo, _, space):
        kubo.script("repo/stat", delay_s=stat_s)
        await space.repo_stat()
        with trio.move_on_after(4 * (1 + PAUSE_FACTOR) * stat_s):
            while True:
                with trio.fail_after(FRESH_S + 0.1):
                    await space.repo_stat()
                assert 10 == space.report().used_bytes
                await trio.sleep(5)

        assert kubo.commands.count("repo/stat") <= 6


@pytest.mark.parametrize("stat_s", [0, 7])
async def test_daemon_that_stops_is_an_error_at_once_and_none_after_its_start(
    autojump_clock, stat_s: int
) -> None:
    async with measured() as (kubo, _, space):
        kubo.script("repo/stat", delay_s=stat_s)
        await trio.sleep(31)
        await space.repo_stat()

        for _ in range(2):
            kubo.stop()
            await trio.sleep(0.01)
            with trio.fail_after(0.1), pytest.raises(IPFSUnavailable):
                await space.repo_stat()
            await trio.sleep(2)

        kubo.start()
        with trio.fail_after(stat_s + 0.1):
            assert 10 == (await space.repo_stat()).size_bytes


async def test_daemon_that_hangs_gives_no_size(autojump_clock) -> None:
    async with measured() as (kubo, ipfs, space):
        await ipfs.recent.identity()
        await trio.sleep(2)
        kubo.freeze()

        with pytest.raises(trio.TooSlowError), trio.fail_after(30):
            await space.repo_stat()


async def test_limit_is_noticed_soon_after_a_write(autojump_clock) -> None:
    async with measured() as (kubo, ipfs, space):
        await trio.sleep(1)
        kubo.overhead_bytes = kubo.limit_bytes
        await ipfs.pin(CID, max_depth=-1)
        await trio.sleep(CHECK_S)

        assert LIMIT_REACHED == space.why_full()


@pytest.mark.parametrize("is_managed", [True, False])
async def test_negative_size_is_unknown_and_only_new_blocks_fill_the_member(
    autojump_clock, caplog, is_managed: bool
) -> None:
    async with measured() as (kubo, ipfs, space):
        space.account.is_enforced, kubo.limit_bytes = is_managed, 1000
        for count, size_bytes in ((-300, 0), (-5000, 0), (-4001, 999), (-4000, 1000)):
            kubo.overhead_bytes = 2**64 + count
            await trio.sleep(2 * FRESH_S)

            assert size_bytes == (await space.repo_stat()).size_bytes
            assert (size_bytes == 1000) == space.account.is_full
            assert SpaceReport(free_bytes=1000 - size_bytes, limit_bytes=1000) == space.report()
        assert 1 == caplog.text.count("diskUsage.cache")

        kubo.overhead_bytes = 10
        assert 5010 == (await ipfs.repo_stat()).size_bytes


async def test_size_is_known_again_after_the_restart_of_kubo(autojump_clock) -> None:
    async with measured() as (kubo, ipfs, space):
        await ipfs.identity()
        kubo.overhead_bytes = 2**64 - 5000
        await space.repo_stat()

        kubo.stop()
        await trio.sleep(1)
        kubo.overhead_bytes = 10
        kubo.start()
        await ipfs.identity()
        await trio.sleep(CURRENT_S + 1)

        assert 10 == space.report().used_bytes


async def test_floor_holds_although_the_size_is_negative(autojump_clock) -> None:
    async with measured() as (kubo, _, space):
        space.account.is_enforced, kubo.overhead_bytes = True, 2**64 - 5000
        await space.repo_stat()

        for free_bytes, is_full in ((150, False), (100, True)):
            space.account.note_disk(free_bytes, 100)
            assert is_full == space.account.is_full


def test_negative_size_of_another_member_is_unknown() -> None:
    stat = REPO_SIZE.reply.decode(encode_repo_stat(RepoStat(size_bytes=2**64 - 1, max_bytes=100)))

    report = space_report(stat, None, is_store=False, is_disk_full=False)

    assert not stat.is_at_limit
    assert SpaceReport(free_bytes=100, limit_bytes=100) == report


@pytest.mark.parametrize("is_full", [True, False])
async def test_stalled_pin_names_the_limit_as_a_possible_cause(
    tmp_path, autojump_clock, is_full
) -> None:
    async with running(tmp_path) as peer:
        peer.tracker._account.note_size(10, 11 - is_full)
        peer.ipfs.incomplete = {CID}
        peer.consensus.pin(pin("data"))
        await peer.until(lambda: peer.tracker.failures[0])

        assert is_full == (
            "the IPFS daemon is full, or no" in (await peer.tracker.status(CID)).error
        )


# -- advice


@pytest.mark.parametrize(
    ("pinned_bytes", "unsized_pins", "is_disk_full", "collects", "step"),
    [
        (10, 0, False, False, "not pinned; run `raft-node ipfs gc`"),
        (10, 0, False, True, "not pinned; wait for the automatic collection"),
        (10, 0, True, True, "not pinned; run `raft-node ipfs gc`"),
        (95, 0, False, True, "`raft-node pin rebalance`, raise StorageMax, or remove pins and run"),
        (95, 0, True, False, "free space, add a member"),
        (10, 1, False, False, "add a member"),
        (10, 1, False, True, "wait for the automatic collection"),
        (None, None, False, False, "add a member"),
    ],
)
def test_advice_names_the_step_that_helps(
    pinned_bytes: int | None,
    unsized_pins: int | None,
    is_disk_full: bool,
    collects: bool,
    step: str,
) -> None:
    totals = None if pinned_bytes is None else SizeTotals(pinned_bytes, 1, unsized_pins, 0)
    account = SpaceAccount(is_enforced=False, totals=lambda: totals)
    account.size_bytes, account.is_disk_full = 100, is_disk_full

    text = advice(account, collects=collects)

    assert step in text
    assert "`raft-node ipfs gc`" in text
    assert len(text) <= 160


async def test_pins_that_a_full_disk_has_failed_are_retried_above_the_floor(autojump_clock) -> None:
    retried = []

    async def retry_refused(cause) -> None:
        retried.append(cause)

    async with stocked_kubo() as (_, ipfs), trio.open_nursery() as nursery:
        account_of(ipfs).is_enforced = True
        space = IPFSSpace(
            ipfs,
            account_of(ipfs),
            TrackerParts(tracker=None, retry_failed=None, retry_refused=retry_refused),
        )
        nursery.start_soon(run_all, space.tasks)
        for free_bytes, expected in ((0, []), (150, [Cause.NO_SPACE])):
            account_of(ipfs).note_disk(free_bytes, 100)
            await trio.sleep(60)
            assert expected == retried
        assert 50 == space.report().free_bytes
        nursery.cancel_scope.cancel()
