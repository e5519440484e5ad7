"""Forward operations to the leader, so that each is applied at most once.

Contract
--------
The driver owns a :class:`Forwarder`, which sends the operations of one turn as a batch. A batch has a
request ID, and is valid in one term. The leader appends it only if it leads that term, and only if
its log does not contain the ID yet (:func:`append_forwarded`). So a batch can be sent again.

The sender learns the outcome from the entries that it applies, not from the leader's response:

- An entry with the batch's ID is the batch's next operation. That operation is *done*, and its result
  comes from the sender's own state machine.
- Terms never decrease along the log. After an entry of a later term, the remaining operations are
  *definitely not done*, and their callers can try again.
- A snapshot does not show which entries it covers. After one, the outcome is *unknown*.

A refusal also means *definitely not done*, unless an earlier copy of the batch may have arrived.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Any

from raft_over_libp2p import limits
from raft_over_libp2p.core.events import CallFailed, ResponseReceived
from raft_over_libp2p.core.machine import Machine
from raft_over_libp2p.core.messages import ErrorResponse, ForwardRequest, ForwardResponse
from raft_over_libp2p.core.ready import Call, Role
from raft_over_libp2p.core.status import CoreStatus
from raft_over_libp2p.errors import (
    ForwardingUnsupported,
    NotLeader,
    OutcomeUnknown,
    ProposalRefused,
)
from raft_over_libp2p.raft.pending import Proposal
from raft_over_libp2p.raft.request_ids import (
    RequestID,
    RequestTable,
    frame_request,
    split_extensions,
)
from raft_over_libp2p.types import NO_TERM, CallID, LogEntry, ServerID, Term


@dataclass(slots=True, eq=False)
class _Batch:
    leader: ServerID
    request: ForwardRequest
    proposals: deque[Proposal]
    """Those that are not applied yet, in order. Each has one operation."""
    callers: int
    """How many of its calls have not ended."""
    is_in_doubt: bool = False
    """Whether a copy got no response, and may still be appended."""


class Forwarder:
    """The batches that this server sent to leaders, until it knows their outcome.

    A batch is kept whole until its last caller has left, because it may have to be sent again.
    ``MAX_PROPOSALS_QUEUED`` and ``MAX_PROPOSAL_BYTES_QUEUED`` limit all batches together.

    Its calls have negative numbers, and those of the core positive ones.
    """

    def __init__(self) -> None:
        self.resend_at = math.inf
        """When to call :meth:`resend`."""
        self._batches: dict[bytes, _Batch] = {}
        """By the extensions of their entries, oldest first."""
        self._calls: dict[CallID, bytes] = {}
        self._to_resend: list[bytes] = []
        self._count = self._bytes = 0
        self._numbers = count(-1, -1)
        self._rejected = (NO_TERM, 0.0)
        """The last term whose leader rejected the protocol, and when it first did."""

    def forward(self, proposals: list[Proposal], status: CoreStatus, now: float) -> list[Call]:
        """Return the calls that send ``proposals`` to the leader, or fail the proposals."""
        leader = status.leader
        if leader is None or leader == status.server_id:
            for proposal in proposals:
                proposal.set_error(NotLeader(leader))
            return []
        if self._is_unsupported(status, now):
            for proposal in proposals:
                proposal.set_error(ForwardingUnsupported(leader))
            return []
        calls = []
        for part in _split(self._admit(proposals)):
            request = ForwardRequest(
                term=status.term,
                extensions=frame_request(RequestID.new(status.commit_index), b""),
                data=tuple([proposal.data[0] for proposal in part]),
            )
            on_caller_left = partial(self._on_caller_left, request.extensions)
            for proposal in part:
                proposal.term, proposal.on_caller_left = status.term, on_caller_left
            batch = _Batch(leader, request, deque(part), callers=len(part))
            self._batches[request.extensions] = batch
            calls.append(self._call(batch))
        return calls

    def _admit(self, proposals: list[Proposal]) -> Iterator[Proposal]:
        """Count and yield the proposals that fit within the limits, and refuse the others."""
        for proposal in proposals:
            if (
                self._count < limits.MAX_PROPOSALS_QUEUED
                and self._bytes + proposal.size_bytes <= limits.MAX_PROPOSAL_BYTES_QUEUED
            ):
                self._count += 1
                self._bytes += proposal.size_bytes
                yield proposal
            else:
                held = f"{self._count} operations of {self._bytes} bytes"
                proposal.set_error(ProposalRefused(f"{held} wait for the leader; try again later"))

    def _take_next(self, batch: _Batch) -> Proposal:
        """Remove and return the first proposal of ``batch``. An empty batch is dropped."""
        proposal = batch.proposals.popleft()
        self._count -= 1
        self._bytes -= proposal.size_bytes
        if not batch.proposals:
            del self._batches[batch.request.extensions]
        return proposal

    def _drop(self, batch: _Batch) -> list[Proposal]:
        return [self._take_next(batch) for _ in range(len(batch.proposals))]

    def _is_unsupported(self, status: CoreStatus, now: float) -> bool:
        """Return whether the leader rejected the protocol, and has been in contact since.

        A Python leader rejects it only after it has stopped.
        """
        (term, rejected_at), silence_s = self._rejected, status.last_leader_contact_s
        return term == status.term and silence_s is not None and silence_s < now - rejected_at

    def _call(self, batch: _Batch) -> Call:
        call = CallID(next(self._numbers))
        self._calls[call] = batch.request.extensions
        return Call(call, batch.leader, batch.request)

    def _on_caller_left(self, extensions: bytes) -> None:
        if (batch := self._batches.get(extensions)) is not None:
            batch.callers -= 1
            if not batch.callers:
                self._drop(batch)

    def _oldest(self) -> _Batch | None:
        return next(iter(self._batches.values()), None)

    def handle(self, event: ResponseReceived | CallFailed, now: float) -> None:
        """Process the outcome of a call that :meth:`forward` or :meth:`resend` returned."""
        batch = self._batches.get(self._calls.pop(event.call, b""))
        if batch is None:
            return
        match event:
            case ResponseReceived(response=ForwardResponse(error="")):
                pass
            case ResponseReceived(response=ForwardResponse(error=error, invalid=invalid)):
                self._on_refusal(batch, error, now, invalid)
            case ResponseReceived(response=ErrorResponse(error=error)):
                self._on_refusal(batch, error, now)
            case CallFailed():
                if event.is_unsupported and self._rejected[0] < batch.request.term:
                    self._rejected = (batch.request.term, now)
                batch.is_in_doubt |= not (event.is_unsupported or event.is_unsent)
                self._on_refusal(batch, event.reason, now)

    def _on_refusal(self, batch: _Batch, why: str, now: float, invalid: int | None = None) -> None:
        if batch.is_in_doubt:
            self._to_resend.append(batch.request.extensions)
            self.resend_at = min(self.resend_at, now + limits.RETRY_S)
            return
        why = f"the leader {batch.leader} did not take the operation: {why}"
        if invalid is not None and invalid < len(batch.proposals):
            batch.proposals[invalid].set_error(ProposalRefused(why))
        self._end_not_applied(batch, why)

    def _end_not_applied(self, batch: _Batch, why: str) -> None:
        for proposal in self._drop(batch):
            proposal.set_error(NotLeader(None, why))

    def resend(self) -> list[Call]:
        """Return the calls that repeat the batches without a response."""
        keys, self._to_resend, self.resend_at = self._to_resend, [], math.inf
        return [self._call(self._batches[key]) for key in keys if key in self._batches]

    def resolve(self, commands: Sequence[LogEntry], results: Sequence[Any], term: Term) -> None:
        """Answer the callers after ``commands`` were applied. ``term`` is that of the last entry."""
        if not self._batches:
            return
        for entry, result in zip(commands, results, strict=True):
            if (batch := self._batches.get(entry.extensions)) is not None:
                self._take_next(batch).set_value([result])
        while (batch := self._oldest()) and batch.request.term < term:
            self._end_not_applied(batch, f"{batch.leader} lost its leadership before the commit")

    def fail_all(self, why: str) -> None:
        """Raise ``OutcomeUnknown`` to all callers."""
        for batch in list(self._batches.values()):
            for proposal in self._drop(batch):
                proposal.set_error(OutcomeUnknown(f"the operation may be applied: {why}"))
        self._calls.clear()


def _split(proposals: Iterable[Proposal]) -> Iterator[list[Proposal]]:
    """Divide ``proposals`` into parts that each fit into a request."""
    part: list[Proposal] = []
    size_bytes = 0
    for proposal in proposals:
        part.append(proposal)
        size_bytes += proposal.size_bytes
        if len(part) == limits.MAX_APPEND_ENTRIES or size_bytes >= limits.MAX_ENTRY_DATA_BYTES:
            yield part
            part, size_bytes = [], 0
    if part:
        yield part


def append_forwarded(
    core: Machine,
    requests: RequestTable,
    check: Callable[[bytes], object],
    peer: ServerID,
    request: ForwardRequest,
    now: float,
    appended_at: bytes,
) -> ForwardResponse:
    """Append the operations that ``peer`` forwarded, unless the log contains them already.

    ``check`` raises an error for an operation that this server could not apply.
    """
    status = core.status(now)
    request_id, _ = split_extensions(request.extensions)
    try:
        if request_id is None or not status.configuration.has(peer):
            return ForwardResponse(error=f"{peer} is not a member, or sent no request ID")
        if status.role is not Role.LEADER or status.term != request.term:
            return ForwardResponse(error=f"it does not lead term {request.term}")
        if requests.find(request_id) is None:
            if not requests.reaches(request_id):
                return ForwardResponse(error=f"{peer} has to catch up with the log first")
            if (refusal := _first_invalid(request.data, check)) is not None:
                return refusal
            index, _ = core.propose(
                request.data, now, extensions=request.extensions, appended_at=appended_at
            )
            requests.appended(request_id, index)
    except (NotLeader, ProposalRefused) as error:
        return ForwardResponse(error=str(error))
    core.send_commit_promptly(peer)
    return ForwardResponse()


def _first_invalid(
    ops: Sequence[bytes], check: Callable[[bytes], object]
) -> ForwardResponse | None:
    for position, data in enumerate(ops):
        try:
            check(data)
        except Exception as error:  # noqa: BLE001 - a peer's data must not stop this server
            return ForwardResponse(error=f"it cannot decode it ({error!r})", invalid=position)
    return None
