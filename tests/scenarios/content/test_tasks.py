"""A background task that keeps failing is shown everywhere, and nothing else raises that alarm."""

import math
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from unittest.mock import patch

import pytest
import trio

from node.content.moves import Moves
from node.content.placement.allocation import NotEnoughPeers
from node.content.replication.progress import ALLOCATOR_FAILED
from node.content.replication.reconciler import Reconciler
from node.errors import IPFSError
from node.http.rest.metrics import MetricsHandlers
from node.monitoring.events import Events
from node.tracker.pinning.block_pulls import BlockPulls
from node.work.task import FAILING_AFTER_S, BackgroundTask
from raft_over_libp2p.errors import ProposalRefused
from tests.scenarios.content.steps import stored_on
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.journal import BLOCKS
from tests.simulation.content.machine import Machine
from tests.simulation.content.seams import CURRENT
from tests.simulation.content.stage import lone_block, pin, scenario
from tests.support.paths import PROJECT

_ALL_TASKS = {"repins": True, "has_database": True, "scrub_interval_s": 200, "repair_after_s": 20}


@contextmanager
def _task_warnings(cluster: Cluster) -> Iterator[list[str]]:
    """Yield a list that gets each warning about a task, after the name of its member."""
    warnings, note = [], cluster.journal.note

    def collect(subject: object, event: str, details: object = "") -> None:
        note(subject, event, details)
        if event == "logs" and "background task" in details:
            warnings.append(f"{subject}: {details}")

    with patch.object(cluster.journal, "note", collect):
        yield warnings


async def _task_problems(asked: Machine) -> list[str]:
    [overview] = (await asked.request("GET /raft/overview")).objects
    return [text for text in overview["problems"] if "background task" in text]


def _failing_in_metrics(machine: Machine) -> list[str]:
    text = MetricsHandlers(machine.backend).text().decode()
    return re.findall(r'ipfscluster_task_is_failing\{task="(.*)"\} 1', text)


async def _store_on(*holders: Machine, data: bytes = b"content") -> bytes:
    cid = lone_block(data)
    for holder in holders:
        holder.kubo._store(cid, BLOCKS[cid][cid])
    await pin(holders[0], cid, *holders)
    await trio.sleep(10)
    return cid


@scenario(has_transfers=True, gc_watermark=90, **_ALL_TASKS)
async def test_status_and_manual_list_each_task_of_a_member_once(cluster: Cluster) -> None:
    machine, made, init = cluster.machines[0], [], BackgroundTask.__init__

    def record(task: BackgroundTask, *arguments: object) -> None:
        init(task, *arguments)
        if CURRENT.get() is machine.process:
            made.append(task.name)

    with patch.object(BackgroundTask, "__init__", record):
        machine.crash()
        machine.restores = True
        await trio.sleep(30)
        _watch = machine.backend.watches.open()
        await _store_on(*cluster.machines)

    [status] = (await machine.request("GET /raft/status")).objects
    assert [task["name"] for task in status["tasks"]] == sorted(made) == sorted(set(made))
    described = _tasks_in_table("node/work/README.md")
    assert sorted(described) == sorted([*made, "founders", "managed-kubo", "member-kubos"])
    # The guide gives one remedy for most tasks, and lists those that need another.
    assert set() < set(_tasks_in_table("docs/guide/monitor.md")) <= set(described)


def _tasks_in_table(page: str) -> list[str]:
    section = (PROJECT / page).read_text().partition("## Background tasks")[2].partition("\n## ")[0]
    return re.findall("`(.*?)`", "".join(re.findall(r"(?m)^\|[^|]*", section)))


@pytest.mark.parametrize(
    "broken",
    [(Reconciler, "plan"), pytest.param((Moves, "commit"), marks=pytest.mark.long)],
    ids=["plan", "write"],
)
@scenario(size=3, repair_after_s=20)
async def test_failing_repair_is_one_warning_a_problem_and_a_metric_until_it_works(
    cluster: Cluster, broken: tuple[type, str]
) -> None:
    *running, lost = cluster.machines
    cluster.connect_kubos(running)
    cid = await _store_on(running[0], lost)

    with _task_warnings(cluster) as warnings:
        with patch.object(*broken, side_effect=ProposalRefused("out of order")):
            lost.crash(math.inf)
            await trio.sleep(2 * FAILING_AFTER_S)
            other, repairer = sorted(running, key=_failing_in_metrics)
            problem = (
                f"{repairer}: the background task automatic-repair keeps failing: out of order"
            )
            assert _failing_in_metrics(repairer) == ["automatic-repair"]
            assert await _task_problems(other) == await _task_problems(repairer) == [problem]
        await trio.sleep(40)

    assert warnings == [problem]
    assert await _task_problems(other) == _failing_in_metrics(repairer) == []
    assert cid in running[1].kubo.pins


async def _lose_holder_under_failing_allocator(cluster: Cluster, task: str, wait_s: float) -> bytes:
    """Check that ``task`` fails for one pin, and repairs another. Then correct the allocator."""
    holder, spare, lost = cluster.machines
    cluster.connect_kubos([holder, spare])
    refused = await _store_on(holder, lost)
    accepted = await _store_on(holder, lost, data=b"accepted")

    def rank(asked, _holders, others):
        if asked.cid == refused:
            raise NotEnoughPeers("the allocator failed: KeyError")
        return others

    with (
        _task_warnings(cluster) as warnings,
        patch.dict(holder.backend.content.moves.candidates.keywords, rank=rank),
        patch.dict(spare.backend.content.moves.candidates.keywords, rank=rank),
    ):
        lost.crash(math.inf)
        await trio.sleep(wait_s)
        problems = await _task_problems(holder)
        *_, dry_run = (await holder.request("GET /raft/repair")).objects

    assert problems
    assert sorted(problems) == sorted(warnings)
    assert all(re.search(f"{task} keeps failing: .*failed: KeyError$", each) for each in problems)
    assert list(dry_run["reasons"]) == [ALLOCATOR_FAILED]
    assert list(spare.kubo.pins) == [accepted]
    return refused


