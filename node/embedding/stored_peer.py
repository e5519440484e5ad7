"""Reads what a peer needs from its folder before it starts."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace

from keys.cluster_secret import ClusterSecret
from keys.identity import Identity
from keys.peer_id import PeerID
from node.config import NodeConfig
from node.errors import FolderError
from node.maintenance.lost_state import check_for_loss, check_not_restored
from node.maintenance.own_files import make_private, remove_temporary_files
from node.maintenance.raft_folder import locked
from node.peers.returning import settle_replacement
from node.swarm.addresses import Peerstore
from raft_over_libp2p.errors import StorageError


@dataclass(frozen=True, slots=True)
class StoredPeer:
    """The settings, the identity and the known addresses of the peer in a folder."""

    config: NodeConfig
    identity: Identity
    peerstore: Peerstore

    @staticmethod
    def read(config: NodeConfig, environ: Mapping[str, str]) -> StoredPeer:
        """Read the other files of the folder of ``config``. ``environ`` may replace the identity.

        Raises:
            FolderError, ConfigError: the peer runs already, or must not start with these files.

        """
        folder = config.folder
        identity = folder.load_identity(environ)
        folder.check_not_go(config.data_folder)
        config.check_no_go_log_elsewhere()
        with _stopped(config):
            folder.check_no_migration()  # One may have failed since the caller checked.
            make_private(config)
            remove_temporary_files(config)
        settle_replacement(config)
        own = str(identity.peer_id)
        configured = Peerstore.of(config.cluster.peer_addresses, source=folder.service_json)
        stored = Peerstore.read(config.cluster.peerstore)
        config = replace(config, without_effect=(*config.without_effect, *stored.skipped))
        check_for_loss(config, own, stored)
        check_not_restored(config, own)
        # Without a configured address of this peer: only the log may set that one.
        return StoredPeer(config, identity, configured.without(own).merged(stored))

    @property
    def secret(self) -> ClusterSecret | None:
        return _secret_of(self.config.cluster.secret_hex)

    @property
    def previous_secret(self) -> ClusterSecret | None:
        return _secret_of(self.config.cluster.previous_secret_hex)

    @property
    def first_voters(self) -> list[PeerID] | None:
        """The voters with which a new peer founds a cluster; None if it joins one."""
        config = self.config
        return list(map(PeerID.parse, config.init_peerset)) if config.is_bootstrapped else None


def _secret_of(secret_hex: str) -> ClusterSecret | None:
    return ClusterSecret.from_hex(secret_hex) if secret_hex else None


def check_not_running(config: NodeConfig) -> None:
    """Report a running peer before its ports are reported as taken.

    This check releases the locks at once, and serves only to give a clear error. ``DataFolder.open``
    takes them again and holds them, which is what keeps a second peer out.
    """
    with _stopped(config):
        pass


@contextmanager
def _stopped(config: NodeConfig) -> Iterator[None]:
    try:
        with locked(config):
            yield
    except StorageError as error:
        raise FolderError(str(error)) from error
