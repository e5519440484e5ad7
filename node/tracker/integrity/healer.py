"""Heals the damaged copies of this peer, and has the suspect ones verified.

Invariants:

1. Only a verification removes the mark of a damaged copy. No remedy's answer is trusted.
2. The marks are the only state that matters. After a kill, each of them is tried again.
3. A CID has at most one attempt, which waits, runs, or waits for ``AlteredBlocks``.
4. Only a user's request, or a change of the copy, ends the pause after a failed attempt. A restart of the
   daemon ends only the pauses that its outage has caused.
"""

import math
from collections import OrderedDict
from collections.abc import Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

import trio

from node import limits
from node.account.space import SpaceAccount
from node.blocks.dag_repair import DagRepair
from node.blocks.sources import BlockSearch, BlockSources
from node.errors import Cause, IPFSError, IPFSUnavailable
from node.ipfs.block_list import BlockList
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.integrity import Fault, Flaw
from node.tracker.daemon_state import DaemonState
from node.tracker.integrity.altered_blocks import AlteredBlocks
from node.tracker.integrity.failed_pins import FailedPinChecks
from node.tracker.integrity.verifier import Result, Verifier
from node.tracker.limits import PAGE_PINS
from node.tracker.ownership.doubts import REPOSITORY
from node.tracker.ownership.owned_pins import OwnedPins
from node.tracker.pinning.operation_queue import Operations
from node.tracker.pinning.scheduler import Scheduler
from node.tracker.share import Share
from node.tracker.verification import DAMAGED, NO_SOURCE, UNHEALABLE, Finding, Verification
from node.work.backoff import Backoff
from node.work.queue import WorkQueue
from node.work.task import TaskFailed
from node.work.worker import Worker
from pinstate.pin import NANOSECONDS_PER_S
from raft_over_libp2p.errors import RaftError, StorageError

_AT_ONCE: Final = 4
_MAX_COPIES: Final = 16_384
"""The size of each queue. The review of the marks leaves half of the places to callers."""
_MAX_ROUNDS: Final = 8
"""Walks in one attempt. The verification after a walk may find a fault that the walk did not reach."""
_RETRY: Final = Backoff(2.0, 300.0)
_REST_FACTOR: Final = 10
_REVIEWED_PER_S: Final = 4096
"""The average number of marks that the review reads in a second, if there are many."""
_DRY_RUN_PAUSE_S: Final = 3600.0
"""How long healing waits after a dry run has found damage. A retry of all failed pins ends the wait."""
_GATHER_S: Final = 0.5
"""How long to wait for more pins with altered blocks before the daemon reads its whole repository."""
_LONG_RUN_S: Final = 10.0
"""If reading the repository takes longer than this, the waiting pins ask for another holder."""
_SUSPECT_KEPT_S: Final = 24 * 3600
"""How long a suspect copy keeps its mark if its pin is not allocated to this peer."""


@dataclass(slots=True)
class _Attempt:
    since: float
    """The first verification may have begun at this time."""
    began_at: float = math.inf
    replacement_error: str | None = None
    """The result of ``AlteredBlocks.replace``, after the attempt has waited for it."""


@dataclass(slots=True)
class _Copy:
    tried_at: float = -math.inf
    """When the latest finished attempt began."""
    spared_until: float = -math.inf
    """The task ``damage-review`` does not queue this copy for healing before this time."""
    rests_until: float = -math.inf
    """The task ``damage-review`` does not queue this suspect copy before this time."""
    has_met_outage: bool = False
    """Whether the latest attempt failed because the daemon did not answer."""


