"""Identifies the history of a pinset, so that a missing pin can be told from a removed one.

Within one history, a pin that is absent at a later index was removed. A founding, a restore, a recovery
and a fork each begin a new history, which may lack pins that nobody removed.
"""

from dataclasses import dataclass

from raft_over_libp2p.cluster_id import origin_of
from raft_over_libp2p.storage.cluster_store import ClusterStore


@dataclass(frozen=True, slots=True)
class History:
    """Two values name one history if they have the same ``log_id``, or the same non-empty ``cluster_id``.

    They need the same ``fork_id``, too.
    """

    log_id: str
    """A random ID of this peer's log. An empty folder, a restore, a recovery and a migration from Go
    each give a new one."""
    cluster_id: str
    """The ID of the cluster if no other history can have it, and otherwise empty.

    It is empty until a Python leader has settled the ID, so it may appear while the peer runs. It stays
    empty in a recovered cluster: stopped members cannot agree on a random ID, so two recoveries may
    compute the same one."""
    opened_index: int
    """The last index in the folder when this peer started. An old copy of the folder has a lower one."""
    fork_id: str = ""
    """Changes when this peer gives up a pinset that its leader has contradicted."""


def history_of(store: ClusterStore, opened_index: int) -> History:
    """Return the history that ``store`` describes now."""
    cluster_id, log = store.record.cluster_id, store.log_identity
    is_recovered = cluster_id != origin_of(cluster_id) or cluster_id == log.ended_cluster_id
    is_unique = store.record.is_settled and not is_recovered
    return History(log.log_id, cluster_id if is_unique else "", opened_index, store.fork_id)
