"""Verifies the copies of this peer, a few at a time, and remembers the results.

Invariants:

1. A CID has at most one verification at a time, so a later result always comes from a later start.
2. Damage is marked before anybody gets the result, and only if the daemon still has the pin then.
3. No result outlives a stop of the daemon, or a pin or unpin of its CID.
4. A verification that takes longer than ``_SMALL_S`` leaves the places of the small ones.
5. All blocks are read under ``CrashGuard``, whoever has asked for the verification.
"""

import math
from collections import OrderedDict
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import trio

from node.errors import Cause, IPFSError, IPFSUnavailable
from node.ipfs.commands import short_question
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.integrity import Fault
from node.pinset.stored_state import look_up
from node.rpc.errors import causes_of
from node.tracker.integrity.crash_guard import CrashGuard
from node.tracker.ownership.damage_marks import DamageMarks
from node.tracker.ownership.verdicts import Verdicts
from node.tracker.share import Share
from node.tracker.verification import DAMAGED, NO_PIN, Finding, Verification
from node.work.notice import Notice
from node.work.queue import LongJobs, WorkQueue
from pinstate.pin import PinMode
from raft_over_libp2p.errors import StorageError

_SMALL_AT_ONCE: Final = 8
_LARGE_AT_ONCE: Final = 4
_SMALL_S: Final = 1.0
_MAX_JOBS: Final = 16_384
"""Verifications that wait or run. A caller gets PENDING for further ones, and asks again."""
_MAX_RESULTS: Final = 16_384
_GROUP_PINS: Final = 32
"""Pins that are first tried together."""
_GROUP_S: Final = 2.0
_FAILURE_KEPT_S: Final = 1.0
"""How long NOT_CHECKED is repeated after a caller got it. A later caller causes a new attempt."""
_SHARED_S: Final = 10.0
"""New damage voids the results that are older than this. Callers have yet to collect the others."""
_WHOLE: Final = Verification(Finding.WHOLE)


@dataclass(slots=True)
class Result:
    """A finished verification."""

    began_at: float
    is_recursive: bool
    verification: Verification
    fault: Fault | None = None
    error: IPFSError | None = None
    """Why the copy was not checked."""
    has_marked: bool = False
    """Whether the damage was not known before."""
    has_healed: bool = False
    """Whether it removed the mark of a damaged copy. The daemon need not have pinned that yet."""
    heals: bool = False
    """Whether a caller wants damage to be healed at once."""
    ended_at: float = math.inf
    expires_at: float = math.inf


@dataclass(slots=True, eq=False)
class _Job:
    cid: bytes
    heals: bool
    is_pinned: bool = False
    """Whether the daemon has just confirmed a recursive pin."""
    began_at: float = math.inf
    must_repeat: bool = False
    """Whether a caller needs a verification that begins later than this one."""
    is_void: bool = False
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)


