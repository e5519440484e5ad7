"""Replaces what a ``Member`` gets from outside: libp2p, threads, clocks and random numbers."""

from __future__ import annotations

import inspect
import logging
import math
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, aclosing, contextmanager, nullcontext
from contextvars import ContextVar
from functools import cache
from pkgutil import resolve_name
from random import Random
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

import trio
import trio.testing

from node.content.moves import Moves
from node.content.upkeep.garbage_collection import GarbageCollection
from node.space.disk_space import DiskSpace
from node.tracker.integrity.verifier import Verifier
from node.tracker.interface import PinInfo
from node.tracker.ownership.pin_record import PinRecord
from node.tracker.pinning import operation
from node.tracker.statuses import Statuses
from raft_over_libp2p import DataFolder
from raft_over_libp2p.limits import MIB
from raft_over_libp2p.oplog import OpFSM
from tests.simulation.content.journal import Journal
from tests.support.kubo.block_files import run_on_the_clock
from tests.support.kubo.blockstore import DISK_BYTES
from tests.support.node.fake_floodsub import wall_clock

if TYPE_CHECKING:
    from tests.simulation.content.machine import Machine, Process

CURRENT: ContextVar[Process | None] = ContextVar("process", default=None)
"""The process to which the current task belongs."""
UNATTENDED_SINCE: ContextVar[float | None] = ContextVar("collection", default=None)
"""When the automatic collection began that the current task runs."""
REQUEST: ContextVar[str] = ContextVar("request", default="")
"""The first line of the HTTP request that the current task serves."""
SCALED_MIB = 1024
"""With managed members, this many bytes stand for one MiB."""
FLOOR_BYTES = 64 * SCALED_MIB
_SCALED = (
    "node.blocks.admission._SMALL_BYTES",
    "node.blocks.upload_content.BATCH_BYTES",
    "node.blocks.upload_content.LARGE_BLOCK_BYTES",
    "node.blocks.upload_content.TINY_BYTES",
    "node.account.space._FASTEST_BYTES_PER_S",
    "node.account.garbage.MIB",
    "node.account.reservations._IDLE_BYTES_PER_S",
)
_SEGMENT_BYTES = 8192
_THREAD_S = 0.02
PROBE_BYTES = 300
"""The size of a member's probe of a full disk. It is that of two or three files."""
_TINY_LIMITS = {
    "node.limits.SLOW_PINS": 1,
    "node.tracker.limits.QUEUE_MEMORY_PINS": 1,
    "node.tracker.limits.PAGE_PINS": 2,
    "node.tracker.limits.MAX_LISTED_PINS": 2,
    "node.tracker.limits.MAX_SINGLY_ASKED_SHARE": 2,
    "node.tracker.pinning.daemon_questions._FEW_PINS": 2,
    "node.tracker.limits.SORTED_RUN_PINS": 3,
    "node.tracker.limits.SORTED_BLOCK_PINS": 2,
    "node.tracker.limits.BATCH_PINS": 2,
    "node.limits.RECORD_PAGE_PINS": 2,
    "node.ipfs.daemon._LISTED_PER_QUESTION": 1,
}


class _Idle:
    """Stands in for the parts that find members."""

    def __init__(self, *_: object) -> None:
        pass

    def methods(self) -> dict[str, object]:
        return {}

    async def run(self, **_: object) -> None:
        pass


async def _idle_step(_part: object) -> None:
    await trio.sleep_forever()


class _JournalHandler(logging.Handler):
    def __init__(self, journal: Journal) -> None:
        super().__init__(logging.WARNING)
        self._journal = journal

    def emit(self, record: logging.LogRecord) -> None:
        if (process := CURRENT.get()) and not process.has_crashed:
            self._journal.note(process.machine, "logs", record.getMessage())
            if record.name == operation.logger.name:
                self._journal.fail("no member fails", record.getMessage())


def _report_difference(_check: object, name: str, index: int, **_: object) -> None:
    process = CURRENT.get()
    if not process.has_crashed:
        text = f"the digests of {process.machine} and {name} differ at {index}"
        process.machine.cluster.journal.fail("no false alarm", text)