@pytest.mark.long
@pytest.mark.parametrize(("is_manual", "wait_s"), [(False, 260), (True, 20)])
@scenario(size=3, repair_after_s=200, repins=False)
async def test_failing_allocator_is_a_problem_until_its_pin_is_repaired(
    cluster: Cluster, is_manual: bool, wait_s: float
) -> None:
    cid = await _lose_holder_under_failing_allocator(cluster, "automatic-repair", 650)
    holder, spare, _ = cluster.machines

    if is_manual:
        await holder.request("POST /raft/repair")
    await trio.sleep(wait_s)

    assert cid in spare.kubo.pins
    assert await _task_problems(holder) == []


@pytest.mark.long
@scenario(size=3, repair_after_s=0, repins=True)
async def test_failing_allocator_is_a_problem_of_repinning(cluster: Cluster) -> None:
    cid = await _lose_holder_under_failing_allocator(cluster, "repinning", 400)
    holder, spare, _ = cluster.machines
    await trio.sleep(60)

    assert cid in spare.kubo.pins
    assert await _task_problems(holder) == []


@pytest.mark.long
@scenario(size=3, has_transfers=True, **_ALL_TASKS)
async def test_election_and_a_minute_without_a_member_or_kubo_raise_nothing(
    cluster: Cluster,
) -> None:
    await _store_on(*cluster.machines)
    follower, _, leader = sorted(cluster.machines, key=lambda m: m.backend.consensus.raft.is_leader)
    _watch = follower.backend.watches.open()

    with _task_warnings(cluster) as warnings:
        leader.crash(60)
        await trio.sleep(90)
        follower.kubo.is_up = False
        follower.kubo.restart()
        await trio.sleep(60)
        follower.kubo.is_up = True
        await trio.sleep(FAILING_AFTER_S)

    assert warnings == await _task_problems(leader) == []


@scenario()
async def test_kubo_that_stays_down_is_recorded_but_not_repeated_as_a_problem(
    cluster: Cluster,
) -> None:
    asked, broken = cluster.machines

    broken.kubo.is_up = False
    broken.kubo.restart()
    await trio.sleep(FAILING_AFTER_S + 30)

    assert "ipfs-space" in _failing_in_metrics(broken)
    assert await _task_problems(asked) == _failing_in_metrics(asked) == []


@pytest.mark.alone
@pytest.mark.long
@scenario(size=4, has_store=True, has_go_holder=True, has_transfers=True, **_ALL_TASKS)
async def test_no_task_fails_beside_a_store_a_go_holder_and_a_member_without_kubo(
    cluster: Cluster,
) -> None:
    store, plain, without_kubo, go = cluster.machines
    cluster.config = replace(cluster.config, ipfs=replace(cluster.config.ipfs, node_multiaddr=""))
    without_kubo.kubo.is_up = False
    without_kubo.crash()  # Only this member starts with the new settings.

    with _task_warnings(cluster) as warnings:
        await trio.sleep(30)
        _watches = [machine.backend.watches.open() for machine in cluster.python_machines]
        await _store_on(plain, store, go)
        await pin(plain, lone_block(b"nobody has this"), plain, store)
        await trio.sleep(600)

    assert not without_kubo.backend.ipfs.is_configured
    assert warnings == await _task_problems(plain) == []


@scenario(has_transfers=True, **_ALL_TASKS)
async def test_no_content_task_fails_on_a_peer_that_waits_to_join(cluster: Cluster) -> None:
    waiting, other = cluster.machines
    other.crash(math.inf)
    waiting.lose_raft_folder()
    waiting.restores = True

    await trio.sleep(3 * FAILING_AFTER_S)

    assert waiting.backend.content.restore.is_running
    assert _failing_in_metrics(waiting) == []


@pytest.fixture
def _few_pushes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.content.transfer.block_pushes._MAX_PUSHES", 2)


@pytest.mark.long
@pytest.mark.usefixtures("_few_pushes")
@scenario(size=3, has_go_holder=True, has_transfers=True)
async def test_failing_pushes_to_one_holder_leave_room_for_another(cluster: Cluster) -> None:
    source, full, go = cluster.machines
    *refused, file = await stored_on(source, 3)

    with (
        patch.object(BlockPulls, "note_wait"),
        patch.object(BlockPulls, "pull_roots"),
        patch.object(full.backend.ipfs, "put_blocks", side_effect=IPFSError("no space")),
    ):
        for each in refused:
            await pin(source, each.cid, source, full)
        await trio.sleep(100)
        await pin(source, file.cid, source, go)
        await trio.sleep(200)

    assert file.is_on(go)


@scenario()
async def test_status_shows_the_events_from_before_the_member_was_built(cluster: Cluster) -> None:
    machine, events = cluster.machines[0], Events()
    events.add("warning", "daemon", "an early warning")
    with patch("tests.simulation.content.machine.Events", return_value=events):
        machine.crash()
        await trio.sleep(10)

    [overview] = (await machine.request("GET /raft/overview")).objects
    assert "an early warning" in [event["text"] for event in overview["events"]]