class Verifier:
    """Runs verifications on request. The caller gets each error as a result, and decides about a retry."""

    def __init__(
        self, ipfs: IPFSDaemon, share: Share, damage: DamageMarks, verdicts: Verdicts
    ) -> None:
        self.finished: Notice[bytes, Result] = Notice()
        self.guard = CrashGuard(ipfs, damage.deaths)
        self._ipfs = ipfs
        self._share = share
        self._damage = damage
        self._verdicts = verdicts
        self.is_recursive = verdicts.is_recursive
        self._jobs: dict[bytes, _Job] = {}
        queue = partial(WorkQueue[bytes], errors=(), max_keys=_MAX_JOBS)
        self._groups = queue(
            "verify-batches", self._run_group, batch_keys=_GROUP_PINS, at_once=_SMALL_AT_ONCE
        )
        # A store verifies in a thread, which cannot be stopped. So all its jobs share all places.
        self._singles = queue(
            "verifications",
            self._run,
            at_once=_SMALL_AT_ONCE + (_LARGE_AT_ONCE if ipfs.is_store else 0),
            long_jobs=None if ipfs.is_store else LongJobs(_SMALL_S, _LARGE_AT_ONCE),
        )
        self.tasks = (self._groups, self._singles)
        self._results: OrderedDict[bytes, Result] = OrderedDict()
        self._long_results: OrderedDict[bytes, Result] = OrderedDict()
        """Those of long verifications, which many small ones must not push out."""
        self._new_damage_at = -math.inf
        """Other pins may share the faulty block, so their results are doubted."""

    # -- requests

    def poll(self, cid: bytes, since: float, *, heals: bool = True) -> Result | None:
        """Return the result of a verification that began at ``since`` or later, or else request one."""
        result, now = self._results.get(cid) or self._long_results.get(cid), trio.current_time()
        if (
            result
            and result.began_at >= since
            and not (result.verification.finding.is_whole and self._is_doubted(result))
            and now < result.expires_at
            and self._fits(cid, result)
        ):
            if result.verification.finding is Finding.NOT_CHECKED:
                result.expires_at = min(result.expires_at, now + _FAILURE_KEPT_S)
            return result
        if job := self._jobs.get(cid):
            job.must_repeat |= job.began_at < since
            job.heals |= heals
        elif len(self._jobs) < _MAX_JOBS:
            self._add(cid, heals=heals)
        return None

    def _fits(self, cid: bytes, result: Result) -> bool:
        """Tell whether ``result`` holds for the present mode of the pin. A whole DAG does for both."""
        is_whole_dag = result.is_recursive and result.verification.finding is Finding.WHOLE
        return is_whole_dag or result.is_recursive == self.is_recursive(cid)

    def _is_doubted(self, result: Result) -> bool:
        return result.ended_at + _SHARED_S < self._new_damage_at

    async def result(self, cid: bytes, since: float) -> Result:
        """Wait until :meth:`poll` has a result."""
        while (result := self.poll(cid, since)) is None:
            await self.wait(cid)
        return result

    async def wait(self, cid: bytes) -> None:
        """Wait until :meth:`poll` may have more to say about ``cid``."""
        if cid in self._jobs:
            await (self._groups if cid in self._groups else self._singles).wait(cid)
        else:
            await trio.sleep(_SMALL_S)

    def is_busy(self, cid: bytes) -> bool:
        """Tell whether a verification of ``cid`` waits or runs."""
        return cid in self._jobs

    def forget(self, cid: bytes) -> None:
        """Void what was found about ``cid``, because its pin or its blocks have changed."""
        self._drop_result(cid)
        if job := self._jobs.get(cid):
            job.is_pinned = False
            if job.began_at < math.inf:
                job.must_repeat = job.is_void = True
                job.scope.cancel()

    def forget_all(self) -> None:
        """Void all results. A running verification fails by itself if the daemon has stopped."""
        self._results.clear()
        self._long_results.clear()

    def _drop_result(self, cid: bytes) -> None:
        self._results.pop(cid, None)
        self._long_results.pop(cid, None)

    def _add(self, cid: bytes, *, heals: bool) -> None:
        self._jobs[cid] = _Job(cid, heals)
        self._groups.add(cid)

    # -- running

    async def _run_group(self, cids: list[bytes]) -> None:
        await look_up(self._share.state, cids)
        jobs = [self._jobs[cid] for cid in cids]
        deaths = self._damage.deaths
        group = [job for job in jobs if self.is_recursive(job.cid) and not deaths.count(job.cid)]
        whole: set[bytes] = set()
        if len(group) > 1 and not self._ipfs.is_store:
            with suppress(IPFSError, StorageError):
                async with self.guard.reading(*(job.cid for job in group)):
                    with trio.move_on_after(_GROUP_S):
                        whole = await self._verify_group(group)
                    if len(whole) < len(group):  # On an error, CrashGuard checks the daemon.
                        raise IPFSError("not all pins of the group were found whole")
        for job in jobs:
            if job.cid in whole and not job.is_void:
                self._end(job, Result(job.began_at, is_recursive=True, verification=_WHOLE))
            else:
                self._jobs[job.cid] = _Job(job.cid, job.heals, job.is_pinned)
                self._singles.add(job.cid)

    async def _verify_group(self, jobs: Sequence[_Job]) -> set[bytes]:
        """Return the CIDs that are small and whole, and have no mark that must be removed."""
        cids, now = [job.cid for job in jobs], trio.current_time()
        for job in jobs:
            job.began_at = now
        if not await self._ipfs.are_pinned(cids):
            return set()
        for job in jobs:
            job.is_pinned = not job.is_void
        return await self._ipfs.whole_among(cids) - self._damage.among(cids).keys()

    async def _run(self, cids: list[bytes]) -> None:
        [cid] = cids
        job = self._jobs[cid]
        job.began_at = trio.current_time()
        result = Result(job.began_at, self.is_recursive(cid), Verification(Finding.NOT_CHECKED))
        try:
            with job.scope:
                await self._verify(job, result)
        except (IPFSError, StorageError) as error:
            result.verification = Verification(Finding.NOT_CHECKED, str(error))
            kind = IPFSUnavailable if isinstance(error, IPFSUnavailable) else IPFSError
            # The frames of the error hold blocks, and results are kept for long. So keep only a copy.
            result.error = kind(str(error), causes_of(error))
        finally:  # If the queue cancels a long job, it begins again later.
            self._jobs[cid] = _Job(cid, job.heals)
        self._end(job, result)

    def _end(self, job: _Job, result: Result) -> None:
        cid, result.ended_at = job.cid, trio.current_time()
        del self._jobs[cid]
        if not job.is_void:
            self._drop_result(cid)
            is_long = result.ended_at - result.began_at > _SMALL_S
            results = self._long_results if is_long else self._results
            results[cid], result.heals = result, job.heals
            if len(results) > _MAX_RESULTS:
                results.popitem(last=False)
        if job.must_repeat:
            self._add(cid, heals=job.heals)
        if result.has_healed or not job.is_void:
            self.finished.send(cid, result)

    async def _verify(self, job: _Job, result: Result) -> None:
        cid, damage = job.cid, self._damage
        if damage.is_full:
            raise StorageError("the record of pins cannot be written")
        # A damaged block can keep the daemon from pinning. Such a copy is checked without its pin.
        is_pinned = job.is_pinned or await self._is_pinned(cid, result)
        if not (is_pinned or damage.error_of(cid)):
            raise IPFSError(NO_PIN, Cause.NO_PIN)
        try:
            async with self.guard.reading(cid):
                fault = await self._ipfs.find_fault(cid, is_recursive=result.is_recursive)
        except IPFSError as error:
            damage.note_unchecked(cid, str(error))
            raise
        if fault is None:
            await damage.deaths.forget(cid)
            result.has_healed = await self._verdicts.note_whole(
                cid, is_recursive=result.is_recursive
            )
            if not is_pinned:
                raise IPFSError(NO_PIN, Cause.NO_PIN)
            result.verification = Verification(
                Finding.HEALED if result.has_healed else Finding.WHOLE
            )
            return
        if not damage.error_of(cid):
            if not await self._is_pinned(cid, result):  # Its blocks were collected meanwhile.
                raise IPFSError(NO_PIN, Cause.NO_PIN)
            self._new_damage_at, result.has_marked = trio.current_time(), True
            await damage.mark(cid, f"{DAMAGED}: {fault}")
        result.fault = fault
        result.verification = Verification(Finding.DAMAGED, f"{DAMAGED}: {fault}")

    async def _is_pinned(self, cid: bytes, result: Result) -> bool:
        with short_question():
            mode = await self._ipfs.pin_mode(cid)
        return mode is PinMode.RECURSIVE or (mode is PinMode.DIRECT and not result.is_recursive)
