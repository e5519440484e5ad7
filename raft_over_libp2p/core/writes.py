"""Writes that are pending, and replies that wait for them (mixed-cluster rule 8)."""

from collections import deque
from dataclasses import dataclass, replace

from raft_over_libp2p.core.disk_pace import DiskPace
from raft_over_libp2p.core.log import Log
from raft_over_libp2p.core.messages import AppendEntriesResponse, Response
from raft_over_libp2p.core.ready import HardState, Reply, Write
from raft_over_libp2p.errors import LocalProtocolError
from raft_over_libp2p.types import NO_INDEX, CallID, Index, Term, WriteID


class Writes:
    """Numbers the writes, and knows which write makes the current term and vote durable.

    A change that is in no write yet belongs to the next one, so a reply can wait for a write that
    does not exist yet. When several changes of the hard state share a write, the last one counts:
    terms only grow, and a vote of an older term means nothing.
    """

    def __init__(self, first_write: WriteID) -> None:
        self.next_write = first_write
        self.persisted_write = WriteID(first_write - 1)
        self.term_write = self.persisted_write
        """The write that makes the current term durable."""
        self.vote_write = self.persisted_write
        """The write that makes the whole hard state durable."""
        self._is_hard_state_owed = False
        self._pending: deque[tuple[WriteID, float]] = deque()
        self.pace = DiskPace()
        self._busy_since = 0.0
        """When the disk began its current write."""

    def owe_hard_state(self, *, is_new_term: bool) -> None:
        """Put the hard state, which has changed, into the next write."""
        self._is_hard_state_owed = True
        self.vote_write = self.next_write
        if is_new_term:
            self.term_write = self.next_write

    def take(self, hard_state: HardState, log: Log, now: float) -> Write | None:
        """Return all changes since the last write as one write, or None."""
        if not log.has_unwritten and not self._is_hard_state_owed:
            return None
        owed = hard_state if self._is_hard_state_owed else None
        write = log.take_unwritten(self.next_write, owed)
        self.next_write = WriteID(write.id + 1)
        if not self._pending:
            self._busy_since = now
        self._pending.append((write.id, now))
        self._is_hard_state_owed = False
        return write

    def persisted(self, write: WriteID, now: float) -> None:
        """Note that all writes up to ``write`` are durable.

        Raises:
            LocalProtocolError: no such write was handed out.

        """
        if write >= self.next_write:
            raise LocalProtocolError(f"write {write} was persisted before it was handed out")
        self.persisted_write = max(self.persisted_write, write)
        while self._pending and self._pending[0][0] <= write:
            self._pending.popleft()
        self.pace.add(now - self._busy_since, now)
        self._busy_since = now

    def duration_s(self, now: float) -> float:
        """Return how long recent writes took, or the age of the current write if that is more."""
        return max(self.pace.recent_s(now), now - self._busy_since if self._pending else 0.0)

    @property
    def pending_since(self) -> float | None:
        """When the oldest pending write was handed out; None if there is none."""
        return self._pending[0][1] if self._pending else None


@dataclass(slots=True)
class _HeldReply:
    reply: Reply
    write: WriteID
    upto: Index


class HeldReplies:
    """Replies in order, each with the write and the log index that must be durable first.

    The transport bounds their number: it reads at most ``MAX_PENDING_REPLIES_PER_STREAM`` requests
    ahead on a stream.
    """

    def __init__(self) -> None:
        self._held: list[_HeldReply] = []

    def __len__(self) -> int:
        return len(self._held)

    def hold(self, call: CallID, response: Response, write: WriteID, upto: Index) -> None:
        """Keep a reply until ``write`` is persisted and the log is durable up to ``upto``."""
        self._held.append(_HeldReply(Reply(call, response), write, upto))

    def release(self, persisted: WriteID, durable: Index) -> list[Reply]:
        """Remove and return the replies that may leave now, in order."""
        if not self._held:
            return []
        free = [h.reply for h in self._held if h.write <= persisted and h.upto <= durable]
        if free:
            self._held = [h for h in self._held if h.write > persisted or h.upto > durable]
        return free

    def truncated_all(self, term: Term, term_write: WriteID) -> None:
        """Turn every acknowledgement of entries into a refusal: the log was discarded."""
        self.truncated(Index(NO_INDEX + 1), term, term_write)

    def truncated(self, first_removed: Index, term: Term, term_write: WriteID) -> None:
        """Turn acknowledgements of entries that were removed into refusals that state ``term``.

        Entries of a later leader at the same indexes may become durable. The old leader must not
        take that for an acknowledgement of its own entries.
        """
        for held in self._held:
            response = held.reply.response
            if held.upto >= first_removed and isinstance(response, AppendEntriesResponse):
                refusal = replace(response, term=term, success=False, no_retry_backoff=True)
                held.reply = Reply(held.reply.call, refusal)
                held.write, held.upto = term_write, NO_INDEX
