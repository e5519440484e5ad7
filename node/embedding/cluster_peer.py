"""``ClusterPeer``: a whole member of a cluster in a trio program."""

from __future__ import annotations

import logging
import os
from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import trio

from keys.cluster_secret import ClusterSecret
from node.api.allocator import Allocator
from node.api.errors import NotDone, Unavailable
from node.api.events import Event
from node.api.pin_query import checked_seconds
from node.api.store import AsyncContentStore, ContentStore, check_store
from node.config import Folder, load_config
from node.config.peer_multiaddr import split_peer_addresses
from node.consensus import Consensus
from node.embedding.peer_folder import PeerArguments, open_folder
from node.embedding.queued_cluster import QueuedCluster
from node.embedding.running_peer import RunningPeer, run_peer
from node.errors import FolderError
from node.http.services import REST_API, bind_servers, hosts_of_servers
from node.peers.returning import HistoryUnproven
from raft_over_libp2p.errors import RaftError
from raft_over_libp2p.host.host import libp2p_off_stderr
from raft_over_libp2p.threads import run_in_thread
from raft_over_libp2p.types import Suffrage

if TYPE_CHECKING:
    from libp2p.abc import IHost

logger = logging.getLogger(__name__)

JOIN_S: Final = 60.0
"""The default of ``join_timeout_s``."""


class ClusterPeer(QueuedCluster):
    """A member that stores content and serves the other members. Create it with :meth:`open`."""

    @staticmethod
    @asynccontextmanager
    async def open(
        folder: str | os.PathLike[str],
        *,
        listen: str | Sequence[str] = (),
        join: str | Sequence[str] = (),
        founders: Sequence[str] = (),
        non_voter: bool = False,
        secret: ClusterSecret | str | None = None,
        ipfs: str | None = None,
        ipfs_auth: str | None = None,
        name: str | None = None,
        api: str | None = None,
        pinning_api: str | None = None,
        proxy: str | None = None,
        store: ContentStore | AsyncContentStore | None = None,
        allocator: Allocator | None = None,
        settings: Mapping[str, Any] | None = None,
        join_timeout_s: float = JOIN_S,
    ) -> AsyncIterator[ClusterPeer]:
        """Run the peer in ``folder`` until the block ends. The peer stays a member after that.

        A new peer founds a cluster, or joins one, before the block begins. A new folder saves
        the arguments in its service.json. For an existing folder they override that file in this run.
        With ``cluster.leave_on_shutdown``, the peer leaves its cluster if the block ends without an
        exception, and joins again when it is opened next.

        Args:
            folder: The peer's folder, as ``raft-node init`` creates it. It may be missing.
            listen: Multiaddrs for the other members. The default is ``/ip4/0.0.0.0/tcp/9096``.
            join: Multiaddrs of members, each ending in a peer ID. A member only connects to them.
            founders: Two or more multiaddrs without peer IDs, the same for every peer. The peers there
                found a cluster when all of them are being opened. Any other new peer joins it, and
                replaces the peer that had its address. This needs ``secret``.
            non_voter: A new peer joins without a vote. This does not change a member.
            secret: The cluster's secret, 64 hexadecimal digits. A new cluster gets a random one.
            ipfs: The multiaddr or URL of Kubo's API, or ``"none"``. A new folder gets ``"managed"``:
                the peer runs its own Kubo in a private network, and first installs it if necessary.
                With a ``store``, a new folder gets ``"none"``.
            ipfs_auth: This peer's ``AuthSecret`` in Kubo's ``API.Authorizations``, such as
                ``bearer:TOKEN`` or ``basic:USER:PASSWORD``.
            name: The name for people. The default is the machine's name.
            api: Serve the HTTP API and the web page at this multiaddr.
            pinning_api: Serve the pinning service at this multiaddr.
            proxy: Serve the IPFS proxy at this multiaddr.
            store: Holds this member's content instead of Kubo.
            allocator: Chooses the holders whenever this peer allocates a pin.
            settings: Other values of service.json by their full names, such as
                ``{"cluster.mdns_interval": "0s"}``.
            join_timeout_s: How long a new peer tries to join, or waits for the other founders. It goes on
                while it installs a snapshot.

        Raises:
            ConfigError, FolderError, ListenFailed: an argument, the folder or a port cannot be used.
                That includes a folder that is a copy of a running peer's.
            NodeError: a managed Kubo cannot be installed.
            Unavailable: the peer has not joined in time. Open the folder again to go on.
            StorageError: the folder is damaged. If the disk fails later, the block is cancelled and
                this is raised.

        """
        if not trio.lowlevel.in_trio_task():
            raise RuntimeError("ClusterPeer needs trio; in asyncio, use AsyncioClusterPeer")
        if store is not None:
            check_store(store)
        checked_seconds("join_timeout_s", join_timeout_s)
        arguments = PeerArguments(
            listen=listen,
            join=join,
            founders=founders,
            non_voter=non_voter,
            secret=secret,
            ipfs=ipfs,
            ipfs_auth=ipfs_auth,
            name=name,
            api=api,
            pinning_api=pinning_api,
            proxy=proxy,
            settings=settings or {},
            has_store=store is not None,
        )
        stored = await run_in_thread(open_folder, Folder.find(Path(folder)), arguments)

        @asynccontextmanager
        async def joined() -> AsyncIterator[RunningPeer]:
            hosts = await hosts_of_servers(stored.config)
            own = str(stored.identity.peer_id)
            with libp2p_off_stderr(), bind_servers(stored.config, hosts, peer_id=own) as servers:
                # The wait below must end first, because its error tells the caller what to do.
                async with run_peer(
                    stored,
                    servers,
                    store=store,
                    allocator=allocator,
                    join_patience_s=2 * join_timeout_s,
                ) as running:
                    if join:
                        _check_same_cluster(running)
                    await _wait_until_joined(running, join_timeout_s)
                    yield running

        async with AsyncExitStack() as stack:
            try:
                running = await stack.enter_async_context(joined())
            except HistoryUnproven as error:
                logger.warning("%s. It starts again now", error)
                running = await stack.enter_async_context(joined())
            yield ClusterPeer(running, has_allocator=allocator is not None)

    def __init__(self, running: RunningPeer, *, has_allocator: bool) -> None:
        super().__init__(running.backend, has_allocator=has_allocator)
        self.peer_id: str = str(running.backend.consensus.peer_id)
        self.addresses: tuple[str, ...] = tuple(running.addresses.own_lines())
        """The multiaddrs at which another peer can ``join``, the best first."""
        self.secret: ClusterSecret | None = running.stored.secret
        """The secret that another peer needs to join. None if the cluster has none."""
        self.api_url: str | None = next(iter(running.servers[REST_API].urls), None)
        """The URL of the HTTP API, if ``api`` was given."""
        self._process_id = os.getpid()
        self._folder = running.stored.config.folder

    @property
    def consensus(self) -> Consensus:
        """The component below this peer, with the pinset and the Raft server."""
        return self._backend.consensus

    @property
    def host(self) -> IHost:
        """The py-libp2p host, for the program's own protocols. Only peers with the secret can connect."""
        return self.consensus.host

    @property
    def _peer_folder(self) -> Path | None:
        return self._folder.path

    # Each call but a watch asks for its time limit or for the time before it touches the member.

    def _call_s(self, timeout_s: float | None) -> float:
        check_process(self._process_id)
        return super()._call_s(timeout_s)

    def _now(self) -> float:
        check_process(self._process_id)
        return super()._now()

    def _watch(self) -> AsyncGenerator[Event]:
        check_process(self._process_id)
        return super()._watch()


