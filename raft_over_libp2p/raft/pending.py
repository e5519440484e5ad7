"""Proposals and linearisable reads whose callers wait for the driver."""

import math
from collections import deque
from collections.abc import Callable, Sequence
from itertools import chain, groupby
from typing import Any

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.core.machine import Machine
from raft_over_libp2p.core.ready import ReadRefused, ReadState, Role, SnapshotMeta
from raft_over_libp2p.errors import (
    LocalProtocolError,
    NotLeader,
    OutcomeUnknown,
    ProposalRefused,
    ReadIndexUnsupported,
    RequestExpired,
)
from raft_over_libp2p.raft.conditions import UNDECIDED, CheckConditions
from raft_over_libp2p.raft.request_ids import (
    REQUEST_ID_BYTES,
    RequestID,
    RequestTable,
    frame_request,
    is_framed,
)
from raft_over_libp2p.types import NO_INDEX, NO_TERM, Index, LogEntry, LogType, ServerID, Term


class Waiter[T]:
    """A result that the driver sets once and a caller waits for. Later results are ignored.

    The driver may still set the result after the task was cancelled.
    """

    _value: T
    _error: Exception | None = None

    def __init__(self) -> None:
        self._done = trio.Event()

    @property
    def is_awaited(self) -> bool:
        """Whether a task waits. This is false from the moment at which the task is cancelled."""
        return self._done.statistics().tasks_waiting > 0

    def set_value(self, value: T) -> None:
        if not self._done.is_set():
            self._value = value
            self._done.set()

    def set_error(self, error: Exception) -> None:
        if not self._done.is_set():
            self._error = error
            self._done.set()

    async def wait(self) -> T:
        """Wait for the result, and return the value or raise the error."""
        await self._done.wait()
        if self._error is not None:
            raise self._error
        return self._value


class Proposal(Waiter[list[Any]]):
    """Operations that one call proposes together, and their results.

    Raises:
        LocalProtocolError: ``extensions`` are not bytes, or start like a request ID.
        ProposalRefused: an operation exceeds the size limit of an entry, or the call exceeds that
            of the queue.

    """

    first = last = NO_INDEX
    """Indexes of the first and the last entry; 0 until the core appended them."""
    term = NO_TERM
    """The term in which the operations were appended or forwarded; 0 until then."""
    repeats: Index | None = None
    """Index of the earlier entry with the same request ID. If set, nothing was appended."""
    results: Sequence[Any] = ()
    """Those of the first entries, while later ones are not applied yet."""
    timeout_s = math.inf
    condition: bytes | None = None
    """What the leader must see before it appends the one operation (``raft.conditions``)."""
    on_commit: Callable[[], None] | None = None
    """Called if the leader reports the commit of the forwarded operation before this server applies it."""
    on_caller_left: Callable[[], None] | None = None
    """Called when the call ends, with or without a result."""

    def __init__(
        self,
        data: tuple[bytes, ...],
        kind: LogType,
        extensions: bytes,
        request: RequestID | None = None,
        *,
        is_for_any_leader: bool = False,
    ) -> None:
        super().__init__()
        if extensions or request is not None or type(extensions) is not bytes:
            extensions = _with_request(extensions, request)
        self.data = data
        self.type = kind
        self.extensions = extensions
        self.request = request
        """The request ID that makes this proposal repeatable. ``extensions`` starts with it."""
        self.is_for_any_leader = is_for_any_leader
        """Whether a follower forwards the operation, and its caller waits beyond a change of leader."""
        self.size_bytes = len(data[0]) + len(extensions)
        if len(data) > 1 or self.size_bytes > limits.MAX_ENTRY_DATA_BYTES - REQUEST_ID_BYTES:
            self.size_bytes = sum(map(len, data)) + len(extensions) * len(data)
            self._check_size()

    def _check_size(self) -> None:
        largest = max(map(len, self.data)) + len(self.extensions)
        limit = limits.MAX_ENTRY_DATA_BYTES - (REQUEST_ID_BYTES if self.is_for_any_leader else 0)
        if largest > limit:
            raise ProposalRefused(
                f"an operation of {largest} bytes exceeds the limit of {limit} "
                "bytes; store large data elsewhere and propose a reference to it"
            )
        for amount, limit, unit in (
            (len(self.data), limits.MAX_PROPOSALS_QUEUED, "operations"),
            (self.size_bytes, limits.MAX_PROPOSAL_BYTES_QUEUED, "bytes"),
        ):
            if amount > limit:
                raise ProposalRefused(
                    f"{amount} {unit} in one call exceed the limit of {limit}; "
                    "propose them in several consecutive calls"
                )

    def timeout_error(self) -> Exception:
        """Return the error that tells the outcome if the time is over now."""
        within = f"within {self.timeout_s:.3g} s"
        what = f"entry {self.first}" if self.first else "the forwarded operation"
        return (
            OutcomeUnknown(f"{what} was not committed {within}; it may still be applied")
            if self.term
            else ProposalRefused(f"the operation was not proposed {within}")
        )


