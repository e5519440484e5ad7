"""Heals the damaged copies of this peer, and has the suspect ones verified.

Invariants:

1. Only a verification removes the mark of a damaged copy. No remedy's answer is trusted.
2. Healing adds blocks, and removes only altered ones. It makes and removes no pin on an IPFS daemon.
3. The marks are the only state that matters. After a kill, each of them is tried again.
4. A CID has at most one attempt, which waits, runs, or waits for ``AlteredBlocks``.
"""

from __future__ import annotations

import logging
import math
from collections import OrderedDict
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import trio

from node.blocks.dag_repair import BlockList, DagRepair, find_altered_node, may_have_links
from node.blocks.sources import BlockSearch, BlockSources
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.integrity import Fault, Flaw
from node.tracker.integrity.altered_blocks import AlteredBlocks
from node.tracker.integrity.verifier import Result, Verifier
from node.tracker.ownership.damage_marks import Mark
from node.tracker.ownership.owned_pins import OwnedPins
from node.tracker.share import Share
from node.tracker.verification import DAMAGED, NO_SOURCE, UNHEALABLE, Finding, Verification
from node.work.turns import Ends, Turns
from pinstate.cid import cid_text
from pinstate.pin import NANOSECONDS_PER_S
from raft_over_libp2p.errors import RaftError, StorageError

logger = logging.getLogger(__name__)

_AT_ONCE: Final = 4
_MAX_ATTEMPTS: Final = 4096
_MAX_RETRIES: Final = 16_384
"""Copies with a pause of their own. All others are tried once in ``_LONGEST_PAUSE_S``."""
_MAX_ROUNDS: Final = 8
"""Walks in one attempt. A walk does not see the links of an unknown codec, but a verification does."""
_FIRST_PAUSE_S: Final = 2.0
_LONGEST_PAUSE_S: Final = 300.0
_PAUSE_FACTOR: Final = 10
"""A pause is at least so many times as long as the work before it."""
_DRY_RUN_PAUSE_S: Final = 3600.0
"""For damage that was found without ``heals``, unless failed pins are retried earlier."""
_GATHER_S: Final = 0.5
"""For more pins with altered blocks, before the whole repository is read."""
_LONG_RUN_S: Final = 10.0
"""If that takes longer, the waiting pins ask for another holder."""
_SUSPECT_KEPT_S: Final = 24 * 3600
"""For the mark of a copy that this peer does not hold."""


@dataclass(slots=True, eq=False)
class _Attempt:
    cid: bytes
    since: float
    """The first verification may have begun at this time."""
    began_at: float = math.inf
    worked_s: float = 0
    replacement_error: str | None = None
    """The result of ``AlteredBlocks.replace``, after the attempt has waited for it."""


@dataclass(slots=True)
class _Retry:
    due_at: float = 0
    pause_s: float = 0
    tried_at: float = -math.inf
    """When the latest finished attempt began."""


