"""Create a cluster from the state of stopped servers, without a quorum.

:func:`recover_cluster` replaces the members of a cluster that lost its majority.
:func:`restore_chunks` starts a new cluster from a snapshot, like ``etcdutl snapshot restore``.
"""

import time
import warnings
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from secrets import token_bytes
from typing import Any, Final

from raft_over_libp2p import limits
from raft_over_libp2p.cluster_id import NONCE_BYTES, new_cluster_id, recovered_id
from raft_over_libp2p.core.interfaces import ConfigurationCodec
from raft_over_libp2p.core.membership_change import check_configuration
from raft_over_libp2p.core.ready import HardState, SnapshotMeta
from raft_over_libp2p.errors import DiskFull, ProposalRefused, StorageError
from raft_over_libp2p.gate.survivors import CONFIGURATION_INDEX, TERM_GAP
from raft_over_libp2p.raft.snapshots import decode_snapshot, write_snapshot
from raft_over_libp2p.raft.state_machine import FSM, GuardedFSM
from raft_over_libp2p.storage.bootstrap import get_configuration, has_existing_state
from raft_over_libp2p.storage.cluster_store import NO_FLOOR, ClusterRecord, cluster_store_of
from raft_over_libp2p.storage.interface import Stores
from raft_over_libp2p.storage.progress import Progress
from raft_over_libp2p.storage.recovery import load_initial_state
from raft_over_libp2p.types import NO_TERM, Configuration, Index, LogType, Term
from raft_over_libp2p.wire.configuration import GoConfigurationCodec

_CODEC: Final = GoConfigurationCodec()


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveredCluster:
    """The snapshot that a recovered server starts from, and its previous configuration.

    ``entries_applied`` is the number of entries after the previous snapshot, committed or not.
    """

    snapshot: SnapshotMeta
    previous: Configuration
    entries_applied: int


def recover_cluster(
    stores: Stores,
    fsm: FSM[Any, Any],
    configuration: Configuration,
    *,
    is_rehearsal: bool = False,
    codec: ConfigurationCodec = _CODEC,
) -> RecoveredCluster:
    """Replace the configuration of a stopped server (hashicorp/raft ``RecoverCluster``).

    Use this only if a majority of the voters is lost forever. The new state contains the newest
    snapshot and all entries after it, including entries that were never committed. Operations that
    only the lost servers stored are lost, even if they were acknowledged.

    Stop all remaining servers, recover each with the same configuration, and start them in any order.
    They wait until all voters run, and elect the voter with the newest log. Its state replaces that of
    the others, also the newer state of a non-voter. ``Raft.status().obstacle`` names the voters that are
    missing. If one never comes, recover the others again without it.

    The term rises by a million, so that the new cluster repeats no term of the old one. The cluster
    gets a new ID, so it refuses a lost server that returns with its folder. A second recovery with the
    same two or more members keeps the ID, and so refuses no server that was lost since the first one.

    ``fsm`` must be new and unused. This function rebuilds the state in it, and writes a snapshot of
    it with ``configuration``. Then it discards the log. If it crashes before the snapshot is
    durable, the state is unchanged, but the term may have risen. So call it again after any failure,
    before the server starts. With ``is_rehearsal`` it does not write the snapshot, and changes only
    what every start of the server would change.

    ``codec`` is deprecated. Servers always store configurations in Go's format.

    Raises:
        ProposalRefused: the configuration is invalid or does not contain this server; nothing was
            changed.
        StorageError: there is no state to recover, or the state machine cannot write a snapshot;
            nothing was changed. Also the errors of ``load_initial_state``.
        CorruptSnapshot: the state machine cannot decode the newest snapshot; nothing was changed.
        LocalProtocolError: ``fsm`` was used before, also by a rehearsal; nothing was changed.
        DiskFull: free some space, and call this again.
        DurabilityLost: the disk failed.

    """
    if codec is not _CODEC:
        warnings.warn(
            "recover_cluster(codec=...) is deprecated; omit it", DeprecationWarning, stacklevel=2
        )
    guarded = GuardedFSM(fsm)
    check_configuration(configuration)
    if not configuration.has(stores.server_id):
        raise ProposalRefused(f"the configuration does not contain this server, {stores.server_id}")
    if not has_existing_state(stores):
        raise StorageError(
            f"{stores.path} contains no Raft state to recover. Check whether this is the right "
            "folder. To create a new cluster, bootstrap it."
        )
    initial = load_initial_state(stores, codec)
    previous = get_configuration(stores, codec)
    newest = stores.snapshots.newest_restorable()
    if newest is not None:
        guarded.adopt(decode_snapshot(guarded, stores.snapshots.open(newest)))
    last = stores.log.last_index()
    if last == initial.applied_index:
        term = initial.snapshot.term if initial.snapshot else NO_TERM
    else:
        term = stores.log.term(last)
    if term == NO_TERM:
        raise StorageError(
            f"{stores.path} contains a term, but no entry and no snapshot to recover"
        )
    _apply(stores, guarded, Index(initial.applied_index + 1))
    meta = SnapshotMeta(
        index=last, term=term, configuration=configuration, configuration_index=CONFIGURATION_INDEX
    )
    try:
        chunks = fsm.snapshot()  # No entry follows, so the guard need not copy the chunks.
    except ValueError as error:
        raise StorageError(
            f"cannot write a snapshot of the state in {stores.path}: {error}"
        ) from error
    if not is_rehearsal:
        term = Term(initial.hard_state.term + TERM_GAP)
        _replace_log(stores, meta, _then_raising_term(chunks, stores, term))
        _record_recovery(stores, configuration)
    return RecoveredCluster(
        snapshot=meta, previous=previous, entries_applied=last - initial.applied_index
    )


