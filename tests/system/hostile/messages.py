"""Well-formed requests with false contents, which attackers send."""

from collections.abc import Iterator

from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    InstallSnapshotRequest,
    Request,
    RequestPreVoteRequest,
    RequestVoteRequest,
    TimeoutNowRequest,
)
from raft_over_libp2p.types import Configuration, Index, LogEntry, LogType, ServerID, Term

HUGE_TERM = Term(2**40)
_FAR = Index(2**40)


def every_request(claimed: ServerID, term: Term = HUGE_TERM) -> Iterator[Request]:
    """Yield requests of all RPC types of hashicorp/raft, in the name of ``claimed``."""
    yield from leaders_requests(claimed, term)
    yield from vote_requests(claimed, term)
    yield TimeoutNowRequest()


def leaders_requests(claimed: ServerID, term: Term) -> Iterator[Request]:
    """Yield requests of a leader: a heartbeat, a commit index, a false entry and an empty snapshot."""
    yield AppendEntriesRequest(term=term, leader=claimed)
    yield AppendEntriesRequest(
        term=term,
        leader=claimed,
        prev_log_index=Index(1),
        prev_log_term=Term(1),
        entries=(),
        leader_commit_index=_FAR,
    )
    yield AppendEntriesRequest(
        term=term,
        leader=claimed,
        entries=(LogEntry(Index(1), Term(1), LogType.NOOP),),
        leader_commit_index=Index(1),
    )
    yield snapshot_request(claimed, term=term, size_bytes=0)


def vote_requests(claimed: ServerID, term: Term = HUGE_TERM) -> Iterator[Request]:
    """Yield vote and pre-vote requests that claim a newer log than any peer has."""
    for leadership_transfer in (False, True):
        yield RequestVoteRequest(
            term=term,
            candidate=claimed,
            last_log_index=_FAR,
            last_log_term=term,
            leadership_transfer=leadership_transfer,
        )
    yield RequestPreVoteRequest(term=term, last_log_index=_FAR, last_log_term=term)


def snapshot_request(claimed: ServerID, *, term: Term, size_bytes: int) -> InstallSnapshotRequest:
    return InstallSnapshotRequest(
        term=term,
        leader=claimed,
        last_log_index=_FAR,
        last_log_term=term,
        configuration=Configuration.of_voters(claimed),
        configuration_index=Index(1),
        size_bytes=size_bytes,
        snapshot_version=1,
    )