@dataclass(eq=False, repr=False)
class Healer:
    """The tasks that heal."""

    _owned_pins: OwnedPins
    _ipfs: IPFSDaemon
    _account: SpaceAccount
    _share: Share
    _verifier: Verifier
    _operations: Operations
    _daemon: DaemonState
    _sources: BlockSources
    _scratch: Path
    _scheduler: Scheduler

    def __post_init__(self) -> None:
        self._damage = self._owned_pins.damage
        self._guard = self._verifier.guard
        self._altered = AlteredBlocks(
            self._ipfs, self._account, self._scratch, self._damage, self._guard
        )
        self._attempts: dict[bytes, _Attempt] = {}
        """The requested and running healing attempts. The other keys of ``_queue`` wait for their retry."""
        self._with_altered: dict[bytes, _Attempt] = {}
        self._unreplaced: list[bytes] = []
        """The copies for which the latest replacement of altered blocks has failed."""
        self._copies: OrderedDict[bytes, _Copy] = OrderedDict()
        self._reviewed_cid = b""
        queue = partial(WorkQueue[bytes], max_keys=_MAX_COPIES, retry=_RETRY)
        self._queue = queue(
            "healing", self._attempt, retries_all=False, rest_factor=_REST_FACTOR, at_once=_AT_ONCE
        )
        self._suspects = queue("suspect-copies", self._verify_suspects, batch_keys=PAGE_PINS)
        self._failed_pins = FailedPinChecks(
            self._ipfs,
            self._share,
            self._verifier,
            self._operations,
            self._damage,
            self._scratch,
            retry_pin=self._scheduler.retry,
            heal=lambda cid: self._request(cid, trio.current_time()),
        )
        self._replacer = Worker(
            "altered-blocks",
            self._replace_altered,
            errors=(),
            interval_s=_LONG_RUN_S,
            queue_length=self._with_altered.__len__,
            has_failed_work=lambda: any(cid in self._copies for cid in self._unreplaced),
        )
        review = Worker("damage-review", self._review_and_save)
        self.tasks = (review, self._suspects, self._failed_pins.queue, self._queue, self._replacer)
        """Start these tasks only after the pinset is in sync with a leader."""
        self._verifier.finished.listen(self._note_result)
        self._owned_pins.verdicts.changed.listen(self._note_change)
        self._operations.succeeded.listen(self._note_idle)
        self._daemon.stopped.listen(self._note_stop)

    # -- requests

    async def verify(
        self, cids: Sequence[bytes], *, max_age_s: float, wait_s: float, heals: bool = True
    ) -> Mapping[bytes, Verification]:
        """See ``Verifies.verify``."""
        if not self._ipfs.can_verify:
            return dict.fromkeys(cids, Verification(Finding.UNSUPPORTED, "its store cannot verify"))
        since = trio.current_time() - max_age_s
        found: dict[bytes, Verification | None] = dict.fromkeys(cids)
        self._share.catch_up()
        try:
            await self._poll_all(found, since, heals=heals)
            with trio.move_on_after(wait_s):
                for cid, known in found.items():
                    found[cid] = known or await self._result(cid, since, heals=heals)
            await self._poll_all(found, since, heals=heals)
            rest = Verification(Finding.PENDING)
        except StorageError as error:
            rest = Verification(Finding.NOT_CHECKED, str(error))
        if self._daemon.outage or not self._owned_pins.histories.has_entered.is_set():
            # The verifications make no progress, so callers must not wait for them.
            reason = self._daemon.outage or "this peer is not in sync with a leader yet"
            rest = Verification(Finding.NOT_CHECKED, reason)
        return {cid: known or rest for cid, known in found.items()}

    async def _poll_all(
        self, found: dict[bytes, Verification | None], since: float, *, heals: bool
    ) -> None:
        for count, (cid, known) in enumerate(found.items(), 1):
            found[cid] = known or self._poll(cid, since, heals=heals)
            if count % limits.TRACKER_CHUNK_PINS == 0:
                await trio.lowlevel.checkpoint()

    def _poll(self, cid: bytes, since: float, *, heals: bool) -> Verification | None:
        """Return what ``Verifies.verify`` has for ``cid``, or else request it. Raises ``StorageError``."""
        error = self._damage.error_of(cid)
        if error and heals:
            if self._copies.get(cid, _Copy()).tried_at >= since:
                return Verification(Finding.DAMAGED, error)
            self._request(cid, since)
        elif result := self._verifier.poll(cid, since, heals=heals):
            return Verification(Finding.DAMAGED, error) if error else result.verification
        return None

    async def _result(self, cid: bytes, since: float, *, heals: bool) -> Verification:
        """Wait until :meth:`_poll` has a result."""
        while (found := self._poll(cid, since, heals=heals)) is None:
            if heals and cid in self._attempts:
                await self._queue.wait(cid)
            else:
                await self._verifier.wait(cid)
        return found

    def retry_all(self) -> None:
        """End all pauses, because an operator asks for it. A stopped check stays stopped."""
        self.heal_spared()
        for copy in self._copies.values():
            copy.rests_until = -math.inf
        for queue in (self._queue, self._suspects, self._failed_pins.queue):
            queue.skip_pauses()

    def heal_spared(self) -> None:
        """Begin to heal the damage that was found without ``heals``."""
        for copy in self._copies.values():
            copy.spared_until = -math.inf

    def _note_stop(self) -> None:
        """Void all results. End the pauses of the attempts that failed only because of an outage."""
        self._verifier.forget_all()
        cids = [cid for cid, copy in self._copies.items() if copy.has_met_outage]
        self._queue.skip_pauses(cids)
        self._suspects.skip_pauses(cids)

    def resume_checks(self, cids: Sequence[bytes]) -> None:
        """See ``ResumesChecks.resume_checks``. Raises ``StorageError``."""
        self._damage.deaths.allow(cids)
        if any(mark.error for mark in self._damage.among(cids).values()):
            self._damage.deaths.allow([REPOSITORY])

    def _note_change(self, cid: bytes) -> None:
        """Note that a pin on the daemon was made or removed."""
        self._verifier.forget(cid)
        self._forget(cid)
        self._failed_pins.queue.end_pause(cid)
        self._damage.unchecked.pop(cid, None)

    def _note_idle(self, cid: bytes) -> None:
        """Verify a suspect copy now, because its pin is finished. After a failed check, its pause applies."""
        if cid not in self._damage.unchecked:
            self._verify_suspect(cid)

    def _verify_suspect(self, cid: bytes) -> None:
        with suppress(StorageError):
            mark = self._damage.get(cid)
            has_failed = cid in self._damage.unread or self._damage.deaths.count(cid) > 0
            is_suspect = not mark.error if mark else has_failed
            if is_suspect and self._share.wanted(cid):
                self._verifier.poll(cid, trio.current_time())

    def _note_result(self, cid: bytes, result: Result) -> None:
        if result.has_healed or result.verification.finding.is_whole:
            self._forget(cid)
            self._damage.unread.discard(cid)
        if result.has_healed:
            self._scheduler.retry(cid)
        elif result.has_marked:
            if result.heals:
                self._request(cid, result.began_at)
            else:
                self._copy_of(cid).spared_until = trio.current_time() + _DRY_RUN_PAUSE_S
        elif result.error:
            copy = self._copy_of(cid)
            copy.has_met_outage = _is_outage(result.error, result.began_at)
            if not copy.has_met_outage:
                work_s = result.ended_at - result.began_at
                copy.rests_until = result.ended_at + _REST_FACTOR * work_s
                self._note_unread(cid, result.error)

    def _note_unread(self, cid: bytes, error: IPFSError) -> None:
        if error.causes & (Cause.NO_PIN | Cause.DAEMON_DIED):  # The status reports these already.
            self._damage.unread.discard(cid)
            return
        with suppress(StorageError):
            if self._share.wanted(cid):
                self._damage.note_unread(cid, str(error))

    def _request(self, cid: bytes, since: float) -> None:
        if cid not in self._attempts and self._queue.add(cid):
            self._attempts[cid] = _Attempt(since)
            self._queue.skip_pauses([cid])

    def _copy_of(self, cid: bytes) -> _Copy:
        if cid not in self._copies and len(self._copies) >= _MAX_COPIES:
            self._copies.popitem(last=False)
        return self._copies.setdefault(cid, _Copy())

    def _forget(self, cid: bytes) -> None:
        self._copies.pop(cid, None)
        self._queue.end_pause(cid)
        self._suspects.discard(cid)

    # -- finding work

    async def _review_and_save(self) -> float:
        """Queue the marked copies. If the queue is crowded, the next step continues at the same mark."""
        count = 0
        while self._queue.queue_length < _MAX_COPIES // 2:
            cids = self._damage.after(self._reviewed_cid)
            self._reviewed_cid, count = cids[-1] if cids else b"", count + len(cids)
            if not cids:
                break
            unfinished = self._operations.among(cids)  # After a restart, each dead pin has a mark.
            for cid, mark in self._damage.among(cids).items():
                if mark.error or cid not in unfinished:
                    await self._review(cid)
            await trio.lowlevel.checkpoint()
        await self._review_deaths()
        count += await self._review_unread()
        await self._damage.save_all()
        return _RETRY.first_s + count / _REVIEWED_PER_S

    async def _review(self, cid: bytes) -> None:
        mark = self._damage.get(cid)
        if mark is None or cid in self._attempts or self._verifier.is_busy(cid):
            return
        is_wanted = self._share.wanted(cid) is not None
        if not (is_wanted or self._owned_pins.must_release(cid, is_moved=cid in self._share.state)):
            if mark.error:
                self._note_change(cid)
                await self._damage.give_up(cid)
            elif self._damage.clock() - mark.since > _SUSPECT_KEPT_S * NANOSECONDS_PER_S:
                await self._damage.clear(cid)
        elif mark.error:
            if trio.current_time() >= self._copies.get(cid, _Copy()).spared_until:
                self._queue.add(cid)
        elif not self._ipfs.can_verify:  # A store may turn out to be unable to verify.
            await self._damage.clear(cid)
        elif is_wanted:
            self._queue_suspect(cid)

    async def _review_deaths(self) -> None:
        """Repeat the checks under which the daemon has died, unless ``DaemonDeaths`` has stopped them."""
        for cid in self._damage.deaths.pins():
            if self._damage.error_of(cid) or self._verifier.is_busy(cid):
                continue
            if self._share.wanted(cid) is None:
                await self._damage.deaths.forget(cid)
            elif not self._damage.deaths.is_stopped(cid):
                self._queue_suspect(cid)

    async def _review_unread(self) -> int:
        """Repeat the failed checks if the scrub is off. Return their number."""
        cids = [] if self._damage.has_scrub else list(self._damage.unread)
        for cid in cids:
            if self._share.wanted(cid) is None or not self._ipfs.can_verify:
                self._damage.unread.discard(cid)
            elif not self._verifier.is_busy(cid):
                self._queue_suspect(cid)
            await trio.lowlevel.checkpoint()
        return len(cids)

    def _queue_suspect(self, cid: bytes) -> None:
        if trio.current_time() >= self._copies.get(cid, _Copy()).rests_until:
            self._suspects.add(cid)

    async def _verify_suspects(self, cids: list[bytes]) -> None:
        deaths, is_resting = self._damage.deaths, self._damage.deaths.is_resting
        for cid in cids:
            if not (is_resting and deaths.count(cid)):
                self._verify_suspect(cid)
            self._suspects.pause(cid)

    # -- healing

    async def _attempt(self, cids: list[bytes]) -> None:
        [cid], now = cids, trio.current_time()
        attempt = self._attempts.setdefault(cid, _Attempt(now))
        attempt.began_at = min(attempt.began_at, now)
        try:
            error = await self._heal(cid, attempt)
        except (IPFSError, RaftError) as failure:
            why = "" if isinstance(failure, IPFSUnavailable) else f"{UNHEALABLE}: {failure}"
            await self._end(cid, why, is_outage=_is_outage(failure, now))
            raise
        await self._damage.deaths.forget(cid)
        if error is not None:
            await self._end(cid, error)
            return
        self._with_altered[cid] = attempt
        self._queue.pause(cid)  # Otherwise the queue would reset this CID's backoff.
        self._queue.add(cid, after_s=math.inf)
        self._replacer.wake()

    async def _end(self, cid: bytes, error: str, *, is_outage: bool = False) -> None:
        """End the attempt of ``cid``. If the copy stays damaged, the review queues it again."""
        if await self._explain(cid, error):
            copy = self._copy_of(cid)
            copy.tried_at, copy.spared_until = self._attempts[cid].began_at, -math.inf
            copy.has_met_outage = is_outage
            self._queue.pause(cid)
        del self._attempts[cid]

    async def _explain(self, cid: bytes, error: str) -> bool:
        """Tell whether the copy is still damaged. If so, a non-empty ``error`` becomes the reason."""
        with suppress(StorageError):
            if not self._damage.error_of(cid):
                return False
            if error:
                await self._damage.mark(cid, error)
        return True

    async def _heal(self, cid: bytes, attempt: _Attempt) -> str | None:
        """Return why the copy stays damaged, or None if it must wait for ``AlteredBlocks``.

        The text is empty if nothing new is known.
        """
        fault = await self._fault(cid, attempt.since)
        if fault and self._ipfs.is_store:
            await self._owned_pins.pin_again(cid)
            is_damaged = await self._fault(cid)
            return f"{UNHEALABLE}: the store still reports damage" if is_damaged else ""
        return await self._heal_blocks(cid, attempt, fault) if fault else ""

    async def _heal_blocks(self, cid: bytes, attempt: _Attempt, fault: Fault) -> str | None:
        search = BlockSearch(self._sources, self._ipfs, self._share.state.get(cid))
        for number in range(_MAX_ROUNDS):
            if fault.flaw is Flaw.ALTERED and attempt.replacement_error:
                # The walk still stores the missing blocks, which other holders may need.
                repair, _ = await self._walk(cid, fault, search, is_whole=True)
                return (
                    self._why(repair.lost, search) or f"{UNHEALABLE}: {attempt.replacement_error}"
                )
            repair, is_whole = await self._walk(cid, fault, search, is_whole=number > 0)
            if repair.altered_count:
                return None if attempt.replacement_error is None else f"{DAMAGED}: {fault}"
            left = await self._fault(cid)
            if left is None or repair.lost:
                return self._why(repair.lost, search)
            if left == fault and (is_whole or fault.flaw is Flaw.UNREADABLE):
                return f"{UNHEALABLE}: {fault}, although the IPFS daemon has accepted it"
            fault = left
        return f"{DAMAGED}: {fault}"

    async def _fault(self, cid: bytes, since: float | None = None) -> Fault | None:
        """Verify the copy if it is damaged. Without ``since``, blocks have changed."""
        if not self._damage.error_of(cid):
            return None
        if since is None:
            self._verifier.forget(cid)
        result = await self._verifier.result(cid, trio.current_time() if since is None else since)
        if result.error is not None and self._damage.error_of(cid):
            raise result.error
        return result.fault

    async def _walk(
        self, root: bytes, fault: Fault, search: BlockSearch, *, is_whole: bool
    ) -> tuple[DagRepair, bool]:
        """Repair the DAG below ``fault``, which is often all that is needed, or the whole one.

        Return the walk, and whether it covered the whole DAG.
        """
        async with self._guard.reading(root), aclosing(BlockList(self._scratch)) as blocks:
            repair = DagRepair(
                self._ipfs,
                self._account,
                search,
                blocks,
                is_recursive=self._verifier.is_recursive(root),
                on_altered=self._altered.hold,
            )
            await blocks.add([fault.cid, root] if is_whole else [fault.cid])
            await repair.run()
            is_whole = is_whole or repair.lost is not None or fault.cid == root
            if is_whole:
                await blocks.add([root])
                await repair.run()
        return repair, is_whole

    @staticmethod
    def _why(lost: Fault | None, search: BlockSearch) -> str:
        """Explain a block that was found nowhere."""
        if lost is None:
            return ""
        if search.unable & search.holders:
            return f"{UNHEALABLE}: {lost}, and the holders that may have it hand out no blocks"
        if silent := search.unsure & search.holders:
            return f"{DAMAGED}: {lost}, and the holder {min(silent)} did not hand it out"
        unasked = len(search.unsure | search.unable)
        return f"{NO_SOURCE}: {lost}" + (f"; {unasked} could not be asked" if unasked else "")

    async def _replace_altered(self) -> None:
        if not self._with_altered:
            return
        await trio.sleep(_GATHER_S)
        cids, error = list(self._with_altered), ""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._report_long_run)
            with suppress(RaftError):  # This peer is shut down.
                search = BlockSearch(self._sources, self._ipfs, None)
                error = await self._altered.replace(search, self._verifier.forget_all)
            nursery.cancel_scope.cancel()
        for cid in cids:
            self._verifier.forget(cid)
            attempt = self._with_altered.pop(cid)
            attempt.since, attempt.replacement_error = trio.current_time(), error
            self._queue.add(cid)
        self._queue.skip_pauses(cids)
        self._unreplaced = cids if error else []
        if error:
            raise TaskFailed(error)

    async def _report_long_run(self) -> None:
        error = (
            f"{UNHEALABLE} until the IPFS daemon has read its whole repository, which it does now"
        )
        while True:
            await trio.sleep(_LONG_RUN_S)
            for cid in list(self._with_altered):
                await self._explain(cid, error)
                await trio.lowlevel.checkpoint()


def _is_outage(error: Exception, began_at: float) -> bool:
    """Tell whether an attempt found the daemon down. A long attempt may itself have made the daemon hang."""
    is_short = trio.current_time() - began_at < 2 * limits.IPFS_ANSWER_S
    return is_short and isinstance(error, IPFSUnavailable)
