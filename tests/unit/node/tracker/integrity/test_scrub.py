"""The scrub on a real record of pins, with a verifier and a wall clock that the tests control."""

import shutil
import sqlite3
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass, field, replace
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from node.pinset.pin_clock import PinClock
from node.tracker.integrity.scrub import Scrub
from node.tracker.interface import TrackerStatus
from node.tracker.ownership.damage_marks import DamageMarks
from node.tracker.ownership.pin_record import PinRecord
from node.tracker.pinning.operation import Operation
from node.tracker.pinning.operation_queue import Operations
from node.tracker.share import Share
from node.tracker.verification import Finding, Verification
from node.work.notice import Notice
from node.work.pace import Pace
from pinstate.log_op import LogOp
from pinstate.pin import Pin, PinMode
from pinstate.state import PinState
from raft_over_libp2p.errors import DiskFull
from tests.support.node.tracker_rig import CONFIG, OWN, cid, on_other_peer, pin, running

HOUR_S = 3600.0
EPOCH_S = 1_800_000_000


def old_pins(count: int) -> list[Pin]:
    return [Pin.of(cid(number), timestamp=10**18) for number in range(count)]


@dataclass
class Machine:
    """A member's folder, pinset and verifier, which outlast its runs."""

    folder: Path
    pins: PinState
    wall_offset_s: float = 0
    outage: str = ""
    read_s: dict[bytes, float] = field(default_factory=dict)
    findings: dict[bytes, Finding] = field(default_factory=dict)
    reads: list[tuple[float, bytes]] = field(default_factory=list)
    """When each verification began."""
    healing: set[bytes] = field(default_factory=set)
    fetching: list[Operation] = field(default_factory=list)
    _began: dict[bytes, float] = field(default_factory=dict)

    def clock(self) -> int:
        return int((EPOCH_S + trio.current_time() + self.wall_offset_s) * 1e9)

    def _pin_clock(self) -> PinClock:
        """Return a clock that the other voters correct, once it asks them."""

        async def compare(_wait_s: float) -> None:
            pin_clock.note(pin_clock.read(), EPOCH_S * 10**9)

        pin_clock = PinClock(self.clock)
        pin_clock.compare = compare
        return pin_clock

    def times_of(self, wanted: bytes) -> list[float]:
        return [at for at, each in self.reads if each == wanted]

    def read_since(self, start: float) -> list[bytes]:
        return [each for at, each in self.reads if at >= start]

    async def status(self, _cid: bytes) -> SimpleNamespace:
        return SimpleNamespace(status=TrackerStatus.PINNED)

    async def verify(self, cids, *, max_age_s, wait_s, heals=True):
        now = trio.current_time()
        self.healing.update(cids if heals else ())
        for each in cids:
            if not max_age_s and not heals:
                self._began[each] = now
                self.reads.append((now, each))
        ends = {each: self._began[each] + self.read_s.get(each, 0) for each in cids}
        await trio.sleep_until(min(max(ends.values()), now + wait_s))
        return {
            each: Verification(
                self.findings.get(each, Finding.WHOLE)
                if end <= trio.current_time()
                else Finding.PENDING
            )
            for each, end in ends.items()
        }

    @asynccontextmanager
    async def running(self, interval_s: float = HOUR_S) -> AsyncIterator[Scrub]:
        self._began.clear()
        with PinRecord.open(self.folder / "pins.sqlite", inline=True) as self.record:
            self.damage = DamageMarks(self.clock)
            await self.damage.open(self.record, can_verify=True)
            histories = SimpleNamespace(has_entered=trio.Event())
            histories.has_entered.set()
            self._share = Share(OWN, SimpleNamespace(is_configured=True))
            self._share.catch_up = self._catch_up
            self.stopped = Notice()
            self.operations = Operations(self.folder, pytest.fail)
            scrub = Scrub(
                self,
                self,
                histories,
                self._share,
                self.operations,
                self,
                interval_s=interval_s,
                running=self.fetching,
                status=self.status,
                clock=self.clock,
                pin_clock=self._pin_clock(),
                pace=lambda: Pace(SimpleNamespace(applied_index=0)),
            )
            with closing(self.operations):
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(scrub.run)
                    await trio.sleep(0.001)
                    yield scrub
                    nursery.cancel_scope.cancel()

    def _catch_up(self) -> PinState:
        self._share.state = self.pins
        return self.pins

    async def store(self, *cids: bytes) -> None:
        await self.record.add(cids, PinMode.RECURSIVE, is_named=True, is_upload=False)

    def pin_now(self, name: str) -> bytes:
        self.pins = self.pins.apply([LogOp.pin(Pin.of(cid(name), timestamp=self.clock()))])
        return cid(name)

    def disk(self) -> Path:
        """Return a folder with the record as a power failure would leave it now."""
        return Path(shutil.copytree(self.folder, self.folder / "after-power-failure"))


