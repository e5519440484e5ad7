"""Keeps a founder out whose first configuration has other members than that of its cluster.

Each founder writes the first entry by itself, with index 1 and term 1. Raft takes entries with the same
index and term to be equal. So it never corrects a wrong list, and the founders count different majorities.

1. Two servers that both still use their first members exchange nothing if these differ. Their greetings
   show that.
2. Go peers and earlier releases do not tell. So a founder makes such a leader send its first entry, and
   takes no other entry unless that one has the same members.
3. In the first election, a founder asks such a peer for its members, if the program can. It exchanges
   no votes with one that names others.

The order of the members does not count, because each Go peer puts itself last. A founder that starts after
the members have changed gets the right ones from the log.
"""

import hashlib
from collections.abc import Awaitable, Callable, Collection
from typing import Final, TypeAlias

import trio

from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    AppendEntriesResponse,
    Greeting,
    InstallSnapshotRequest,
    Request,
)
from raft_over_libp2p.core.status import CoreStatus
from raft_over_libp2p.errors import RaftError
from raft_over_libp2p.gate.admission import FIRST_ENTRY, VoteRequest, log_end
from raft_over_libp2p.gate.survivors import TERM_GAP
from raft_over_libp2p.types import NO_INDEX, LogPosition, LogType, ServerID
from raft_over_libp2p.wire.configuration import decode_configuration

AskMembers: TypeAlias = Callable[[ServerID], Awaitable[Collection[str]]]
"""Returns the members that a peer names, or none if it does not tell."""

_ASK_S: Final = 1.0
_ASK_EVERY_S: Final = 5.0


def digest_of(core: CoreStatus) -> str:
    """Return ``Greeting.first_members``."""
    is_recovered = core.term >= TERM_GAP  # A recovery gives its configuration the same index.
    if core.configuration_index != FIRST_ENTRY.index or is_recovered:
        return ""
    return hashlib.sha256(" ".join(sorted(core.configuration.ids)).encode()).hexdigest()[:32]


class FirstMembers:
    """What one server knows about the first members of its peers."""

    def __init__(self, core_status: Callable[[], CoreStatus]) -> None:
        self.ask_members: AskMembers | None = None
        self._core_status = core_status
        self.odd_leader: ServerID | None = None
        """The leader that sent another first entry, unless this server's one is confirmed."""
        self._named: dict[ServerID, Collection[str]] = {}
        self._next_question: dict[ServerID, float] = {}
        self._is_confirmed = False
        """Whether a leader has sent the same first entry, or a snapshot that replaces it."""

    def is_unproven(self, greeting: Greeting | None) -> bool:
        """Return whether rules 2 and 3 apply to the sender of ``greeting``."""
        tells = greeting is not None and greeting.first_members is not None
        return not (tells or self._is_confirmed) and log_end(self._core_status()) == FIRST_ENTRY

    def differ(self, peer: ServerID, greeting: Greeting | None) -> bool:
        """Return whether ``peer`` is known to have other first members."""
        if greeting is None or greeting.first_members is None:
            return peer == self.odd_leader and self.is_unproven(greeting)
        if not greeting.first_members:
            return False
        core = self._core_status()
        is_related = core.configuration.has(peer) or greeting.counts_your_vote
        return is_related and digest_of(core) not in {"", greeting.first_members}

    def compare_entry(self, leader: ServerID, request: Request) -> None:
        """Note what the request of an unproven ``leader`` shows about its first members (rule 2)."""
        if isinstance(request, InstallSnapshotRequest):
            self._is_confirmed = True
        elif isinstance(request, AppendEntriesRequest):
            if theirs := _first_members_in(request):
                self._is_confirmed = set(theirs) == set(self._core_status().configuration.ids)
                self.odd_leader = leader
            elif request.prev_log_index and leader == self.odd_leader:
                self.odd_leader = None  # It may have another log now.

    async def check_vote(self, peer: ServerID, request: VoteRequest) -> str:
        """Return why no vote is exchanged with the unproven ``peer``, or an empty text (rule 3)."""
        is_first = LogPosition(request.last_log_term, request.last_log_index) == FIRST_ENTRY
        members, now = self._core_status().configuration.ids, trio.current_time()
        if self.ask_members is None or not is_first or peer not in members:
            return ""
        # The vote waits for this question, so the question is rare, and has a short timeout.
        if now >= self._next_question.get(peer, now):
            self._next_question[peer] = now + _ASK_EVERY_S
            self._named.pop(peer, None)
            with trio.move_on_after(_ASK_S):
                self._named[peer] = await self.ask_members(peer)
        return self.doubt(peer)

    def doubt(self, peer: ServerID) -> str:
        """Return what rule 3 has found about ``peer``, or an empty text."""
        if not (theirs := self._named.get(peer)):
            return ""
        members = self._core_status().configuration.ids
        if set(theirs) == set(members):
            return ""
        return (
            f"{peer} names other members than this founder, which has {', '.join(members)}. Unless the "
            "members have changed, the two were founded with different lists"
        )


def ask_for_first_entry(request: Request) -> AppendEntriesResponse | None:
    """Return the refusal that makes a leader send its first entry, if ``request`` begins after that."""
    if not isinstance(request, AppendEntriesRequest) or not request.prev_log_index:
        return None
    return AppendEntriesResponse(
        term=request.term, last_log=NO_INDEX, success=False, no_retry_backoff=True
    )


def _first_members_in(request: AppendEntriesRequest) -> Collection[str]:
    entry = request.entries[0] if request.entries and not request.prev_log_index else None
    try:
        is_first = entry is not None and entry.type is LogType.CONFIGURATION
        return decode_configuration(entry.data).ids if entry and is_first else ()
    except RaftError:
        return ()  # The core refuses the entry.