def _reporting(collect: Callable[..., Awaitable[object]]) -> Callable[..., Awaitable[object]]:
    async def collect_and_report(*arguments: object, **options: object) -> object:
        machine, token = CURRENT.get().machine, UNATTENDED_SINCE.set(trio.current_time())
        machine.cluster.journal.note(machine, "begins a collection by itself")
        if machine.cluster.on_collection:
            machine.cluster.on_collection()
        try:
            return await collect(*arguments, **options)
        finally:
            UNATTENDED_SINCE.reset(token)

    return collect_and_report


def _jump_to_next_deadline(clock: trio.testing.MockClock) -> None:
    deadline = trio._core._run.GLOBAL_RUN_CONTEXT.runner.deadlines.next_deadline()
    if 0 < (jump_s := deadline - clock.current_time()) < math.inf:
        clock.jump(jump_s)


def _time_ns() -> int:
    process = CURRENT.get()
    return wall_clock() + (int(process.machine.clock_offset_s * 1e9) if process else 0)


@cache
def _clock_defaults() -> list[tuple[dict[str, Any], str]]:
    """Return where ``time.time_ns`` is the default of a method's keyword argument."""
    found = []
    for name, module in list(sys.modules.items()):
        if name.startswith(("node.", "raft_over_libp2p.")):
            classes = [
                v for v in vars(module).values() if inspect.isclass(v) and v.__module__ == name
            ]
            for method in (method for each in classes for method in vars(each).values()):
                defaults = getattr(inspect.unwrap(method), "__kwdefaults__", None) or {}
                found += [(defaults, key) for key in defaults if defaults[key] is time.time_ns]
    return found


def _content_disk(_folder: object) -> tuple[int, int]:
    kubo = CURRENT.get().machine.kubo
    return DISK_BYTES, max(0, kubo.max_bytes - kubo.size_bytes)


def _managed_stand_ins() -> dict[str, object]:
    """Let the members measure the disks of their model Kubos, and not the real disk."""
    roomy = SimpleNamespace(total=2**40, used=0, free=2**40)
    return {name: resolve_name(name) * SCALED_MIB // MIB for name in _SCALED} | {
        "node.space.disk_space.DiskSpace._check": DiskSpace._check,
        "node.space.disk_space.content_disk": _content_disk,
        "node.space.disk_space.floor_bytes": lambda *_: FLOOR_BYTES,
        # This is more than all files, and less than a disk. So the members take both of their paths.
        "node.blocks.admission.TIGHT_BYTES": 200 * SCALED_MIB,
        "node.account.space.TIGHT_BYTES": 200 * SCALED_MIB,
        "shutil.disk_usage": lambda _: roomy,
    }


def _managed_machine() -> Machine | None:
    """Return the machine of the current task, if it is managed and the task's process lives."""
    process = CURRENT.get()
    is_managed = process and process.machine.is_managed and not process.has_crashed
    return process.machine if is_managed else None


def _remove_block_file(_repository: object, multihash: bytes) -> None:
    if machine := _managed_machine():
        machine.kubo.delete_file(multihash)


def _checked(infos: list[PinInfo]) -> list[PinInfo]:
    for info in infos if (machine := _managed_machine()) else ():
        machine.cluster.damage.durable.check_status(machine, info)
    return infos


def _durability_stand_ins() -> dict[str, object]:
    """Put blocks and transactions on the model's disk, and check each status and verification by it."""
    status, at_once, pages = Statuses.status, Statuses.at_once, Statuses.pages
    commit, end = PinRecord._commit, Verifier._end

    async def checked_status(statuses, cid):
        return _checked([await status(statuses, cid)])[0]

    async def checked_at_once(statuses, cids):
        return _checked(await at_once(statuses, cids))

    async def checked_pages(*arguments, **options):
        async with aclosing(pages(*arguments, **options)) as unchecked:
            async for page in unchecked:
                yield _checked(page)

    def checked_end(verifier, job, result) -> None:
        is_whole = result.has_healed or (result.verification.finding.is_whole and not job.is_void)
        if is_whole and (machine := _managed_machine()):
            machine.cluster.damage.durable.check_verification(
                machine, job.cid, result.began_at, is_recursive=result.is_recursive
            )
        end(verifier, job, result)

    def commit_on_disk(record, transaction, applied_index) -> None:
        if machine := _managed_machine():
            machine.disk.before_transaction(record._writer, is_durable=transaction.is_durable)
        commit(record, transaction, applied_index)

    return {
        "node.kubo.durability.run_in_thread": run_on_the_clock,
        "node.ipfs.daemon.remove_block_file": _remove_block_file,
        "node.tracker.ownership.pin_record.PinRecord._commit": commit_on_disk,
        "node.tracker.statuses.Statuses.status": checked_status,
        "node.tracker.statuses.Statuses.at_once": checked_at_once,
        "node.tracker.statuses.Statuses.pages": checked_pages,
        "node.tracker.integrity.verifier.Verifier._end": checked_end,
    }


