"""The leader's side of ``raft.forwarding``: append forwarded batches, and respond when they are committed.

A response that reports the commit saves the follower an AppendEntries and its acknowledgement.

Invariants
----------
- A batch that was appended never gets an error, because its sender would take that for "not done".
- A response reports a commit only in the term in which the batch was appended. In a later term, the
  entry at that index may be another one.
- Few responses wait, and only briefly. The others say nothing of the commit, and the core sends it.
"""

from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

from raft_over_libp2p import limits
from raft_over_libp2p.core.events import RequestReceived
from raft_over_libp2p.core.machine import Machine
from raft_over_libp2p.core.messages import ForwardRequest, ForwardResponse, OldForwardRequest
from raft_over_libp2p.core.ready import Reply
from raft_over_libp2p.errors import NotLeader, ProposalRefused
from raft_over_libp2p.raft.conditions import UNDECIDED, CheckConditions
from raft_over_libp2p.raft.request_ids import RequestTable, split_extensions
from raft_over_libp2p.types import CallID, Index, ServerID, Term

_MAX_HELD: Final = limits.MAX_PENDING_REPLIES_PER_STREAM // 2
"""With twice as many waiting responses, the transport would stop reading further batches."""


class _Held(NamedTuple):
    call: CallID
    peer: ServerID
    term: Term
    last_index: Index
    until: float


class ForwardedBatches:
    """The batches that this server has appended for its followers, until it has responded."""

    def __init__(self, check: Callable[[bytes], object], check_conditions: CheckConditions) -> None:
        """``check`` raises an error for an operation that this server could not apply."""
        self._check = check
        self._check_conditions = check_conditions
        self.held: deque[_Held] = deque()

    def append(
        self,
        core: Machine,
        requests: RequestTable,
        event: RequestReceived,
        request: ForwardRequest,
        now: float,
        appended_at: bytes,
    ) -> ForwardResponse | None:
        """Append the operations of ``request``, unless the log contains them already.

        Returns the response, or None if :meth:`release` returns it later.
        """
        peer = event.peer
        request_id, _ = split_extensions(request.extensions)
        if request_id is None or not core.configuration.has(peer):
            return ForwardResponse(error=f"{peer} is not a member, or sent no request ID")
        if not core.is_leader or core.term != request.term:
            return ForwardResponse(error=f"it does not lead term {request.term}")
        if requests.find(request_id) is None:
            if refusal := self._refusal(request, now, is_recent=requests.reaches(request_id)):
                return refusal
            try:
                index, term = core.propose(
                    request.data, now, extensions=request.extensions, appended_at=appended_at
                )
            except (NotLeader, ProposalRefused) as error:
                return ForwardResponse(error=str(error))
            requests.appended(request_id, index)
            if not isinstance(request, OldForwardRequest):
                # The follower gives up its stream if a response takes two election timeouts.
                until = now + core.config.election_timeout_s / 4
                self.held.append(_Held(event.call, peer, term, core.last_index, until))
                core.send_entries_promptly(peer)
                return None
        core.send_commit_promptly(peer)
        return ForwardResponse()

    def _refusal(
        self, request: ForwardRequest, now: float, *, is_recent: bool
    ) -> ForwardResponse | None:
        if not is_recent:
            return ForwardResponse(error="the sender has to catch up with the log first")
        for position, data in enumerate(request.data):
            try:
                self._check(data)
            except Exception as error:  # noqa: BLE001 - a peer's data must not stop this server
                return ForwardResponse(error=f"it cannot decode it ({error!r})", invalid=position)
        if request.conditions and not self._check_conditions(request.data, request.conditions, now):
            return ForwardResponse(error=UNDECIDED, invalid=0)
        return None

    def release(self, core: Machine, now: float) -> list[Reply]:
        """Return the responses that wait no longer. Call this before ``core.take_ready``."""
        replies = []
        while self.held:
            call, peer, term, last_index, until = self.held[0]
            if term == core.term and last_index <= core.commit_index:
                replies.append(Reply(call, ForwardResponse(committed=last_index)))
            elif now >= until or len(self.held) > _MAX_HELD or not core.is_leader:
                core.send_commit_promptly(peer)
                replies.append(Reply(call, ForwardResponse()))
            else:
                break
            self.held.popleft()
        return replies

    def release_all(self) -> list[Reply]:
        """Return all responses without a commit, because the core is dropped."""
        held, self.held = self.held, deque()
        return [Reply(each.call, ForwardResponse()) for each in held]