async def settled(folder: Path, count: int = 20) -> Machine:
    """Return a member whose pins were stored long ago, and were checked a moment ago."""
    machine = Machine(folder, PinState(old_pins(count)))
    with PinRecord.open(folder / "pins.sqlite", inline=True) as machine.record:
        await machine.store(*map(cid, range(count)))
    async with machine.running(1000 * HOUR_S):
        await trio.sleep(1)
    assert count == len(machine.reads)
    machine.reads.clear()
    return machine


def true_age_s(machine: Machine) -> float:
    return trio.current_time() - min({each: at for at, each in machine.reads}.values())


# -- pace


@pytest.mark.slow
@pytest.mark.parametrize("interval_s", [1, 60])
async def test_scrub_verifies_each_own_pin_about_once_in_the_interval(
    tmp_path, autojump_clock, interval_s
) -> None:
    ours, theirs = old_pins(300), on_other_peer(Pin.of(cid("theirs")))
    machine = Machine(tmp_path, PinState([*ours, theirs]))
    async with machine.running(interval_s) as scrub:
        for _ in range(20):
            await trio.sleep(interval_s / 4)
            assert true_age_s(machine) - 1e-3 <= scrub.progress.oldest_check_age_s <= interval_s

    for each in ours[::30]:
        times = machine.times_of(each.cid)
        assert 5 <= len(times) <= 7
        assert max(later - earlier for earlier, later in pairwise(times)) <= interval_s
    assert [] == machine.times_of(theirs.cid)


async def test_scrub_that_is_off_verifies_and_notes_nothing(tmp_path, autojump_clock) -> None:
    machine = Machine(tmp_path, PinState(old_pins(3)))
    async with machine.running(0) as scrub:
        await machine.store(cid(0))
        await trio.sleep(HOUR_S)

        assert ([], None) == (machine.reads, scrub.progress)
        assert [] == machine.record.read("SELECT * FROM scrub_stored")


@pytest.mark.slow
async def test_default_scrub_leaves_an_idle_peer_and_its_new_pins_alone(
    tmp_path, autojump_clock
) -> None:
    machine = await settled(tmp_path)
    async with machine.running(720 * HOUR_S):
        await machine.store(machine.pin_now("new"))
        await trio.sleep(HOUR_S)

        assert ([], []) == (machine.reads, machine.record.read("SELECT * FROM scrub_stored"))


async def test_scrub_rests_nineteen_times_as_long_as_a_huge_dag_took(
    tmp_path, autojump_clock
) -> None:
    first, *others = sorted(map(cid, range(3)))
    machine = Machine(tmp_path, PinState(old_pins(3)), read_s={first: 30})
    async with machine.running(720 * HOUR_S):
        await trio.sleep(700)

    assert [0, 600, 600] == [round(machine.times_of(each)[0]) for each in (first, *others)]


@pytest.mark.slow
async def test_short_interval_shortens_the_rests(tmp_path, autojump_clock) -> None:
    pins = old_pins(10)
    machine = Machine(tmp_path, PinState(pins), read_s=dict.fromkeys(map(cid, range(10)), 2))
    async with machine.running(60) as scrub:
        await trio.sleep(300)

        assert scrub.progress.oldest_check_age_s <= 60


# -- restarts and clocks


@pytest.mark.slow
async def test_scrub_finishes_its_rounds_under_frequent_restarts(tmp_path, autojump_clock) -> None:
    machine = await settled(tmp_path, 6)
    machine.read_s[cid(2)] = HOUR_S  # It never ends between two restarts.
    for _ in range(20):
        async with machine.running(100):
            await trio.sleep(5)
        await trio.sleep(5)

    assert {2, 3} >= {len(machine.times_of(cid(number))) for number in (0, 1, 3, 4, 5)}
    async with machine.running(100) as scrub:
        assert scrub.progress.oldest_check_age_s >= 200