def check_process(process_id: int) -> None:
    """Refuse a call in a forked child. The child has a copy of the peer, but the copy does not run."""
    if os.getpid() != process_id:
        raise NotDone(
            f"this peer runs in process {process_id}, and a forked child cannot call it. Open the "
            "peer with api=..., and use ClusterClient(peer.api_url) in the child."
        )


def _check_same_cluster(running: RunningPeer) -> None:
    """Refuse ``join`` for a peer that has founded a cluster of one. It would stay alone unnoticed."""
    config = running.stored.config
    members = set(map(str, running.backend.consensus.peers()))
    named = {peer for peer, _ in split_peer_addresses(config.join_multiaddrs)}
    if not members or members & named:
        return
    if (
        members == {str(running.backend.consensus.peer_id)}
        and load_config(config.folder, {}).is_bootstrapped
    ):
        raise FolderError(
            f"the peer in {config.folder.path} has founded a cluster and is its only member, so it "
            "cannot join another one. Leave out join= to go on with its pins."
        )
    if named:
        logger.warning("join= names no member of this peer's cluster, and is ignored")


async def _wait_until_ready(consensus: Consensus, timeout_s: float) -> None:
    """Wait for ``timeout_s``, and for that time again whenever a snapshot was being installed."""
    while True:
        snapshot_index = consensus.status().core.snapshot_index
        try:
            return await consensus.ready(timeout_s=timeout_s)
        except RaftError:
            status = consensus.status()
            if status.incoming_snapshot is None and status.core.snapshot_index == snapshot_index:
                raise


async def _wait_until_joined(running: RunningPeer, timeout_s: float) -> None:
    """Wait until a peer that joins is in sync. A member does not wait, because the others may be down."""
    consensus = running.backend.consensus
    suffrage = consensus.raft.configuration().suffrage(consensus.raft.server_id)
    config, founders = running.stored.config, running.membership.founders
    is_joining = config.join_multiaddrs or founders or running.membership.note.exists
    # A peer that has left may still be listed in its own log, if that lacks the entry of its removal.
    is_listed = suffrage in {Suffrage.VOTER, Suffrage.NONVOTER} and not (
        founders and founders.is_new
    )
    if (is_listed and not running.membership.note.has_left()) or not is_joining:
        return
    try:
        await _wait_until_ready(consensus, timeout_s)
    except RaftError as error:
        reasons = (event.text for event in running.events.latest() if event.component == "member")
        reason = consensus.status().obstacle or [str(error), *reasons][-1]
        is_outside = consensus.peers() and consensus.peer_id not in consensus.peers()
        if is_outside and not running.membership.note.exists:
            reason += (
                ". A removed peer does not ask to join: call add_peer on a member while it opens"
            )
        raise Unavailable(f"this peer has not joined within {timeout_s:g} s: {reason}") from error
