"""Forward operations to the leader, so that each is applied at most once.

Contract
--------
The driver owns a :class:`Forwarder`, which sends the operations of one turn as a batch. A batch has a
request ID, and is valid in one term. The leader appends it only if it leads that term, and only if
its log does not contain the ID yet (``raft.forwarded``). So a batch can be sent again. Operations with
conditions (``raft.conditions``) have batches of their own, because the leader refuses a batch as a whole.

The sender learns the outcome from the entries that it applies, not from the leader's response:

- An entry with the batch's ID is the batch's next operation. That operation is *done*, and its result
  comes from the sender's own state machine.
- Terms never decrease along the log. After an entry of a later term, the remaining operations are
  *definitely not done*, and their callers can try again.
- A snapshot does not show which entries it covers. After one, the outcome is *unknown*.

A refusal also means *definitely not done*, unless an earlier copy of the batch may have arrived. A response
that reports the commit lets the sender apply the entries sooner. Only ``Raft.propose_if`` needs no result,
and so takes that report for *done*.
"""

import math
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Any

from raft_over_libp2p import limits
from raft_over_libp2p.batching import batched_by_size
from raft_over_libp2p.core.events import CallFailed, ResponseReceived
from raft_over_libp2p.core.machine import Machine
from raft_over_libp2p.core.messages import (
    ErrorResponse,
    ForwardRequest,
    ForwardResponse,
    OldForwardRequest,
)
from raft_over_libp2p.core.ready import Call
from raft_over_libp2p.errors import (
    ForwardingUnsupported,
    NotLeader,
    OutcomeUnknown,
    ProposalRefused,
)
from raft_over_libp2p.raft.leader_support import CONDITIONS, FORWARDING, LeaderSupport
from raft_over_libp2p.raft.pending import Proposal, conditions_of
from raft_over_libp2p.raft.request_ids import RequestID, frame_request
from raft_over_libp2p.types import CallID, LogEntry, LogPosition, ServerID, Term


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

    def __init__(self, support: LeaderSupport) -> None:
        self._support = support
        self.resend_at = math.inf
        """When to call :meth:`resend`."""
        self._batches: dict[bytes, _Batch] = {}
        """By the extensions of their entries, oldest first."""
        self._calls: dict[CallID, bytes] = {}
        self._to_resend: list[bytes] = []
        self._count = self._bytes = 0
        self._numbers = count(-1, -1)
        self.committed: LogPosition | None = None
        """The newest entry that a response has reported as committed, while batches wait."""

    def forward(self, proposals: list[Proposal], core: Machine) -> list[Call]:
        """Return the calls that send ``proposals`` to the leader, or fail the proposals."""
        leader, term = core.leader, core.term
        if leader is None or core.is_leader:
            for proposal in proposals:
                proposal.set_error(NotLeader(leader))
            return []
        is_old = self._support.lacks(CONDITIONS, term, core.leader_contact)
        is_unsupported = self._support.lacks(FORWARDING, term, core.leader_contact)
        plain: list[Proposal] = []
        conditional: list[Proposal] = []
        for proposal in proposals:
            if is_unsupported or (is_old and proposal.condition is not None):
                proposal.set_error(ForwardingUnsupported(leader))
            else:
                (plain if proposal.condition is None else conditional).append(proposal)
        calls = []
        for part in (*_split(self._admit(plain)), *_split(self._admit(conditional))):
            request = (OldForwardRequest if is_old else ForwardRequest)(
                term=term,
                extensions=frame_request(RequestID.new(core.commit_index), b""),
                data=tuple([proposal.data[0] for proposal in part]),
                conditions=conditions_of(part),
            )
            on_caller_left = partial(self._on_caller_left, request.extensions)
            for proposal in part:
                proposal.term, proposal.on_caller_left = term, on_caller_left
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
            if not self._batches:
                self.committed = None
        return proposal

    def _drop(self, batch: _Batch) -> list[Proposal]:
        return [self._take_next(batch) for _ in range(len(batch.proposals))]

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
            case ResponseReceived(response=ForwardResponse(error="", committed=index)):
                if index:
                    self.committed = LogPosition(batch.request.term, index)
                    for proposal in batch.proposals:
                        if proposal.on_commit is not None:
                            proposal.on_commit()
            case ResponseReceived(response=ForwardResponse(error=error, invalid=invalid)):
                self._on_refusal(batch, error, now, invalid)
            case ResponseReceived(response=ErrorResponse(error=error)):
                self._on_refusal(batch, error, now)
            case CallFailed(is_unsupported=True):
                self._on_rejection(batch, event.reason, now)
            case CallFailed():
                batch.is_in_doubt |= not event.is_unsent
                self._on_refusal(batch, event.reason, now)

    def _on_rejection(self, batch: _Batch, why: str, now: float) -> None:
        """The leader lacks this version of the protocol. Try the old one, if it can carry ``batch``."""
        request = batch.request
        is_old = isinstance(request, OldForwardRequest)
        self._support.note_missing(FORWARDING if is_old else CONDITIONS, request.term, now)
        if is_old or request.conditions:
            self._on_refusal(batch, why, now)
            return
        batch.request = OldForwardRequest(
            term=request.term, extensions=request.extensions, data=request.data
        )
        self._to_resend.append(request.extensions)
        self.resend_at = now

    def _on_refusal(self, batch: _Batch, why: str, now: float, invalid: int | None = None) -> None:
        if batch.is_in_doubt and invalid is not None:  # Each further copy would be refused, too.
            self._end_unknown(batch, f"an earlier copy may still reach the leader, but {why}")
            return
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

    def _end_unknown(self, batch: _Batch, why: str) -> None:
        for proposal in self._drop(batch):
            proposal.set_error(OutcomeUnknown(f"the operation may be applied: {why}"))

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
            self._end_unknown(batch, why)
        self._calls.clear()


def _split(proposals: Iterable[Proposal]) -> Iterator[list[Proposal]]:
    """Divide ``proposals`` into parts that each fit into a request."""
    return batched_by_size(
        proposals,
        lambda each: each.size_bytes,
        limits.MAX_ENTRY_DATA_BYTES,
        limits.MAX_APPEND_ENTRIES,
    )