def conditions_of(proposals: Sequence[Proposal]) -> tuple[bytes, ...]:
    return tuple([each.condition for each in proposals if each.condition is not None])


def _run_of(proposal: Proposal) -> tuple[LogType, bytes, bool, RequestID | None]:
    """Return what proposals must share to be appended in one call."""
    return proposal.type, proposal.extensions, proposal.condition is None, proposal.request


def _with_request(extensions: bytes, request: RequestID | None) -> bytes:
    check_bytes("extensions", extensions)
    if request is not None:
        return frame_request(request, extensions)
    if is_framed(extensions):
        raise LocalProtocolError("the extensions start like a request ID; use another prefix")
    return extensions


class PendingProposals:
    """The proposals that the core has not appended yet, and those in the log without a result.

    ``MAX_PROPOSALS_QUEUED`` and ``MAX_PROPOSAL_BYTES_QUEUED`` limit both together.
    """

    def __init__(self, check_conditions: CheckConditions) -> None:
        self._check_conditions = check_conditions
        self._new: dict[Proposal, None] = {}
        self._in_log: deque[Proposal] = deque()
        self.has_requests = False
        """Whether a new proposal has a request ID."""
        self._count = 0
        self._bytes = 0
        self._deadlines: dict[Proposal, float] = {}
        self._expire_at = math.inf
        self._expiring = trio.CancelScope()

    @property
    def has_new(self) -> bool:
        return bool(self._new)

    async def propose(
        self, proposal: Proposal, wake: Callable[[], None], *, timeout_s: float
    ) -> list[Any]:
        """Queue ``proposal``, call ``wake``, and return the results; see ``Raft.apply``."""
        if not timeout_s > 0:
            raise ProposalRefused("the operation was not proposed: its timeout has expired")
        count, size = len(proposal.data), proposal.size_bytes
        if self._count + count > limits.MAX_PROPOSALS_QUEUED:
            raise ProposalRefused(f"{self._count} operations are waiting already; try again later")
        if self._bytes + size > limits.MAX_PROPOSAL_BYTES_QUEUED:
            raise ProposalRefused(
                f"operations of {self._bytes} bytes are waiting already; try again later"
            )
        self._count += count
        self._bytes += size
        if not self._new:
            wake()
        self._new[proposal] = None
        self.has_requests = self.has_requests or proposal.request is not None
        proposal.timeout_s = timeout_s
        deadline = self._deadlines[proposal] = trio.current_time() + timeout_s
        if deadline < self._expire_at:
            self._expire_at = self._expiring.deadline = deadline
        try:
            return await proposal.wait()
        finally:
            self._count -= count
            self._bytes -= size
            del self._deadlines[proposal]
            self._new.pop(proposal, None)
            if proposal.on_caller_left is not None:
                proposal.on_caller_left()

    async def expire(self) -> None:
        """Fail the proposals whose time is over, until cancelled.

        This is cheaper than a cancel scope for each caller (benchmarks/README.md).
        """
        while True:
            with trio.CancelScope(deadline=self._expire_at) as self._expiring:
                await trio.sleep_forever()
            self._expire_due(trio.current_time())

    def _expire_due(self, now: float) -> None:
        """Fail the proposals whose deadline has passed.

        :meth:`expire` never returns. If it had this loop, its loop variable would keep a finished
        proposal and its results in memory.
        """
        for proposal, deadline in self._deadlines.items():
            if deadline <= now:
                proposal.set_error(proposal.timeout_error())
        later = [deadline for deadline in self._deadlines.values() if deadline > now]
        self._expire_at = max(min(later, default=math.inf), now + limits.TIMEOUT_PRECISION_S)

    def _take_new(self) -> list[Proposal]:
        """Remove the new proposals, and return those whose callers have not given up."""
        new, self._new = self._new, {}
        return [proposal for proposal in new if proposal.is_awaited]

    async def await_appended(
        self, proposal: Proposal, index: Index, term: Term, *, timeout_s: float
    ) -> list[Any]:
        """Return the results of ``proposal``, which the core appended at ``index`` in ``term``.

        Call this immediately after the core appended it. Raises the errors of
        :meth:`propose`.
        """
        proposal.first, proposal.last = index, Index(index + len(proposal.data) - 1)
        proposal.term, proposal.timeout_s = term, timeout_s
        self._in_log.append(proposal)
        with trio.move_on_after(max(timeout_s, 0)):
            return await proposal.wait()
        raise proposal.timeout_error()

    def take_forwardable(self) -> list[Proposal]:
        """Remove and return the new proposals that a follower forwards to the leader."""
        new = self._take_new()
        self._new = {proposal: None for proposal in new if not proposal.is_for_any_leader}
        return [proposal for proposal in new if proposal.is_for_any_leader]

    def submit(self, core: Machine, requests: RequestTable, now: float, appended_at: bytes) -> None:
        """Propose all new operations to the core, consecutive ones of the same type in one call.

        If :attr:`has_requests`, ``requests`` must reflect the core's current log.
        """
        proposals, self.has_requests = self._take_new(), False
        for (_, _, _, request), run in groupby(proposals, _run_of):
            if request is None:
                self._submit_run(core, list(run), now, appended_at)
                continue
            for proposal in run:
                self._submit_once(core, proposal, request, requests, now, appended_at)

    def _submit_once(
        self,
        core: Machine,
        proposal: Proposal,
        request: RequestID,
        requests: RequestTable,
        now: float,
        appended_at: bytes,
    ) -> None:
        """Propose an operation with a request ID, unless the log may already contain it."""
        status = core.status(now)
        index = requests.find(request)
        if index is not None and (status.role is Role.LEADER or index <= status.applied_index):
            proposal.repeats = index
            proposal.set_value([])
        elif status.role is not Role.LEADER:
            proposal.set_error(NotLeader(status.leader))
        elif request.since > status.last_index:
            message = (
                f"the request ID is valid since entry {request.since}, which this cluster does not have; "
                "create a new ID"
            )
            proposal.set_error(ProposalRefused(message))
        elif not requests.reaches(request):
            proposal.set_error(
                RequestExpired(
                    f"this call applied nothing. The log up to entry {requests.known_after} was compacted, "
                    f"so read the state to find out whether an earlier call applied request {request}"
                )
            )
        else:
            self._submit_run(core, [proposal], now, appended_at)
            if proposal.first:
                requests.appended(request, proposal.first)

    def _submit_run(
        self, core: Machine, run: list[Proposal], now: float, appended_at: bytes
    ) -> None:
        data = [one for proposal in run for one in proposal.data]
        if (conditions := conditions_of(run)) and not self._check_conditions(data, conditions, now):
            for proposal in run:
                proposal.set_error(ProposalRefused(UNDECIDED))
            return
        try:
            index, term = core.propose(
                data,
                now,
                type=run[0].type,
                extensions=run[0].extensions,
                appended_at=appended_at,
            )
        except NotLeader as error:
            for proposal in run:
                proposal.set_error(NotLeader(error.leader))
        except ProposalRefused as error:
            if len(run) == 1:
                run[0].set_error(error)
                return
            for proposal in run:  # There may be space for some of them.
                self._submit_run(core, [proposal], now, appended_at)
        else:
            for proposal in run:
                proposal.first, proposal.term = index, term
                index = Index(index + len(proposal.data))
                proposal.last = Index(index - 1)
            self._in_log.extend(run)

    def resolve(
        self, batch: Sequence[LogEntry], results: Sequence[Any], leader: ServerID | None
    ) -> None:
        """Return the ``results`` of the applied ``batch`` to the callers."""
        if not self._in_log:
            return
        if len(results) != len(batch):
            rest = iter(results)
            results = [next(rest) if e.type is LogType.COMMAND else None for e in batch]
        start, last, term = batch[0].index, batch[-1].index, batch[-1].term
        while self._in_log and (self._in_log[0].first <= last or self._in_log[0].term < term):
            proposal = self._in_log[0]
            low = proposal.first + len(proposal.results)
            if low > last or batch[low - start].term != proposal.term:
                # Another leader's entry was committed at or before this index, so this one never will be.
                self._in_log.popleft().set_error(NotLeader(leader))
            else:
                known = [*proposal.results, *results[low - start : proposal.last - start + 1]]
                if proposal.last > last:
                    proposal.results = known
                    return
                self._in_log.popleft().set_value(known)

    def on_snapshot_adopted(self, snapshot: SnapshotMeta) -> None:
        """Fail the proposals whose entries a leader's snapshot covers or contradicts."""
        self._fail_in_log(
            lambda each: each.first <= snapshot.index or each.term < snapshot.term,
            "a snapshot replaced it before this server applied it",
        )

    def on_leadership_lost(self, commit_index: Index) -> None:
        """Raise ``OutcomeUnknown`` to the callers of uncommitted entries.

        Proposals for any leader keep waiting: the next leader's log shows their outcome.
        """
        self._fail_in_log(
            lambda each: each.last > commit_index and not each.is_for_any_leader,
            "leadership was lost before the entry was committed",
        )

    def fail_all(self, why: str) -> None:
        """Fail all proposals. Those that the core did not append were not applied."""
        self._fail_in_log(lambda _each: True, why)
        for proposal in self._take_new():
            proposal.set_error(ProposalRefused(f"nothing was proposed: {why}"))

    def _fail_in_log(self, is_affected: Callable[[Proposal], bool], why: str) -> None:
        in_log, self._in_log = self._in_log, deque()
        for proposal in in_log:
            if is_affected(proposal):
                text = f"entry {proposal.first} may still be applied: {why}"
                proposal.set_error(OutcomeUnknown(text))
            else:
                self._in_log.append(proposal)


