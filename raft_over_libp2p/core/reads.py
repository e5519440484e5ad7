"""Linearisable reads (ReadIndex, thesis 6.4; mixed-cluster rules 5 and 7).

A leader gives each read the commit index, once an entry of its own term is committed, and confirms
it when a majority of voters answered calls that were sent after the read was registered. One round
of heartbeats confirms all reads before it.

A follower asks the leader. All reads that wait when a request leaves share it. A read that begins
while a request is in flight waits for the next one, because the leader may have been confirmed
before that read began.
"""

from collections import deque
from dataclasses import dataclass
from typing import TypeAlias

from raft_over_libp2p import limits
from raft_over_libp2p.core.messages import ReadIndexRequest, ReadIndexResponse, Response
from raft_over_libp2p.core.ready import ReadRefused, ReadState
from raft_over_libp2p.core.state import PendingCall, State
from raft_over_libp2p.errors import NotLeader, ProposalRefused
from raft_over_libp2p.types import CallID, Index, ServerID, Term


@dataclass(frozen=True, slots=True)
class RemoteReader:
    """A follower that requested the read index with ``call``."""

    call: CallID


Reader: TypeAlias = int | RemoteReader
"""A local read, by its token, or a follower's request."""


@dataclass(slots=True)
class _Read:
    number: int
    reader: Reader
    index: Index | None


class LeaderReads:
    """The reads that a leader has to confirm, oldest first."""

    def __init__(self) -> None:
        self.newest = 0
        """Number of the newest read. Calls that are sent from now on can confirm it."""
        self._in_round = 0
        self._confirmed = 0
        self._waiting: deque[_Read] = deque()

    def register(self, reader: Reader, index: Index | None) -> None:
        """Add a read; ``index`` is None until an entry of this term is committed.

        Raises:
            ProposalRefused: ``MAX_PENDING_READS`` reads wait.

        """
        if len(self._waiting) >= limits.MAX_PENDING_READS:
            raise ProposalRefused(f"{limits.MAX_PENDING_READS} reads wait for confirmation already")
        self.newest += 1
        self._waiting.append(_Read(self.newest, reader, index))

    @property
    def is_round_owed(self) -> bool:
        """Whether reads need new heartbeats, and no earlier heartbeats for reads are in flight."""
        return self.newest > self._in_round and self._in_round <= self._confirmed

    def round_began(self) -> None:
        """Record that heartbeats are sent now. They confirm all reads registered before."""
        self._in_round = self.newest

    def own_term_committed(self, commit_index: Index) -> None:
        """Set the index of reads that waited for the first commit of this term."""
        for read in self._waiting:
            if read.index is None:
                read.index = commit_index

    def confirm(self, number: int) -> list[tuple[Reader, Index]]:
        """Remove and return the reads up to ``number``, which a majority confirmed."""
        self._confirmed = max(self._confirmed, number)
        confirmed = []
        while self._waiting and self._waiting[0].number <= self._confirmed:
            read = self._waiting[0]
            if read.index is None:
                break
            self._waiting.popleft()
            confirmed.append((read.reader, read.index))
        return confirmed

    @property
    def is_waiting(self) -> bool:
        return bool(self._waiting)

    def readers(self) -> list[Reader]:
        """Return the readers whose reads are not confirmed."""
        return [read.reader for read in self._waiting]


@dataclass(slots=True, eq=False)
class ReadIndexCall(PendingCall):
    """The reads of ``tokens``, sent to the leader of ``term``."""

    number: CallID
    leader: ServerID
    term: Term
    tokens: list[int]


class FollowerReads:
    """Reads on a follower. At most one request to the leader is in flight."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._waiting: list[int] = []
        self._asked: ReadIndexCall | None = None
        self._refused: list[int] = []

    def register(self, token: int) -> None:
        """Add a read.

        Raises:
            NotLeader: no leader is known.
            ProposalRefused: ``MAX_PENDING_READS`` reads wait, or the state of this server was
                never committed.

        """
        if self._state.leader is None:
            raise NotLeader(None)
        if self._state.is_disputed:
            raise ProposalRefused("the state of this server was never committed")
        if len(self._waiting) >= limits.MAX_PENDING_READS:
            raise ProposalRefused(f"{limits.MAX_PENDING_READS} reads wait for the leader already")
        self._waiting.append(token)

    def refuse(self, token: int) -> None:
        """Refuse a read that was registered while this server was the leader."""
        self._refused.append(token)

    def ask_leader(self) -> None:
        """Request the read index for all waiting reads, unless a request is in flight."""
        state = self._state
        if self._asked is not None:
            if self._is_open(self._asked):
                return
            self._refused.extend(self._asked.tokens)
            self._asked = None
        waiting, leader = self._waiting, state.leader
        if not waiting:
            return
        self._waiting = []
        if leader is None or leader == state.id:
            self._refused.extend(waiting)
            return
        call = ReadIndexCall(state.next_call, leader, state.term, waiting)
        self._asked = call
        state.call(leader, ReadIndexRequest(term=state.term), call)

    def _is_open(self, asked: ReadIndexCall) -> bool:
        """Return whether the leader is still the same, and may still respond."""
        is_same = (self._state.leader, self._state.term) == (asked.leader, asked.term)
        return is_same and self._state.calls.get(asked.number) is asked

    def take_refused(self) -> list[ReadRefused]:
        """Remove and return the reads that were refused."""
        refused, self._refused = self._refused, []
        return [ReadRefused(token, self._state.leader) for token in refused]

    def on_response(self, call: ReadIndexCall, response: Response) -> None:
        """Complete the reads that the leader confirmed, or refuse them."""
        if self._asked is not call:
            return
        self._asked = None
        if isinstance(response, ReadIndexResponse) and self._has_committed_state(response):
            states = [ReadState(token, response.index) for token in call.tokens]
            self._state.ready.read_states.extend(states)
        else:
            self._refused.extend(call.tokens)

    def _has_committed_state(self, confirmed: ReadIndexResponse) -> bool:
        """Return whether the snapshot of this server is committed, judging by the response.

        A snapshot beyond the confirmed index may be one that a Go leader restored and that was
        never committed (rule 11). So may one at that index with an older term: the leader has
        committed an entry of its own term, and terms never decrease along a log.
        """
        log = self._state.log
        is_covered = confirmed.index > log.snapshot_index or (
            confirmed.index == log.snapshot_index and confirmed.term == log.snapshot_term
        )
        return is_covered and not self._state.is_disputed

    def on_failure(self, call: ReadIndexCall, *, is_unsupported: bool) -> None:
        """Refuse the reads that got no response. Go leaders do not support the request."""
        if self._asked is not call:
            return
        self._asked = None
        if is_unsupported:
            self._state.ready.read_states.extend(
                ReadRefused(token, call.leader, is_unsupported=True) for token in call.tokens
            )
        else:
            self._refused.extend(call.tokens)
