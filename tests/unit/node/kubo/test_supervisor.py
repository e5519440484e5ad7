"""A seeded simulation of the supervisor: Kubo fails to start, crashes, hangs and fills its disk."""

import math
import random
import re
from dataclasses import replace
from itertools import pairwise
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from node.errors import IPFSUnavailable, NodeError
from node.ipfs.daemon import IPFSDaemon
from node.kubo import durability, supervisor
from node.kubo.block_files import MARK_NAME
from node.kubo.supervisor import FIRST_START_S, SHORT_SEARCH_S, SILENCE_S, STABLE_S, ManagedKubo
from node.monitoring.managed_kubo import kubo_notes, kubo_report
from tests.support.kubo.client import CONFIG
from tests.support.kubo.stand_in import config_of
from tests.support.long_cases import first_in_ci
from tests.support.waiting import eventually
from tests.unit.node.kubo.flatfs import write_block

FAULTS = ("exit", "exit", "exit", "crash", "crash", "never ready", "hang", "full disk")


class Run:
    """Stands for a ``KuboProcess`` that has ``fault`` at a random time."""

    def __init__(self, fault, dice):
        self.fault, self.started_at, self.stopped_at = fault, trio.current_time(), math.inf
        is_ever_ready = fault not in {"exit", "never ready"}
        self.ready_at = self.started_at + dice.choice([1, 100]) if is_ever_ready else math.inf
        self.fails_at = self.started_at
        if is_ever_ready:
            self.fails_at = self.ready_at + dice.choice([3, 200])
        self.room_at = self.fails_at + dice.choice([0, 900])
        self.is_ready = False

    def has(self, *faults):
        return self.fault in faults and trio.current_time() >= self.fails_at

    async def read(self):
        await trio.sleep(1)
        self.is_ready = trio.current_time() >= self.ready_at
        return f"cause {self.started_at}" if self.has("exit", "crash") else ""

    async def stop(self):
        self.stopped_at = trio.current_time()

    def earliest_stop(self):
        delay_s = SILENCE_S - 1 if self.fault in {"never ready", "hang"} else 0
        return self.room_at if self.fault == "full disk" else self.fails_at + delay_s


@pytest.fixture(autouse=True)
def _without_io(monkeypatch):
    async def call(work, *arguments):
        return work(*arguments)

    monkeypatch.setattr(supervisor, "run_in_thread", call)
    monkeypatch.setattr(supervisor, "set_up", lambda *_: None)
    monkeypatch.setattr(supervisor, "prepare_start", lambda _: None)
    monkeypatch.setattr(supervisor, "maintain", lambda *_: None)
    monkeypatch.setattr(supervisor, "time", SimpleNamespace(monotonic=trio.current_time))


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(3, range(8)))
async def test_kubo_is_restarted_only_for_a_cause_and_with_growing_pauses(
    tmp_path, monkeypatch, autojump_clock, seed
):
    dice, runs = random.Random(seed), []
    faults = [*dice.choices(FAULTS, k=8), *["exit"] * seed, "none"]

    async def start(*_):
        if runs and runs[-1].fault in {"exit", "crash"}:
            with pytest.raises(IPFSUnavailable, match=f"is down: cause {runs[-1].started_at}"):
                await kubo.connect()
        runs.append(Run(faults.pop(0), dice))
        return runs[-1]

    class Health(supervisor.Health):
        error = property(lambda _: runs[-1].has("hang"))
        needs_restart = property(lambda _: runs[-1].has("full disk"), lambda *_: None)

    monkeypatch.setattr(supervisor, "Health", Health)
    monkeypatch.setattr(supervisor.KuboProcess, "start", start)
    monkeypatch.setattr(
        supervisor, "has_room_for_start", lambda _: trio.current_time() >= runs[-1].room_at
    )
    async with ManagedKubo.open(config_of(tmp_path)) as kubo:
        assert min(runs[0].ready_at, runs[0].stopped_at, FIRST_START_S) == trio.current_time()
        await eventually(lambda: not faults, within_s=20000, every_s=100)
        await trio.sleep(2 * SILENCE_S)
        assert kubo.is_ready
        assert not kubo.task.is_failing

    assert trio.current_time() == runs[-1].stopped_at
    pause_s = 0
    for run, following in pairwise(runs):
        assert 0 <= run.stopped_at - run.earliest_stop() <= 3
        was_stable = run.stopped_at - run.ready_at > STABLE_S
        pause_s = 1 if was_stable else min(max(1, 2 * pause_s), 60)
        assert pause_s == following.started_at - run.stopped_at


