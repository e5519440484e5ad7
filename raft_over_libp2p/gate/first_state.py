"""Keeps a founder out whose state before the first entry differs from that of its cluster.

A founder stores such a *first state* as a snapshot of the first entry, and its log begins after that entry.
So a leader can only send the snapshot to a new member, which then has the same bytes and passes them on.
Another founder gets no snapshot, because Raft takes entries with the same index and term to be equal.

1. Greetings have a fingerprint of the first state. Two servers exchange nothing if their fingerprints
   differ, while one of them has only the first entry.
2. A Go leader sends no greeting. If it sends a first snapshot, the size of that stands for the fingerprint.
3. A founder that has only the first entry stops if it differs from a cluster that has had a leader, or from
   so many founders that it has no majority. It has acknowledged nothing, so its folder can be deleted.
4. A server tells no fingerprint once its log no longer begins at the first entry or the first snapshot. As a
   leader, it then sends a later snapshot, which replaces the state of a late founder.
5. A founder that runs Go has no first state. A founder with one exchanges no request with it before the
   first election, and stops when it gets one.

Three cases cause only a warning. A founder that runs release 0.7 tells no fingerprint, two fingerprints
differ after both logs have grown, or the other founders elect a leader without the one that runs Go.
"""

from collections.abc import Callable
from typing import Final

from raft_over_libp2p.core.messages import Greeting, InstallSnapshotRequest, Request
from raft_over_libp2p.core.status import CoreStatus
from raft_over_libp2p.gate.admission import FIRST_ENTRY, log_end
from raft_over_libp2p.gate.survivors import TERM_GAP
from raft_over_libp2p.storage.interface import Stores
from raft_over_libp2p.types import LogPosition

EMPTY: Final = "0"
"""The fingerprint of an empty state. Any other has the size of its snapshot, a dash and the checksum."""


def fingerprint_of(stores: Stores) -> str | None:
    """Return the fingerprint of the first state in ``stores``, or None if they do not show it."""
    if stores.stable.load().term >= TERM_GAP:  # A recovery can write another snapshot of entry 1.
        return None
    log, snapshots = stores.log, stores.snapshots.list()
    last_index = max(log.last_index(), FIRST_ENTRY.index if snapshots else 0)
    is_replaced = any(info.meta.index > last_index for info in snapshots)
    if is_replaced or not last_index or log.first_index() > FIRST_ENTRY.index + 1:
        return None
    for info in snapshots:
        if info.size_bytes and LogPosition(info.meta.term, info.meta.index) == FIRST_ENTRY:
            return f"{info.size_bytes}-{info.checksum.hex()}"
    return EMPTY if log.first_index() == FIRST_ENTRY.index else None


def doubt(own: str | None, core: CoreStatus, greeting: Greeting | None) -> str:
    """Return why the member that sent ``greeting`` may have another state, or an empty text."""
    if greeting is not None and greeting.first_state is not None:
        return "was founded with another state" if own not in {None, greeting.first_state} else ""
    is_founding = log_end(core) == FIRST_ENTRY and (
        not greeting or greeting.last_entry == FIRST_ENTRY
    )
    if is_founding and own not in {None, EMPTY}:
        return "runs Go or an earlier release, and so does not get the state of this founder"
    return ""


def differs(own: str | None, status: Callable[[], CoreStatus], greeting: Greeting | None) -> bool:
    """Return whether this server and the sender of ``greeting`` must exchange nothing (rule 1)."""
    if own is None or greeting is None or greeting.first_state in {None, own}:
        return False
    return FIRST_ENTRY in {log_end(status()), greeting.last_entry}


def cannot_share(own: str | None, core: CoreStatus, greeting: Greeting | None) -> bool:
    """Return whether the founder that sent ``greeting``, None for Go, cannot get ``own`` (rule 5)."""
    return greeting is None and own not in {None, EMPTY} and log_end(core) == FIRST_ENTRY


def is_other_snapshot(own: str | None, request: Request) -> bool:
    """Return whether ``request`` brings a first snapshot of another size than this server's (rule 2)."""
    return (
        own is not None
        and isinstance(request, InstallSnapshotRequest)
        and LogPosition(request.last_log_term, request.last_log_index) == FIRST_ENTRY
        and str(request.size_bytes) != own.partition("-")[0]
    )
