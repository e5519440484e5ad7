"""Keeps what all parts of the tracker know about the IPFS daemon."""

from node.ipfs.daemon import IPFSDaemon
from node.rpc.peer_description import IPFSDescription
from node.work.notice import Notice
from raft_over_libp2p.errors import StorageError


class DaemonState:
    """The daemon's identity and its outage. Any part may report an outage, and ``DaemonWatch`` ends it."""

    def __init__(self, ipfs: IPFSDaemon) -> None:
        self.identity = IPFSDescription()
        """The daemon's latest description of itself."""
        self.outage = ""
        """Why nothing can be stored at the moment, for the statuses. Setting it stops no work."""
        self.stopped: Notice[[]] = Notice()
        """Sent when the daemon may have stopped: at each error of an outage, and after a restart."""
        self.table_lost: Notice[StorageError] = Notice()
        self._ipfs = ipfs

    def report_outage(self, error: Exception) -> None:
        """Begin no operation until the daemon answers again."""
        self.outage = str(error)
        self._ipfs.recent.forget()
        self.stopped.send()

    def report_loss(self, error: StorageError) -> None:
        """Treat the loss of a scratch table as an outage. The comparison after it finds the lost work."""
        self.report_outage(error)
        self.table_lost.send(error)
