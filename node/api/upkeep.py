"""``drain``, ``repair``, ``rebalance`` and ``verify``. They run the same rounds as the commands."""

# ruff: noqa: ARG002 - the primitives ignore their arguments until a subclass provides them

import inspect
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterable, Callable, Iterable, Mapping
from contextlib import aclosing, nullcontext
from typing import Final, Literal, NamedTuple

from node.api.batches import Batches
from node.api.calls import Calls, reading
from node.api.errors import ClusterError, InvalidRequest, NotDone, OutcomeUnknown, Unsupported
from node.api.pin_query import CIDLike, MemberLike, checked_cid, checked_peer_id, checked_seconds
from node.api.results import Result, result_from_json
from node.api.rounds import STALL_S, VERIFIED_CIDS, Line, Rounds, checked_lines, with_missing_room
from node.api.upkeep_results import MoveProgress, Unfinished, Verification, VerifiedPin

MAX_FINDINGS: Final = 1000
"""The result of ``verify`` lists at most this many pins."""
_COUNTS: Final = frozenset(Verification.__struct_fields__) - {"findings", "is_complete"}


class Round(NamedTuple):
    """One request to ``/raft/drain/<peer_id>``, ``/raft/repair``, ``/raft/rebalance`` or ``/raft/verify``."""

    kind: Literal["drain", "repair", "rebalance", "verify"]
    is_dry_run: bool = False
    peer_id: str = ""
    cids: list[str] | None = None
    """What to verify. None stands for all pins."""