@pytest.mark.parametrize("cause", ["no space left on device", "Disk quota exceeded"])
async def test_kubo_that_cannot_start_on_a_full_disk_is_tried_again_soon(
    tmp_path, monkeypatch, autojump_clock, cause
):
    monkeypatch.setattr(supervisor.KuboProcess, "start", start := AsyncMock())
    start.side_effect = OSError(cause)

    async with ManagedKubo.open(config_of(tmp_path)) as kubo:
        await trio.sleep(600)
        assert start.call_count < 80
        start.side_effect = lambda *_: Run("none", SimpleNamespace(choice=min))
        await trio.sleep(10)
        assert kubo.is_ready


async def test_failing_download_becomes_rare_and_keeps_its_error(
    tmp_path, monkeypatch, autojump_clock, caplog
):
    downloads = []

    def set_up(_config, tell):
        tell("installing")
        downloads.append(trio.current_time())
        raise NodeError("no network")

    monkeypatch.setattr(supervisor, "set_up", set_up)
    async with ManagedKubo.open(config_of(tmp_path)) as kubo:
        await trio.sleep(3600)
        with pytest.raises(IPFSUnavailable, match="is down: no network"):
            await kubo.connect()

    assert 6 == len(downloads)
    assert 1 == caplog.text.count("will be restarted")


async def test_cured_fault_is_not_reported_during_the_wait_for_a_download(
    tmp_path, monkeypatch, autojump_clock
):
    faults = []

    def set_up(_config, tell):
        if faults:
            raise NodeError(*faults)
        tell("installing")
        raise NodeError("no network")

    monkeypatch.setattr(supervisor, "set_up", set_up)
    async with ManagedKubo.open(config_of(tmp_path)) as kubo:
        await trio.sleep(2400)  # The sixth download has failed, and the seventh is far away.
        faults.append("the disk is read-only")
        await trio.sleep(70)
        assert faults.pop() == kubo.last_error
        await trio.sleep(70)
        assert "no network" == kubo.last_error


async def test_program_that_disappears_soon_after_its_download_is_reported(
    tmp_path, monkeypatch, autojump_clock
):
    monkeypatch.setattr(supervisor, "set_up", lambda _config, tell: tell("installing"))
    monkeypatch.setattr(supervisor.KuboProcess, "start", AsyncMock(side_effect=OSError("ended")))

    async with ManagedKubo.open(config_of(tmp_path)) as kubo:
        await trio.sleep(30)
        assert "its program is gone, and will be downloaded again" == kubo.last_error


@pytest.mark.parametrize("fault", ["silence", "journal"])
async def test_supervisor_restarts_kubo_once_for_what_its_client_has_seen(
    tmp_path, monkeypatch, autojump_clock, fault
):
    start = AsyncMock(side_effect=lambda *_: Run("none", SimpleNamespace(choice=min)))
    monkeypatch.setattr(supervisor.KuboProcess, "start", start)
    monkeypatch.setattr(supervisor, "has_room_for_start", lambda _: True)
    monkeypatch.setattr(supervisor, "SILENCE_S", 20)
    config = replace(CONFIG, node_multiaddr="managed")
    async with ManagedKubo.open(config_of(tmp_path)) as kubo, IPFSDaemon.open(config, kubo) as ipfs:
        starts = []
        ipfs.health.started.listen(lambda: starts.append(trio.current_time()))
        if fault == "silence":
            with pytest.raises(IPFSUnavailable):
                await ipfs.recent.identity()
        else:
            ipfs.disk.note_error("write /ipfs/datastore/000003.log: no space left on device")
        await trio.sleep(30)

    assert (2, int(fault == "journal")) == (start.call_count, ipfs.health.planned_stops)
    assert starts, "without this notice, a full disk is not probed after the restart"


@pytest.mark.parametrize(("search_s", "opens_at"), [(0.5, 5.5), (600, SHORT_SEARCH_S)])
async def test_long_search_for_torn_files_delays_kubo_but_not_the_peer(
    tmp_path, monkeypatch, autojump_clock, search_s, opens_at
):
    async def call(work, *arguments):
        await trio.sleep(search_s if getattr(work, "func", 0) is supervisor.open_block_files else 0)
        return work(*arguments)

    runs = []
    start = AsyncMock(side_effect=lambda *_: runs.append(Run("none", slow_start)) or runs[-1])
    slow_start = SimpleNamespace(choice=lambda _: 5)
    monkeypatch.setattr(supervisor, "run_in_thread", call)
    monkeypatch.setattr(supervisor.KuboProcess, "start", start)
    torn = write_block((config := config_of(tmp_path)).repository, b"data", stored=b"")
    (config.repository / MARK_NAME).touch()
    monkeypatch.setattr(durability, "has_trusted_syncfs", lambda _: False)
    monkeypatch.setattr(durability, "sync_file_system", lambda _: None)
    monkeypatch.setattr(supervisor, "renew_config", lambda *_: "")

    async with ManagedKubo.open(config) as kubo:
        assert opens_at == trio.current_time()
        if not runs:
            with pytest.raises(IPFSUnavailable, match="has looked for torn block files"):
                await kubo.connect()
        await trio.sleep(1000)

    assert ([search_s], False) == ([run.started_at for run in runs], torn.exists())