@pytest.mark.slow
async def test_shorter_interval_applies_at_once_and_a_longer_one_keeps_the_age(
    tmp_path, autojump_clock
) -> None:
    machine = await settled(tmp_path)
    await trio.sleep(100)
    async with machine.running(2000 * HOUR_S) as scrub:
        await trio.sleep(10)
        assert ([], 111) == (machine.reads, round(scrub.progress.oldest_check_age_s))
    async with machine.running(60):
        await trio.sleep(1)

    assert set(map(cid, range(20))) == set(machine.read_since(0))


@pytest.mark.slow
@pytest.mark.parametrize("jump_s", [-1e8, -50, 1e8])
@pytest.mark.parametrize("is_running", [True, False])
async def test_jump_of_the_wall_clock_neither_stops_the_scrub_nor_lowers_the_age(
    tmp_path, autojump_clock, jump_s, is_running
) -> None:
    machine = Machine(tmp_path, PinState(old_pins(5)))

    async def watch(scrub: Scrub, seconds: int) -> None:
        for _ in range(seconds // 10):
            age_s = scrub.progress.oldest_check_age_s
            assert age_s is None or age_s >= true_age_s(machine) - 1e-3
            await trio.sleep(10)
        assert true_age_s(machine) <= 100

    async with machine.running(100) as scrub:
        await trio.sleep(30)
        machine.wall_offset_s = jump_s * is_running
        await watch(scrub, 120)
    machine.wall_offset_s = jump_s
    await trio.sleep(40)
    async with machine.running(100) as scrub:
        await watch(scrub, 200)


# -- pins that cannot be checked


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["fails", "hangs"])
async def test_unchecked_pin_keeps_its_age_and_does_not_stop_the_scrub(
    tmp_path, autojump_clock, fault
) -> None:
    machine = await settled(tmp_path, 5)
    if fault == "fails":
        machine.findings[cid(3)] = Finding.NOT_CHECKED
    else:
        machine.read_s[cid(3)] = 200
    async with machine.running(20) as scrub:
        await trio.sleep(100)
        assert 101 <= scrub.progress.oldest_check_age_s
        assert (fault == "fails") == scrub.progress.unchecked
        assert min(len(machine.times_of(cid(number))) for number in (0, 1, 2, 4)) >= 5
        assert len(machine.times_of(cid(3))) <= 15

        machine.findings.clear()
        machine.read_s.clear()
        await trio.sleep(60)
        assert (True, 0) == (scrub.progress.oldest_check_age_s <= 20, scrub.progress.unchecked)


async def test_age_is_unknown_until_every_pin_was_checked_once(tmp_path, autojump_clock) -> None:
    machine = Machine(tmp_path, PinState(old_pins(3)), findings={cid(1): Finding.NOT_CHECKED})
    async with machine.running() as scrub:
        await trio.sleep(10)
        assert (None, 1) == scrub.progress

        machine.findings[cid(1)] = Finding.DAMAGED
        await trio.sleep(20)
        assert (30, {cid(1)}) == (round(scrub.progress.oldest_check_age_s), machine.healing)


async def test_pin_that_is_being_stored_is_checked_afterwards(tmp_path, autojump_clock) -> None:
    machine = Machine(tmp_path, PinState(old_pins(2)), outage="down")
    queued, failed = Operation(cid(0), is_pin=True), Operation(cid(1), is_pin=True)
    failed.fail("no provider")
    async with machine.running() as scrub:
        machine.operations.add(queued)
        machine.operations.add(failed)
        machine.outage = ""
        await trio.sleep(10)
        assert ([], (None, 0)) == (machine.reads, scrub.progress)

        machine.operations.remove(queued)
        await trio.sleep(20)
        assert [cid(0)] == machine.read_since(0)
        assert scrub.progress.oldest_check_age_s is not None