class Healer:
    """The tasks that heal."""

    def __init__(
        self,
        owned_pins: OwnedPins,
        ipfs: IPFSDaemon,
        share: Share,
        verifier: Verifier,
        *,
        scratch: Path,
        on_healed: Callable[[bytes], None],
        clock: Callable[[], int],
    ) -> None:
        """``on_healed`` is called with a CID that the daemon may be able to pin now."""
        self.sources: BlockSources | None = None
        self._owned_pins = owned_pins
        self._damage = owned_pins.damage
        self._ipfs = ipfs
        self._share = share
        self._verifier = verifier
        self._scratch = scratch
        self._on_healed = on_healed
        self._clock = clock
        self._altered = AlteredBlocks(ipfs, scratch)
        self._attempts: dict[bytes, _Attempt] = {}
        self._queue: Turns[_Attempt] = Turns()
        self._with_altered: Turns[_Attempt] = Turns()
        self._failed_pins: Turns[bytes] = Turns()
        self._ends = Ends()
        self._retries: OrderedDict[bytes, _Retry] = OrderedDict()
        self._all_due_at = 0.0
        verifier.on_result = self._note_result

    # -- requests

    def poll(self, cid: bytes, since: float, *, heals: bool) -> Verification | None:
        """Return what ``Verifies.verify`` has for ``cid``, or else request it. Raises ``StorageError``."""
        if error := self._damage.error_of(cid):
            if heals:
                if self._retries.get(cid, _Retry()).tried_at >= since:
                    return Verification(Finding.DAMAGED, error)
                self._request(cid, since)
                return None
            if self._verifier.poll(cid, since, heals=False):
                return Verification(Finding.DAMAGED, error)
            return None
        result = self._verifier.poll(cid, since, heals=heals)
        return result.verification if result else None

    async def result(self, cid: bytes, since: float, *, heals: bool) -> Verification:
        """Wait until :meth:`poll` has a result."""
        while (found := self.poll(cid, since, heals=heals)) is None:
            if heals and cid in self._attempts:
                await self._ends.wait(cid)
            else:
                await self._verifier.wait(cid)
        return found

    def retry_all(self) -> None:
        """End the pauses of all marked copies."""
        self._all_due_at = 0
        for retry in self._retries.values():
            retry.due_at = 0

    def note_stop(self) -> None:
        """End the pauses after failed attempts, because a restart of the daemon may have helped."""
        for retry in self._retries.values():
            if retry.pause_s:
                retry.due_at = 0

    def note_change(self, cid: bytes) -> None:
        """Note that a pin on the daemon was made or removed."""
        self._verifier.forget(cid)
        self._retries.pop(cid, None)

    def note_idle(self, cid: bytes) -> None:
        """Verify a suspect copy now, because its pin is finished."""
        with suppress(StorageError):
            if (mark := self._damage.get(cid)) and not mark.error and self._share.wanted(cid):
                self._verifier.poll(cid, trio.current_time())

    def note_failure(self, cid: bytes) -> None:
        """Find out whether an altered block keeps the daemon from pinning ``cid``."""
        is_possible = not self._ipfs.is_store and may_have_links(cid)
        if is_possible and len(self._failed_pins) < _MAX_ATTEMPTS:
            self._failed_pins.put(cid)

    def _note_result(self, cid: bytes, result: Result) -> None:
        if result.has_healed or result.verification.finding.is_whole:
            self._retries.pop(cid, None)
        if result.has_healed:
            self._on_healed(cid)
        elif result.has_marked:
            if result.heals:
                self._request(cid, result.began_at)
            else:
                self._retry_of(cid).due_at = trio.current_time() + _DRY_RUN_PAUSE_S

    def _request(self, cid: bytes, since: float) -> None:
        if cid not in self._attempts and len(self._attempts) < _MAX_ATTEMPTS:
            self._attempts[cid] = _Attempt(cid, since)
            self._queue.put(self._attempts[cid])

    def _retry_of(self, cid: bytes) -> _Retry:
        if cid not in self._retries and len(self._retries) >= _MAX_RETRIES:
            self._retries.popitem(last=False)
        return self._retries.setdefault(cid, _Retry())

    def _pause(self, cid: bytes, worked_s: float = 0) -> _Retry:
        retry = self._retry_of(cid)
        retry.pause_s = min(max(_FIRST_PAUSE_S, 2 * retry.pause_s), _LONGEST_PAUSE_S)
        retry.due_at = trio.current_time() + max(retry.pause_s, _PAUSE_FACTOR * worked_s)
        return retry

    # -- finding work

    async def run(self) -> None:
        """Heal until cancelled. The pinset must be in sync."""
        async with trio.open_nursery() as nursery:
            for _ in range(_AT_ONCE):
                nursery.start_soon(self._work)
            nursery.start_soon(self._replace_altered)
            nursery.start_soon(self._inspect_failed_pins)
            while True:
                count = 0
                with suppress(StorageError):
                    count = await self._review_marks()
                with suppress(StorageError):
                    await self._damage.save_all()
                await trio.sleep(_FIRST_PAUSE_S + count / _MAX_ATTEMPTS)

    async def _review_marks(self) -> int:
        """Begin what is due for each marked copy. Return their number."""
        after, count, now = b"", 0, trio.current_time()
        are_all_due = len(self._retries) < _MAX_RETRIES or now >= self._all_due_at
        if are_all_due:
            self._all_due_at = now + _LONGEST_PAUSE_S
        while cids := self._damage.after(after):
            after, count = cids[-1], count + len(cids)
            for cid in cids:
                retry = self._retries.get(cid)
                is_due = trio.current_time() >= retry.due_at if retry else are_all_due
                if mark := self._damage.get(cid):
                    await self._review(cid, mark, is_due=is_due)
            await trio.lowlevel.checkpoint()
        return count

    async def _review(self, cid: bytes, mark: Mark, *, is_due: bool) -> None:
        if cid in self._attempts or self._verifier.is_busy(cid):
            return
        is_wanted = self._share.wanted(cid) is not None
        if not (is_wanted or self._owned_pins.may_release(cid, is_moved=cid in self._share.state)):
            if mark.error:
                self.note_change(cid)
                await self._damage.give_up(cid)
            elif self._clock() - mark.since > _SUSPECT_KEPT_S * NANOSECONDS_PER_S:
                await self._damage.clear(cid)
        elif is_due and mark.error:
            # Half of the places stay free for callers.
            while len(self._attempts) >= _MAX_ATTEMPTS // 2:  # noqa: ASYNC110 - no haste
                await trio.sleep(_FIRST_PAUSE_S)
            self._request(cid, trio.current_time())
        elif is_due and is_wanted:
            self._verifier.poll(cid, trio.current_time())
            self._pause(cid)

    async def _inspect_failed_pins(self) -> None:
        while True:
            [cid] = await self._failed_pins.take(1)
            with suppress(IPFSError, StorageError):
                await self._inspect(cid)

    async def _inspect(self, cid: bytes) -> None:
        async with BlockList.open(self._scratch) as blocks:
            await blocks.add([cid])
            fault = await find_altered_node(self._ipfs, blocks)
        if fault is None or self._share.wanted(cid) is None or self._damage.is_full:
            return
        if not self._damage.error_of(cid):
            self._verifier.forget(cid)
            await self._damage.mark(cid, f"{DAMAGED}: {fault}")
        # The daemon refuses this for a pinned block. Otherwise it can now fetch the block from anywhere.
        with suppress(IPFSError):
            await self._ipfs.remove_block(fault.cid)
            self._verifier.forget(cid)
            self._on_healed(cid)
        self._request(cid, trio.current_time())

    # -- healing

    async def _work(self) -> None:
        while True:
            [attempt] = await self._queue.take(1)
            cid, now = attempt.cid, trio.current_time()
            attempt.began_at = min(attempt.began_at, now)
            try:
                error = await self._heal(attempt)
            except IPFSUnavailable as outage:
                logger.debug("%s is not healed: %s", cid_text(cid), outage)
                error = ""
            except (IPFSError, RaftError) as failure:
                error = f"{UNHEALABLE}: {failure}"
            attempt.worked_s += trio.current_time() - now
            if error is None:
                self._with_altered.put(attempt)
                continue
            if await self._explain(cid, error):
                self._pause(cid, attempt.worked_s).tried_at = attempt.began_at
            del self._attempts[cid]
            self._ends.announce(cid)

    async def _explain(self, cid: bytes, error: str) -> bool:
        """Tell whether the copy is still damaged. If so, a non-empty ``error`` becomes the reason."""
        with suppress(StorageError):
            if not self._damage.error_of(cid):
                return False
            if error:
                await self._damage.mark(cid, error)
        return True

    async def _heal(self, attempt: _Attempt) -> str | None:
        """Return why the copy stays damaged, or None if it must wait for ``AlteredBlocks``.

        The text is empty if nothing new is known.
        """
        cid, fault = attempt.cid, await self._fault(attempt.cid, attempt.since)
        if fault and self._ipfs.is_store:
            await self._owned_pins.pin_again(cid)
            is_damaged = await self._fault(cid)
            return f"{UNHEALABLE}: the store still reports damage" if is_damaged else ""
        return await self._heal_blocks(attempt, fault) if fault else ""

    async def _heal_blocks(self, attempt: _Attempt, fault: Fault) -> str | None:
        cid = attempt.cid
        search = BlockSearch(self.sources, self._ipfs, self._share.state.get(cid))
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
            if left == fault and is_whole:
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
        async with BlockList.open(self._scratch) as blocks:
            repair = DagRepair(
                self._ipfs,
                search,
                blocks,
                is_recursive=self._verifier.is_recursive(root),
                on_altered=self._altered.hold,
            )
            await blocks.add([fault.cid])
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
        while True:
            attempts = await self._with_altered.take(_MAX_ATTEMPTS)
            await trio.sleep(_GATHER_S)
            if self._with_altered:
                attempts += await self._with_altered.take(_MAX_ATTEMPTS)
            error = ""
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._report_long_run, attempts)
                with suppress(RaftError):  # This peer is shut down.
                    search = BlockSearch(self.sources, self._ipfs, None)
                    error = await self._altered.replace(search, self._verifier.forget_all)
                nursery.cancel_scope.cancel()
            for attempt in attempts:
                self._verifier.forget(attempt.cid)
                attempt.since, attempt.replacement_error = trio.current_time(), error
                self._queue.put(attempt)

    async def _report_long_run(self, attempts: list[_Attempt]) -> None:
        error = (
            f"{UNHEALABLE} until the IPFS daemon has read its whole repository, which it does now"
        )
        while True:
            await trio.sleep(_LONG_RUN_S)
            for attempt in (*attempts, *self._with_altered):
                await self._explain(attempt.cid, error)
                await trio.lowlevel.checkpoint()