class UpkeepCalls(Calls):
    """The methods of ``Cluster`` that move, add and check copies."""

    async def drain(
        self,
        peer_id: MemberLike,
        *,
        on_progress: Callable[[MoveProgress], object] | None = None,
        stall_timeout_s: float = STALL_S,
        timeout_s: float | None = None,
    ) -> MoveProgress:
        """Move a member's content to other members, and return when the member may be removed.

        The member takes no new pins until :meth:`cancel_drain`, also if this call fails or is cancelled.

        Args:
            peer_id: The member.
            on_progress: Called with the counts after each batch of pins. It may be async. Under an event
                loop, a plain function runs in a worker thread.
            stall_timeout_s: Stop waiting if no pin finishes for this time.
            timeout_s: How long to wait for a leader. The whole call may take any time.

        Raises:
            Unfinished: do not remove the member yet. Call this again to continue.
            NotFound: the peer is not a member.
            Unsupported: only Go daemons answer.

        """
        request = Round("drain", peer_id=checked_peer_id(peer_id))
        stall_s = checked_seconds("stall_timeout_s", stall_timeout_s)
        last = await self._move(request, on_progress, stall_s, timeout_s)
        if not last.is_done:
            raise _unfinished("do not remove the member yet", last)
        return last

    async def cancel_drain(self, peer_id: MemberLike, *, timeout_s: float | None = None) -> None:
        """Let a drained member take new pins again, once its next metrics have arrived.

        Nothing moves back, and moves that have begun are completed.
        Cancel a running call of :meth:`drain` first, because its next round would drain the member again.

        Raises:
            NotFound: the peer is not a member.
            Unsupported: only Go daemons answer.

        """
        await self._cancel_drain(checked_peer_id(peer_id), self._call_s(timeout_s))

    async def repair(
        self,
        *,
        dry_run: bool = False,
        wait: bool = False,
        on_progress: Callable[[MoveProgress], object] | None = None,
        stall_timeout_s: float = STALL_S,
        timeout_s: float | None = None,
    ) -> MoveProgress:
        """Give more holders to pins that have fewer copies than their replication factor.

        With ``wait``, return only when the holders store the content. ``dry_run`` only counts, also the
        pins that are stuck. The other arguments are those of :meth:`drain`.

        Raises:
            Unfinished: a pin cannot get its minimum number of holders, or the wait failed.
            Unsupported: only Go daemons answer.

        """
        if dry_run and wait:
            raise InvalidRequest("a dry run changes nothing, so there is nothing to wait for")
        stall_s = checked_seconds("stall_timeout_s", stall_timeout_s) if wait else 0
        last = await self._move(Round("repair", dry_run), on_progress, stall_s, timeout_s)
        if not dry_run and (last.unfinished if wait else last.stuck):
            raise _unfinished("some pins cannot be fully repaired now", last)
        return last

    async def rebalance(
        self,
        *,
        dry_run: bool = False,
        on_progress: Callable[[MoveProgress], object] | None = None,
        stall_timeout_s: float = STALL_S,
        timeout_s: float | None = None,
    ) -> MoveProgress:
        """Move copies until each member's share of the pinned bytes is near its share of the capacity.

        Return when the moves are complete. ``shares`` of the result has each member before and after.
        The space returns with the next garbage collection. ``dry_run`` only plans the moves. The other
        arguments are those of :meth:`drain`.

        Raises:
            Unfinished: pins are stuck, lack of room keeps a member from its share, or the wait failed.
            Unavailable: a holder is down, or another rebalance runs.
            Unsupported: only daemons of Go, or of release 0.4 or older, answer.

        """
        stall_s = 0 if dry_run else checked_seconds("stall_timeout_s", stall_timeout_s)
        last = await self._move(Round("rebalance", dry_run), on_progress, stall_s, timeout_s)
        if not dry_run and last.missing_bytes and not last.unfinished:
            text = with_missing_room("a member cannot get its share", last.missing_bytes)
            raise Unfinished(text, last)
        if not dry_run and not last.is_done:
            raise _unfinished("some pins are not moved", last)
        return last

    async def verify(
        self,
        cids: Iterable[CIDLike] | AsyncIterable[CIDLike] | None = None,
        *,
        dry_run: bool = False,
        on_progress: Callable[[Verification], object] | None = None,
        timeout_s: float | None = None,
    ) -> Verification:
        """Have all holders check every block of ``cids``, or of all pins, and heal their copies.

        Damage raises no error, so look at ``is_whole`` of the result. ``dry_run`` heals nothing. The other
        arguments are those of :meth:`drain`.

        Raises:
            Unsupported: only Go daemons answer.

        """
        call_s = self._call_s(timeout_s)
        _check_callback(on_progress)
        counts = Counter[str]()
        findings: list[VerifiedPin] = []
        fresh: list[VerifiedPin] = []
        async with aclosing(self._verified_lines(cids, call_s, is_dry_run=dry_run)) as lines:
            async for line in lines:
                if "cid" in line:
                    fresh.append(_result_of(line, VerifiedPin))
                    continue
                so_far = counts + Counter({name: line[name] for name in _COUNTS})
                counts = so_far if line["is_complete"] else counts
                progress = Verification(**so_far, findings=tuple(fresh), is_complete=False)
                await self._report(on_progress, progress)
                findings += fresh[: MAX_FINDINGS - len(findings)]
                fresh = []
        return Verification(**counts, findings=tuple(findings), is_complete=True)

    async def _verified_lines(
        self,
        cids: Iterable[CIDLike] | AsyncIterable[CIDLike] | None,
        timeout_s: float,
        *,
        is_dry_run: bool,
    ) -> AsyncGenerator[Line]:
        named = (
            None if cids is None else Batches(cids, VERIFIED_CIDS, self._now, self._run_blocking)
        )
        may_have_healed = False
        while True:
            batch = None if named is None else list(map(checked_cid, await named.take()))
            if batch == []:
                return
            lines = checked_lines(
                self._round(Round("verify", is_dry_run, cids=batch), {}, timeout_s)
            )
            try:
                with reading() if is_dry_run else nullcontext():
                    async with aclosing(lines):
                        async for line in lines:
                            may_have_healed = not is_dry_run
                            yield line
            except NotDone as error:
                if may_have_healed:
                    raise OutcomeUnknown(f"the verification broke off: {error}") from error
                raise
            if named is None:
                return

    async def _move(
        self,
        request: Round,
        on_progress: Callable[[MoveProgress], object] | None,
        stall_s: float,
        timeout_s: float | None,
    ) -> MoveProgress:
        call_s = self._call_s(timeout_s)
        _check_callback(on_progress)
        rounds = Rounds(lambda q: self._round(request, q, call_s), call_s, self._now, self._sleep)
        last: MoveProgress | None = None
        async with aclosing(rounds.run(stall_s, is_dry_run=request.is_dry_run)) as steps:
            while True:
                try:
                    with reading() if request.is_dry_run else nullcontext():
                        step = await anext(steps)
                except ClusterError as error:
                    if last is None or request.is_dry_run:
                        raise
                    raise Unfinished(f"the {request.kind} broke off: {error}", last) from error
                last = _result_of(step.line, MoveProgress)
                await self._report(on_progress, last)
                if step.is_last:
                    return last

    async def _report[ResultT: Result](
        self, callback: Callable[[ResultT], object] | None, value: ResultT
    ) -> None:
        """Call ``callback``. A plain function may block, so it must not run in a peer's event loop."""
        if callback is not None:
            # Trio refuses a coroutine as the result of a worker thread, so it comes in a list.
            [result] = await self._run_blocking(lambda: [callback(value)])
            if inspect.isawaitable(result):
                await result

    def _round(
        self, request: Round, query: Mapping[str, str], timeout_s: float
    ) -> AsyncGenerator[Line]:
        """Yield the lines of the route. ``timeout_s`` limits only the waits for a leader."""
        raise Unsupported(f"{type(self).__name__} cannot {request.kind}")

    async def _cancel_drain(self, peer_id: str, timeout_s: float) -> None:
        """``DELETE /raft/drain/<peer_id>``."""
        raise Unsupported(f"{type(self).__name__} cannot drain")


def _check_callback(callback: object) -> None:
    if callback is not None and not callable(callback):
        raise InvalidRequest(f"on_progress must be a function, not {type(callback).__name__}")


def _result_of[ResultT: Result](line: Line, kind: type[ResultT]) -> ResultT:
    try:
        return result_from_json(line, kind)
    except ValueError as error:
        raise ClusterError(f"the daemon's answer is malformed: {error}") from error


def _unfinished(summary: str, last: MoveProgress) -> Unfinished:
    reasons = "; ".join(f"{pins.count}: {reason}" for reason, pins in last.reasons.items())
    left = f"{last.unfinished} of {last.total} pins are unfinished"
    return Unfinished(with_missing_room(f"{summary}: {left} ({reasons})", last.missing_bytes), last)