@pytest.mark.slow
async def test_scrub_goes_on_after_the_disk_was_full(tmp_path, autojump_clock, monkeypatch) -> None:
    async def refuse(*_, **__) -> None:
        raise DiskFull("no space")

    machine = await settled(tmp_path, 3)
    async with machine.running(10) as scrub:
        with monkeypatch.context() as patch:
            patch.setattr(PinRecord, "write_all", refuse)
            await trio.sleep(100)
            assert scrub.progress.oldest_check_age_s >= 100
        await trio.sleep(20)
        assert scrub.progress.oldest_check_age_s <= 10


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["cannot check", "no space"])
async def test_scrub_that_cannot_check_or_save_is_failing(
    tmp_path, autojump_clock, monkeypatch, fault
) -> None:
    async def refuse(*_, **__) -> None:
        raise DiskFull("no space")

    machine = await settled(tmp_path, 3)
    machine.read_s = dict.fromkeys(map(cid, range(3)), 0.9)  # Rests lie between the failures.
    async with machine.running(100) as scrub:
        task = scrub.tasks[0]
        with monkeypatch.context() as patch:
            if fault == "no space":
                patch.setattr(PinRecord, "write_all", refuse)
            else:
                patch.setattr(
                    machine, "findings", dict.fromkeys(machine.read_s, Finding.NOT_CHECKED)
                )
            await trio.sleep(300)
            assert (True, True) == (task.is_failing, task.last_error.startswith(fault))
        await trio.sleep(100)
        assert not task.is_failing


@pytest.mark.slow
async def test_other_pins_do_not_hide_a_pin_that_cannot_be_checked(
    tmp_path, autojump_clock, caplog
) -> None:
    machine = await settled(tmp_path)
    machine.findings[cid(0)] = Finding.NOT_CHECKED
    async with machine.running(100) as scrub:
        await trio.sleep(600)
        assert (True, 1) == (scrub.tasks[0].is_failing, caplog.text.count("keeps failing"))
        machine.pins = machine.pins.apply([LogOp.unpin(Pin.of(cid(0)))])
        await trio.sleep(100)
        assert not scrub.tasks[0].is_failing


@pytest.mark.slow
async def test_store_that_turns_out_unable_to_verify_fails_no_task(
    tmp_path, autojump_clock
) -> None:
    machine = await settled(tmp_path, 3)
    machine.findings = dict.fromkeys(map(cid, range(3)), Finding.UNSUPPORTED)
    async with machine.running(100) as scrub:
        await trio.sleep(300)
        assert not scrub.tasks[0].is_failing


# -- what was stored just before a stop


@pytest.mark.slow
async def test_stop_of_the_daemon_makes_suspects_of_all_that_was_stored_lately(
    tmp_path, autojump_clock
) -> None:
    machine = await settled(tmp_path)
    async with machine.running(720 * HOUR_S):
        machine.pin_now("pinned by the operator long ago")
        await machine.store(machine.pin_now("long ago"), cid(1))
        machine.fetching += [Operation(cid(1), is_pin=True)]
        await trio.sleep(600)
        machine.fetching.clear()
        await trio.sleep(20)
        await machine.record.write("INSERT INTO damaged VALUES (?, 0, 'torn')", (cid(2),))
        await machine.record.write("DELETE FROM damaged", ())
        await trio.sleep(20)
        await machine.store(cid(3))
        await trio.sleep(20)
        await machine.store(new := machine.pin_now("new"))
        of_operator = machine.pin_now("pinned by the operator")
        machine.outage = "down"
        machine.stopped.send()
        await trio.sleep(1000)
        assert [] == machine.reads
        machine.outage = ""
        await trio.sleep(10)

    read = machine.read_since(0)
    assert [new, cid(3), cid(2), cid(1)] == [each for each in read if each != of_operator]
    assert of_operator in read


@pytest.mark.slow
async def test_tracker_finds_a_block_that_a_stop_of_its_daemon_tore(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, config=replace(CONFIG, scrub_interval_s=720 * HOUR_S)) as peer:
        await peer.until_idle()
        await trio.sleep(5)
        peer.consensus.pin(pin("a"))
        await peer.until_pinned("a")
        peer.ipfs.torn.add(cid("a"))
        await trio.sleep(20)
        assert 0 == peer.tracker.damage.damaged_count
        peer.ipfs.stop()
        peer.ipfs.start()
        await trio.sleep(10)

        assert 1 == peer.tracker.damage.damaged_count