@contextmanager
def replaced(
    rng: Random, journal: Journal, *, has_tiny_limits: bool, is_managed: bool = False
) -> Iterator[None]:
    """Make every member of the block depend on ``rng`` alone."""
    apply, commit = OpFSM._apply, Moves.commit

    async def commit_late(moves, changes):
        if changes:
            await CURRENT.get().machine.cluster.before_duty(rng.choice(changes)[0].cid)
        return await commit(moves, changes)

    def apply_and_report(fsm, ops, entries) -> None:
        # A leader also applies uncommitted entries to a copy, to check conditional writes.
        if (process := CURRENT.get()) and process.fsm is fsm:
            process.on_apply(ops, entries)
        apply(fsm, ops, entries)

    async def run_sync(work, *arguments, limiter=None, abandon_on_cancel=False):
        await trio.lowlevel.checkpoint_if_cancelled()
        async with limiter or nullcontext():
            with trio.CancelScope(shield=not abandon_on_cancel):
                await trio.sleep(rng.random() * _THREAD_S)
                return work(*arguments)

    stand_ins = {
        "node.member.SwarmStreams": lambda host, _dial, **_: host,
        "node.member.Floodsub": lambda host, *_, **__: host.floodsub,
        "node.peers.address_sync.AddressSync._sync": _idle_step,
        "node.member.MemberFinder": _Idle,
        "node.monitoring.condition_monitor.ConditionMonitor._check": _idle_step,
        "node.space.disk_space.DiskSpace._check": _idle_step,
        "node.monitoring.digest_check.DigestCheck._report": _report_difference,
        "node.monitoring.digest_check.INTERVAL_S": 15,
        "node.content.moves.Moves.commit": commit_late,
        f"{GarbageCollection.__module__}.GarbageCollection.collect_unattended": _reporting(
            GarbageCollection.collect_unattended
        ),
        "node.member.DHT": _Idle,
        "node.ipfs.disk.PROBE_BYTES": PROBE_BYTES,
        "node.space.ipfs_space.PROBE_BYTES": PROBE_BYTES,
        "raft_over_libp2p.oplog.OpFSM._apply": apply_and_report,
        "raft_over_libp2p.raft.driver.SystemRandom": lambda: rng,
        "raft_over_libp2p.raft.recover_cluster.token_bytes": rng.randbytes,
        "raft_over_libp2p.gate.standing.token_bytes": rng.randbytes,
        "pinstate.state.PinState.unordered": lambda state: iter(state.list()),
        "secrets.token_bytes": lambda count: rng.randbytes(count or 32),
        "time.time_ns": _time_ns,
        "trio.to_thread.run_sync": run_sync,
        # The mock clock reads the real one, and gathers statistics for each jump. That costs a tenth of a run.
        "trio.testing.MockClock.current_time": lambda clock: clock._virtual_base,
        "trio.testing.MockClock._autojump": _jump_to_next_deadline,
        "trio._core._run._ALLOW_DETERMINISTIC_SCHEDULING": True,
        "trio._core._run._r": Random(rng.random()),
    }
    if is_managed:
        stand_ins |= _managed_stand_ins() | _durability_stand_ins()
    with ExitStack() as stack:
        for defaults, key in _clock_defaults():
            stack.enter_context(patch.dict(defaults, {key: _time_ns}))
        folder = {"segment_bytes": _SEGMENT_BYTES, "entropy": rng.randbytes}
        stack.enter_context(patch.dict(DataFolder.open.__kwdefaults__, folder))
        for name, stand_in in (stand_ins | (_TINY_LIMITS if has_tiny_limits else {})).items():
            stack.enter_context(patch(name, stand_in))
        for log in map(logging.getLogger, ("node", "raft_over_libp2p")):
            stack.enter_context(
                patch.multiple(log, handlers=[_JournalHandler(journal)], propagate=False)
            )
        yield