async def test_failed_sync_restarts_kubo_when_the_disk_works_again(
    tmp_path, monkeypatch, autojump_clock
):
    start = AsyncMock(side_effect=lambda *_: Run("none", SimpleNamespace(choice=min)))
    monkeypatch.setattr(supervisor.KuboProcess, "start", start)
    monkeypatch.setattr(supervisor, "has_room_for_start", lambda _: True)
    probe = Mock(side_effect=lambda _: trio.current_time() > 100)
    monkeypatch.setattr(supervisor, "can_sync", probe)
    async with ManagedKubo.open(config_of(tmp_path)) as kubo:
        kubo.durability.error = "its blocks cannot be synced"
        await trio.sleep(90)
        assert (1, True) == (start.call_count, kubo.is_ready)  # It still serves reads.
        assert probe.call_count < 16
        await trio.sleep(30)

    assert (2, "its blocks cannot be synced") == (start.call_count, kubo.last_error)


def notes_about(managed):
    """Return what the status says about this Kubo, apart from its network."""
    report = SimpleNamespace(content=SimpleNamespace(kubo=kubo_report(managed)))
    return list(kubo_notes([{"id": "ID", "name": "a", "ipfs": "up"}], {"ID": report}))[1:]


async def test_kubo_syncs_by_itself_after_a_failed_sync_until_the_peer_restarts(
    autojump_clock, kubo, monkeypatch
):
    monkeypatch.setattr(supervisor, "can_sync", lambda _: trio.current_time() > 100)
    monkeypatch.setattr("node.monitoring.managed_kubo._RECENT_S", 0)
    async with ManagedKubo.open(kubo.config) as managed:
        kubo.files.fails = True
        await trio.sleep(10)
        assert "Input/output error" in kubo_report(managed).sync_error
        await trio.sleep(100)
        assert (True, False) == (managed.is_ready, managed.durability.peer_syncs)
        kubo.end = "it was killed by signal 9"  # A later restart of Kubo changes nothing.
        await trio.sleep(60)
        assert (True, False) == (managed.is_ready, managed.durability.peer_syncs)
        [slow] = notes_about(managed)
        assert not kubo_report(managed).sync_error
        assert re.match(
            r"a: its Kubo syncs each block itself.*output error.*restart the peer", slow
        )

    async with ManagedKubo.open(kubo.config) as managed:
        assert (True, []) == (managed.durability.peer_syncs, notes_about(managed))


@pytest.mark.parametrize("end", ["", "it was killed by signal 9"], ids=["stop", "crash"])
async def test_last_blocks_of_a_run_are_synced_after_kubo_has_ended(autojump_clock, kubo, end):
    async with ManagedKubo.open(kubo.config):
        files, kubo.end = kubo.files, end
        await trio.sleep(10)

    assert ("written while Kubo ends" in files.durable, files.was_synced) == (True, True)


async def test_destroyed_config_is_renewed_before_kubo_starts(autojump_clock, kubo, monkeypatch):
    monkeypatch.setattr(supervisor, "renew_config", lambda *_: "its config was renewed")

    async with ManagedKubo.open(kubo.config) as managed:
        assert (True, "its config was renewed") == (managed.is_ready, managed.last_error)


async def test_no_block_file_is_removed_while_another_kubo_uses_the_repository(
    tmp_path, monkeypatch, autojump_clock
):
    torn = write_block((config := config_of(tmp_path)).repository, b"data", stored=b"")
    for name in (MARK_NAME, "repo.lock"):
        (config.repository / name).touch()
    monkeypatch.setattr(supervisor, "renew_config", lambda *_: "")
    monkeypatch.setattr("node.kubo.repository.LOCK_WAIT_S", 0)

    async with ManagedKubo.open(config) as kubo:
        assert "another `ipfs` process" in kubo.last_error

    assert torn.exists()
