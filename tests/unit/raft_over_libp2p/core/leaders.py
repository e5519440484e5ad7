"""Steps of a leader that keeps contact with its peers and sends them snapshots."""

from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.core.messages import (
    InstallSnapshotRequest,
    InstallSnapshotResponse,
)
from raft_over_libp2p.core.ready import Call, SnapshotMeta
from raft_over_libp2p.types import Configuration, Index, Suffrage, Term
from tests.support.raft.logs import MemoryLog, entry, ids
from tests.unit.raft_over_libp2p.core.solo import Solo


def suffrages(solo: Solo) -> dict[str, Suffrage]:
    return {str(m.id): m.suffrage for m in solo.status.configuration.servers}


def keep_in_touch(solo: Solo, seconds: float, *peers: str) -> None:
    end = solo.now + seconds
    while solo.now < end:
        solo.wait(0.1)
        for peer in peers:
            for call in [*solo.heartbeats(peer), *solo.appends(peer)]:
                solo.respond(call, solo.success())
        solo.persist()


NO_TRAIL = RaftConfig(trailing_logs=0)


def leader(*voters: str, last: int = 14) -> Solo:
    """Return the leader of term 4 with a snapshot at index 10, entries 11 to ``last``, and a no-op."""
    voters = voters or ("a", "b", "c")
    meta = SnapshotMeta(
        index=Index(10),
        term=Term(2),
        configuration=Configuration.of_voters(*ids(*voters)),
        configuration_index=Index(4),
    )
    kept = MemoryLog([entry(i, 3) for i in range(11, last + 1)], first=11)
    solo = Solo(snapshot=meta, kept=kept, term=3, config=NO_TRAIL)
    solo.lead()
    return solo


def sent(solo: Solo, peer: str) -> list[Call]:
    return solo.take_calls(InstallSnapshotRequest, peer)


def install(solo: Solo, peer: str, last_log: int = 3) -> Call:
    """Let ``peer`` reject entries until the leader sends a snapshot. Return that call."""
    while calls := solo.appends(peer):
        solo.respond(calls[0], solo.reject(last_log))
    (call,) = sent(solo, peer)
    return call


def installed(solo: Solo) -> InstallSnapshotResponse:
    return InstallSnapshotResponse(term=solo.term, success=True)