def check_bytes(name: str, value: object) -> None:
    """Check the type of ``value``. Another type would fail later, and stop the server.

    Raises:
        LocalProtocolError: ``value`` is not bytes; ``name`` describes it in the message.

    """
    if not isinstance(value, bytes):
        found = type(value).__name__
        raise LocalProtocolError(f"nothing was proposed: {name} must be bytes, not {found}")


class PendingReads:
    """The reads that the core has not registered yet, and those that it has not confirmed."""

    def __init__(self) -> None:
        self._new: dict[Waiter[Index], None] = {}
        self._registered: dict[int, dict[Waiter[Index], None]] = {}
        self._count = 0
        self._next_token = 1

    @property
    def has_new(self) -> bool:
        return bool(self._new)

    async def read_index(self, wake: Callable[[], None]) -> Index:
        """Queue a read, call ``wake``, and return the index that the read must wait for."""
        if self._count >= limits.MAX_PENDING_READS:
            raise ProposalRefused(f"{self._count} reads are waiting already; try again later")
        waiter: Waiter[Index] = Waiter()
        self._count += 1
        group = self._new
        group[waiter] = None
        wake()
        try:
            return await waiter.wait()
        finally:
            self._count -= 1
            del group[waiter]

    def submit(self, core: Machine, now: float) -> None:
        """Register all new reads with the core, with one token."""
        new, self._new = self._new, {}
        token = self._next_token
        self._next_token += 1
        try:
            core.read_index(token, now)
        except NotLeader as error:
            for waiter in new:
                waiter.set_error(NotLeader(error.leader))
        except ProposalRefused as error:
            for waiter in new:
                waiter.set_error(ProposalRefused(str(error)))
        else:
            self._registered[token] = new

    def resolve(self, outcome: ReadState | ReadRefused) -> None:
        """Return the outcome of a token to its readers."""
        for waiter in self._registered.pop(outcome.token, ()):
            if isinstance(outcome, ReadState):
                waiter.set_value(outcome.index)
            elif outcome.is_unsupported and outcome.leader is not None:
                waiter.set_error(ReadIndexUnsupported(outcome.leader))
            else:
                waiter.set_error(NotLeader(outcome.leader))

    def fail_all(self, why: str) -> None:
        waiters = [*chain(*self._registered.values()), *self._new]
        self._registered.clear()
        self._new = {}
        for waiter in waiters:
            waiter.set_error(ProposalRefused(f"nothing was read: {why}"))