@pytest.mark.slow
async def test_suspects_come_before_an_overdue_round(tmp_path, autojump_clock) -> None:
    machine = await settled(tmp_path)
    async with machine.running(720 * HOUR_S):
        await machine.store(cid(7))
    await trio.sleep(1000 * HOUR_S)
    async with machine.running(720 * HOUR_S):
        await trio.sleep(1)

    assert (cid(7), 21) == (machine.reads[0][1], len(machine.reads))


@pytest.mark.slow
async def test_power_failure_that_undoes_the_entry_of_a_pin_leaves_it_a_suspect(
    tmp_path, autojump_clock
) -> None:
    machine = await settled(tmp_path)
    async with machine.running(720 * HOUR_S):
        await machine.store(cid(4))
        await trio.sleep(HOUR_S)
        await machine.store(cid(5))
        disk = machine.disk()
        machine.pins = machine.pins.apply([LogOp.pin(old_pins(21)[20])])
        await machine.store(cid(20))
    machine.folder = disk
    await trio.sleep(HOUR_S)
    async with machine.running(720 * HOUR_S):
        await trio.sleep(10)

    assert {cid(5), cid(20)} == set(machine.read_since(0))


async def test_unrecorded_pin_is_a_suspect_although_the_own_clock_is_ahead(
    tmp_path, autojump_clock
) -> None:
    machine = await settled(tmp_path)
    machine.wall_offset_s = 24 * HOUR_S
    async with machine.running(720 * HOUR_S):
        await trio.sleep(HOUR_S)
    machine.reads.clear()
    date_ns = int((EPOCH_S + trio.current_time()) * 1e9)
    machine.pins = machine.pins.apply([LogOp.pin(Pin.of(cid("lost"), timestamp=date_ns))])

    async with machine.running(720 * HOUR_S):
        await trio.sleep(10)

    assert [cid("lost")] == machine.read_since(0)


@pytest.mark.slow
async def test_result_from_before_a_stop_does_not_clear_a_suspect(tmp_path, autojump_clock) -> None:
    machine = await settled(tmp_path)
    last = max(map(cid, range(20)))  # The walk gets there only after the test.
    machine.read_s[last] = 150  # The scrub stops waiting for it after 90 s.
    async with machine.running(1000):
        await machine.store(last)
        machine.stopped.send()
        await trio.sleep(149)
        machine.stopped.send()
        await trio.sleep(200)

    assert 2 == len(machine.times_of(last))


@pytest.mark.slow
async def test_only_a_pin_that_is_fetched_again_syncs_the_record(tmp_path, autojump_clock) -> None:
    machine, statements = await settled(tmp_path), []
    async with machine.running(720 * HOUR_S):
        await trio.sleep(1)
        machine.record._writer.set_trace_callback(statements.append)
        await machine.store(cid("new"))
        await machine.store(cid("new"))  # A worker follows a batch.
        assert (2, 0) == (statements.count("COMMIT"), statements.count("PRAGMA synchronous = FULL"))
        await machine.store(cid(1))
        assert 1 == statements.count("PRAGMA synchronous = FULL")


async def test_release_0_3_can_add_pins_to_a_scrubbed_record(tmp_path, autojump_clock) -> None:
    await settled(tmp_path)
    with closing(sqlite3.connect(tmp_path / "pins.sqlite")) as record:
        record.execute("INSERT INTO pins SELECT ?, number, 0, 1, 0, 0 FROM history", (cid("a"),))

        assert [(21,)] == record.execute("SELECT pins FROM totals").fetchall()
        assert [] == record.execute("SELECT * FROM scrub_stored").fetchall()


async def test_rest_is_at_most_a_round_if_the_pinset_shrinks(tmp_path, autojump_clock) -> None:
    own = max(old_pins(100), key=lambda each: each.cid)
    others = [on_other_peer(each) for each in old_pins(100) if each != own]
    machine = Machine(tmp_path, PinState([own, *others]), read_s={own.cid: 10})
    async with machine.running(30):
        await trio.sleep(1)
        machine.pins = PinState([own])
        await trio.sleep(15)
        machine.reads.clear()
        await trio.sleep(30)
    assert machine.times_of(own.cid)
