"""Create the first configuration of a cluster, and read that of a stopped server."""

from typing import Final

from raft_over_libp2p.core.interfaces import ConfigurationCodec
from raft_over_libp2p.core.membership_change import check_configuration
from raft_over_libp2p.core.ready import HardState
from raft_over_libp2p.errors import ProposalRefused, StorageError
from raft_over_libp2p.storage.cluster_store import ClusterRecord, cluster_store_of
from raft_over_libp2p.storage.interface import LogStore, StableStore, Stores
from raft_over_libp2p.types import NO_TERM, Configuration, Index, LogEntry, LogType, Term
from raft_over_libp2p.wire.configuration import GoConfigurationCodec
from raft_over_libp2p.wire.log_entry import encode_entry

_CODEC: Final = GoConfigurationCodec()
_BOOTSTRAP_TERM: Final = Term(1)


def has_existing_state(stores: Stores) -> bool:
    """Tell whether there is a term, a vote, an entry or a snapshot (``HasExistingState``).

    An unusable snapshot counts too.
    """
    return (
        stores.log.last_index() > 0
        or stores.stable.load() != HardState(NO_TERM)
        or bool(stores.snapshots.list())
        or bool(stores.snapshots.skipped)
    )


def bootstrap_cluster(
    stores: Stores, configuration: Configuration, codec: ConfigurationCodec = _CODEC
) -> None:
    """Write ``configuration`` as the first entry, with index 1 and term 1 (``BootstrapCluster``).

    All initial members must get the same configuration, in the same order. Durable on return. The
    entry is written before the term. If a crash happens in between, the next start writes the term.
    (hashicorp/raft writes the term first. A crash then leaves a server that is neither new nor
    bootstrapped.)

    Raises:
        ProposalRefused: the configuration is invalid or does not contain this server; nothing was
            changed.
        StorageError: the server already has state; nothing was changed.
        StateLost: the server was a member of a cluster before; nothing was changed.
        DiskFull: nothing was changed.
        DurabilityLost: stop this server.

    """
    begin_bootstrap(stores, configuration)
    entry = LogEntry(Index(1), _BOOTSTRAP_TERM, LogType.CONFIGURATION, codec.encode(configuration))
    encode_entry(entry)
    stores.log.write(None, (entry,))
    finish_bootstrap(stores.log, stores.stable)


def begin_bootstrap(stores: Stores, configuration: Configuration) -> None:
    """Raise the errors of :func:`bootstrap_cluster` unless this server may found a cluster."""
    check_configuration(configuration)
    if not configuration.has(stores.server_id):
        raise ProposalRefused(f"the configuration does not contain this server, {stores.server_id}")
    if has_existing_state(stores):
        raise StorageError(
            f"{stores.path} already contains Raft state (term {stores.stable.load().term}, last entry "
            f"{stores.log.last_index()}); use an empty folder to bootstrap a cluster"
        )
    if (cluster := cluster_store_of(stores)) is not None:
        cluster.check_may_found()
        cluster.save(ClusterRecord())


def finish_bootstrap(log: LogStore, stable: StableStore) -> None:
    """Write the term if a crash interrupted :func:`bootstrap_cluster`."""
    # A server at term 0 never received an entry, so only bootstrap_cluster can have written this
    # one.
    if stable.load() == HardState(NO_TERM) and log.first_index() == log.last_index() == 1:
        (entry,) = log.entries(Index(1), Index(1), 0)
        if entry.type is LogType.CONFIGURATION and entry.term == _BOOTSTRAP_TERM:
            stable.save(HardState(_BOOTSTRAP_TERM))


def get_configuration(stores: Stores, codec: ConfigurationCodec = _CODEC) -> Configuration:
    """Return the latest configuration of a stopped server (``GetConfiguration``).

    It may be uncommitted. It is empty for a new server.

    Raises:
        CorruptLog: the entry with the configuration is damaged.
        CorruptSnapshot: all snapshots are unusable.
        MalformedMessage: the entry does not contain a configuration.

    """
    newest = stores.snapshots.newest_restorable()
    entries = stores.log.configuration_entries()
    if entries and (newest is None or entries[-1].index > newest.meta.index):
        return codec.decode(entries[-1].data)
    return newest.meta.configuration if newest is not None else Configuration()