def restore_chunks(stores: Stores, chunks: Iterable[bytes], restored: SnapshotMeta) -> None:
    """Make this stopped server the only voter of a new cluster with the state in ``chunks``.

    ``chunks`` are the contents of the snapshot that ``restored`` describes. The caller must have checked
    that the state machine can decode them. The new cluster's log continues after that snapshot's last
    entry, so that request IDs of the old cluster stay distinguishable.

    This function writes one snapshot, atomically. After a crash the server has either no state or
    the restored state. Its next start adapts the log and the term.

    The new cluster has a new ID. Never add a Go peer with state of the old cluster: the same index
    refers to different entries in the two clusters.

    Raises:
        StorageError: this server already has state; nothing was changed.
        DiskFull: nothing was changed.
        DurabilityLost: the disk failed.

    """
    if has_existing_state(stores):
        raise StorageError(
            f"{stores.path} already contains Raft state. Nothing was changed. To start a new cluster, "
            "restore into a new folder (raft-node init -c FOLDER)."
        )
    meta = SnapshotMeta(
        index=restored.index,
        term=restored.term,
        configuration=Configuration.of_voters(stores.server_id),
        configuration_index=CONFIGURATION_INDEX,
    )
    if (cluster := cluster_store_of(stores)) is not None:
        cluster.begin_history()
        new_id = new_cluster_id(token_bytes(NONCE_BYTES), key=b"")
        cluster.save(ClusterRecord(floor=NO_FLOOR, cluster_id=new_id, is_settled=True))
    write_snapshot(stores.snapshots, meta, chunks, time.time_ns() // 1_000_000)


def _then_raising_term(chunks: Iterable[bytes], stores: Stores, term: Term) -> Iterator[bytes]:
    """Yield ``chunks``, and store ``term`` before their snapshot becomes valid.

    With the old term, a recovered server would not wait for the other survivors. With the new one, a
    server whose snapshot failed might wait for all of its old voters. So the term comes as late as it can.
    """
    yield from chunks
    stores.stable.save(HardState(term))


def _replace_log(stores: Stores, meta: SnapshotMeta, chunks: Iterator[bytes]) -> None:
    unix_ms = time.time_ns() // 1_000_000
    if stored := stores.snapshots.list():
        # Of two snapshots at the same entry, the one with the later time is used.
        unix_ms = max(unix_ms, _taken_at_unix_ms(stored[0].snapshot_id) + 1)
    if (cluster := cluster_store_of(stores)) is not None:
        cluster.begin_history()
    write_snapshot(stores.snapshots, meta, chunks, unix_ms)
    # The server is recovered even if a full disk prevents this: the snapshot covers the log.
    with suppress(DiskFull):
        stores.log.reset(Index(meta.index + 1))


def _record_recovery(stores: Stores, configuration: Configuration) -> None:
    if (cluster := cluster_store_of(stores)) is not None:
        old = cluster.record
        # A sole survivor has to agree with nobody, so each of its recoveries can have a new ID.
        salt = token_bytes(NONCE_BYTES).hex() if len(configuration.ids) == 1 else ""
        new_id = old.cluster_id and recovered_id(old.cluster_id, [*configuration.ids, salt])
        cluster.save(ClusterRecord(floor=NO_FLOOR, cluster_id=new_id, is_settled=old.is_settled))


def _apply(stores: Stores, fsm: FSM[Any, Any], low: Index) -> None:
    last = stores.log.last_index()
    progress = Progress("applying the log")
    while low <= last:
        high = Index(min(last, low + limits.MAX_APPLY_BATCH_ENTRIES - 1))
        batch = stores.log.entries(low, high, limits.MAX_INFLIGHT_APPEND_BYTES)
        commands = [entry for entry in batch if entry.type is LogType.COMMAND]
        if commands:
            fsm.apply(commands)
        progress.advance(sum([entry.size for entry in batch]))
        low = Index(batch[-1].index + 1)


def _taken_at_unix_ms(snapshot_id: str) -> int:
    digits = snapshot_id.rpartition("-")[2]
    return int(digits) if digits.isdecimal() else 0
