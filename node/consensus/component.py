"""IPFS Cluster's ``consensus/raft`` component: a cluster agrees on a pinset.

Every peer holds the whole pinset. Operations may be called on any peer; they are forwarded to the
leader. ``pin_writes`` chooses the way for a pin, and everything else goes by gorpc.
"""

from __future__ import annotations

import logging
import math
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    ExitStack,
    aclosing,
    asynccontextmanager,
    suppress,
)
from dataclasses import replace
from functools import partial
from itertools import compress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from keys.peer_id import PeerID, PeerLike
from node.consensus import conditional
from node.consensus.arguments import (
    checked,
    checked_pin,
    default_member_file,
    founder_multiaddrs,
    peer_multiaddr,
)
from node.consensus.bare_member import BareMember
from node.consensus.event_log import log_events
from node.consensus.first_pinset import check_is_stored, fingerprint_to_tell, store_first_snapshot
from node.consensus.forwarding import Forwarder
from node.consensus.go_turns import GoTurns
from node.consensus.history import History, history_of
from node.consensus.interface import pinset_of
from node.consensus.loading import NOT_LOADED
from node.consensus.member_addresses import keep_learning_addresses
from node.consensus.membership import ClusterMembership
from node.consensus.outcomes import raises_node_errors
from node.consensus.own_writes import until_applied
from node.consensus.pin_writes import PinSender
from node.consensus.readiness import Readiness
from node.consensus.rollback import roll_back
from node.consensus.unstored_pins import UnstoredPins, refuse_mistake
from node.consensus.voters import Voters
from node.consensus_config import ConsensusConfig
from node.pinset.database import damage_alone
from node.pinset.machine import DatabaseFSM
from node.pinset.scanning import ScanningIndex
from node.pinset.search import PinIndex
from node.rpc.asking import ask_members
from node.rpc.client import RpcClient
from node.rpc.peer_report import RelayReport
from node.rpc.wire import PROTOCOL_ID
from node.swarm.addresses import NoAddresses, SwarmAddresses
from node.swarm.peerstore import Peerstore
from node.swarm.plain_host import PlainHost
from node.swarm.stream_host import SwarmStreams
from pinstate.log_op import LogOp, OpCodec
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.changes import Changes
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.core.status import CoreStatus
from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.errors import (
    NoState,
    NotAMember,
    NotReady,
    ProposalRefused,
    RaftError,
)
from raft_over_libp2p.oplog import OpLog
from raft_over_libp2p.raft.founding import compare_founders_by
from raft_over_libp2p.raft.metrics import RaftMetrics
from raft_over_libp2p.raft.named_founders import check_not_alone, guard_against_strangers
from raft_over_libp2p.raft.raft import Raft
from raft_over_libp2p.raft.single_error import single_error
from raft_over_libp2p.raft.status import RaftStatus
from raft_over_libp2p.raft.worker import Worker
from raft_over_libp2p.storage.cluster_store import ClusterStore, MemberFile
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.threads import check_trio
from raft_over_libp2p.transport.host_claims import host_claim_of
from raft_over_libp2p.transport.interface import Transport
from raft_over_libp2p.transport.libp2p_transport import Libp2pTransport
from raft_over_libp2p.transport.timing import TransportTiming
from raft_over_libp2p.types import Configuration, Index, ServerID, Suffrage
from raft_over_libp2p.wire.configuration import GoConfigurationCodec

if TYPE_CHECKING:
    from libp2p.abc import IHost

    from raft_over_libp2p.storage.filesystem import FileSystem
    from raft_over_libp2p.storage.interface import SnapshotReader
    from raft_over_libp2p.transport.streams import Dial, Host

logger = logging.getLogger(__name__)

SHUTDOWN_STEP_S: Final = 3.0
"""For the transfer of leadership, and for the last snapshot, when this peer stops."""
MAX_SHUTDOWN_SNAPSHOT_PINS: Final = 100_000
"""A larger database gets no last snapshot. That would take seconds, and a restart does not need it."""
_FORMS_WITHOUT_TRIO: Final = "AsyncioConsensus or BlockingConsensus"
_EXTRA_FILES: Final = ("peerstore", "FOUNDERS", "ABSENT")
"""The files that this class and a daemon keep in the data folder."""
_NO_LEADERS: Final = (
    "this peer cannot wait to be added, because its host has no secret, and any cluster could add it. "
    "Give all hosts a secret, or name the members in ConsensusConfig(raft=RaftConfig(trusted_peers=...))"
)


class Consensus:
    """One peer of a cluster that agrees on a pinset. Create it with :meth:`open`.

    An operation that returns was done. ``NoLeader``, ``NotLeader`` and ``ProposalRefused`` mean
    that it was definitely not done. They come from ``raft_over_libp2p``, and ``node.NotDone`` does not
    catch them. ``OutcomeUnknown`` means that it may be done; that class of either package catches it.

    A peer may be given as a ``PeerID``, a libp2p ``ID``, a ``Multiaddr`` that ends in the ID, or as the
    text of these. An argument of another kind raises ``TypeError`` or ``ValueError``, and changes nothing.
    The attribute ``peer_id`` is this peer's own ``PeerID``.
    """

    @classmethod
    @asynccontextmanager
    async def open(
        cls,
        cluster_peers: Sequence[PeerLike] | None,
        host: Host,
        data_folder: Path | str,
        state: PinState | None = None,
        *,
        config: ConsensusConfig | None = None,
        dial: Dial | None = None,
        addresses: SwarmAddresses | None = None,
        member_file: MemberFile | None = None,
        serves_rpc: bool = True,
        database: Path | str | None = None,
    ) -> AsyncIterator[Consensus]:
        """Take part in a cluster with the identity of ``host`` until the block ends.

        It does not wait for a leader; :meth:`ready` does. A running ``host`` stays open.

        Go and Python daemons can add this peer, and write while it leads. They see a member that
        stores no content. If ``host`` has a cluster secret, a peer with that secret may add
        itself, as at a daemon. On another host, only a peer in ``trusted_peers`` may do that. There,
        this peer also follows only its members, and ``trusted_peers`` or else ``cluster_peers``.

        Args:
            cluster_peers: the first voters of a new cluster, this peer included. Give every first
                voter the same list; an empty one creates a cluster of one. With None this
                peer waits until a cluster adds it. If ``data_folder`` has Raft data, the members
                come from there.
            host: any running py-libp2p host, or a context manager that runs one (``open_host``).
            data_folder: the folder for the log and the snapshots.
            state: the pinset with which the cluster is founded, by default an empty one. Give every
                founder the same. A founder's new folder stores it, and each peer that joins gets it.
                A folder that has a snapshot ignores it.
            config: timeouts and limits.
            dial: connects ``host`` to a member, by default with the host's own dialler.
            addresses: stores the peer addresses in the log, by default in ``data_folder/peerstore``.
            member_file: records that this peer was a member; by default ``<data_folder>.member``.
            serves_rpc: whether to answer the calls of other peers until this one shuts down. The
                program's own RPC handler on ``host`` takes precedence, whenever it is registered.
                Pass False if a ``Member`` follows, so that no peer hears that it stores nothing.
            database: a folder for this peer alone, in which it keeps the pinset instead of in memory.
                The folder is a cache, and the peer deletes other files in it. A pinset from
                :meth:`state` can then be read only until the block ends.

        Raises:
            StateLost: ``cluster_peers`` would found a cluster, but this peer was a member before.
            StorageError: the folder is locked, damaged, or belongs to another peer or to a Go peer.
                If the disk fails later, the block is cancelled and this is raised.
            LocalProtocolError: ``host`` runs another Raft server, and one of the two has or awaits other
                members. Or the folder has a cluster that never had another member, and ``cluster_peers``
                names other peers. Or the other founders have another ``state``; that cancels the block.
            ValueError: only this peer would have the pins in ``state``. Or it would wait to be added on
                a host without a secret, and has no ``trusted_peers``.

        """
        check_trio("Consensus", f"use {_FORMS_WITHOUT_TRIO}")
        if isinstance(host, AbstractAsyncContextManager):
            with single_error():
                async with host as running, cls.open(
                    cluster_peers, running, data_folder, state, config=config, dial=dial,
                    addresses=addresses, member_file=member_file, serves_rpc=serves_rpc, database=database,
                ) as consensus:  # fmt: skip
                    yield consensus
            return
        config = checked("config", config or ConsensusConfig(), ConsensusConfig)
        data_folder = Path(data_folder)
        plain_host = PlainHost(host, dial)
        if addresses is None:
            peerstore_file = data_folder / "peerstore"
            addresses = SwarmAddresses(
                plain_host,
                Peerstore.read(peerstore_file),
                peerstore_file,
                dial_timeout_s=config.dial_timeout_s,
            )
            dial = plain_host.dial
        timing = TransportTiming.of(config.raft, network_timeout_s=config.network_timeout_s)
        timing = replace(timing, dial_timeout_s=config.dial_timeout_s)
        streams = SwarmStreams(host, dial, dial_timeout_s=config.dial_timeout_s)
        readiness = Readiness(streams)
        async with cls.open_on(
            Libp2pTransport(host, timing, dial=dial, until_ready=readiness.until_ready),
            cluster_peers,
            plain_host.peer_id,
            data_folder,
            state,
            config=config,
            addresses=addresses,
            member_file=member_file,
            database=None if database is None else Path(database),
            has_secret=plain_host.is_private,
        ) as consensus:
            consensus._host = host  # noqa: SLF001
            consensus.set_client(RpcClient(streams))
            if serves_rpc:
                consensus._serve_rpc(streams, plain_host, addresses)  # noqa: SLF001
            yield consensus

    @classmethod
    @asynccontextmanager
    async def open_on(
        cls,
        transport: Transport,
        cluster_peers: Sequence[PeerLike] | None,
        peer_id: PeerLike,
        data_folder: Path,
        state: PinState | None = None,
        *,
        config: ConsensusConfig | None = None,
        addresses: SwarmAddresses | None = None,
        fs: FileSystem | None = None,
        sync_inline: bool = False,
        member_file: MemberFile | None = None,
        database: Path | None = None,
        has_secret: bool = True,
    ) -> AsyncIterator[Consensus]:
        """As :meth:`open`, on any transport and file system, for example in tests.

        This peer serves no RPC, and has no RPC client before :meth:`set_client`. Pass ``has_secret=False``
        if strangers can use ``transport``.
        """
        founders = None if cluster_peers is None else founder_multiaddrs(cluster_peers)
        config = checked("config", config or ConsensusConfig(), ConsensusConfig)
        own, state = PeerID.of(peer_id), checked("state", state or PinState(), PinState)
        consensus = cls(
            own, config, addresses or NoAddresses(), state, database, sync_inline=sync_inline
        )
        consensus._has_secret = has_secret
        with single_error(), damage_alone():
            async with AsyncExitStack() as stack:
                if consensus._database is not None:
                    stack.push_async_callback(consensus._database.close)
                nursery = await stack.enter_async_context(trio.open_nursery())
                file = member_file or default_member_file(data_folder)
                await nursery.start(consensus._run, transport, founders, data_folder, fs, file)
                # A daemon brings its own member file, and reports a loss among its events.
                if member_file is None and (status := consensus.status()).has_lost_state:
                    logger.warning("%s", status.obstacle)
                # This task runs only at the caller's next checkpoint, so a whole peer can cancel it first.
                consensus._tasks.start_soon(log_events, consensus.raft, consensus._event_log)
                try:
                    yield consensus
                finally:
                    with trio.CancelScope(shield=True):
                        await consensus.shutdown()

    def __init__(
        self,
        peer_id: PeerID,
        config: ConsensusConfig,
        addresses: SwarmAddresses | NoAddresses,
        state: PinState | None = None,
        database: Path | None = None,
        *,
        sync_inline: bool = False,
    ) -> None:
        self.peer_id = peer_id
        self._host: IHost | None = None
        self._config = config
        self._forwarder = Forwarder(config, lambda: self.raft)
        self._initial_state = state or PinState()
        self._has_secret = True
        self._sync_inline = sync_inline
        self._relay_report: Callable[[], RelayReport] = RelayReport
        self._membership = ClusterMembership(
            self._running_oplog, self._forwarder, addresses, self._relays
        )
        self._voters = Voters(self._forwarder, self._relays)
        self._oplog: OpLog[PinState, LogOp] | None = None
        self._cluster_store = ClusterStore("", ServerID(str(peer_id)))
        self._opened_index = 0
        self._database: DatabaseFSM | None = None
        self._peerstore: SwarmAddresses | None = None
        """The peer addresses, if a thread saves them.
        That requires a database, whose writer waits until they are saved."""
        if database is not None:
            if isinstance(addresses, SwarmAddresses) and not sync_inline:
                self._peerstore = addresses
            self._database = DatabaseFSM(
                database,
                PinState(),
                self._membership.apply,
                is_inline=sync_inline,
                before_write=self._peerstore.save if self._peerstore else lambda: None,
            )
        self._peers: tuple[Configuration | None, list[PeerID]] = None, []
        """The members of a configuration. Each allocation asks for them several times."""
        self._sender: PinSender
        self._unstored_pins = UnstoredPins()
        self._tasks: trio.Nursery
        self._event_log = trio.CancelScope()
        self._open_folder = ExitStack()
        self._at_stop = ExitStack()
        self._stop = trio.Event()
        self._stopped = trio.Event()
        self._is_ready = False
        self._is_stopping = False

    async def _run(
        self,
        transport: Transport,
        founders: Sequence[str] | None,
        data_folder: Path,
        fs: FileSystem | None,
        member_file: MemberFile,
        task_status: trio.TaskStatus[None],
    ) -> None:
        snapshots = self._config.raft_max_snapshots
        server_id = ServerID(str(self.peer_id))
        try:
            with self._open_folder:
                folder = DataFolder.open(
                    data_folder,
                    server_id,
                    fs=fs,
                    snapshots_retained=snapshots,
                    member_file=member_file,
                )
                self._open_folder.enter_context(folder)
                folder.extra_names = _EXTRA_FILES
                self._cluster_store = folder.cluster or self._cluster_store
                covered = [info.meta.index for info in folder.snapshots.list()]
                self._opened_index = max([folder.log.last_index(), *covered])
                named = list(map(PeerID.of, founders or ()))
                if folder.is_fresh and founders is not None:
                    first = first_configuration(named, self.peer_id)
                    await self._bootstrap(folder, transport, first)
                check_is_stored(folder, self._initial_state)
                founder_ids = list(map(str, named))
                config = guard_against_strangers(
                    self._config.raft, founder_ids, has_secret=self._has_secret
                )
                is_daemon = self._cluster_store.member_file.program_checks_peers
                may_be_led = self._has_secret or config.trusted_peers or founders is not None
                if not (may_be_led or self._opened_index or is_daemon):
                    raise ValueError(_NO_LEADERS)
                self._cluster_store.first_state = fingerprint_to_tell(folder, self._initial_state)
                self._membership.remember_founders(founders or (), self.peer_id)
                async with (
                    self._open_oplog(folder, transport, config) as self._oplog,
                    trio.open_nursery() as nursery,
                ):
                    self._tasks = nursery
                    raft = self._oplog.raft
                    if not is_daemon:
                        check_not_alone(raft._driver, founder_ids, "log_add_peer")  # noqa: SLF001
                    raft._forms_without_trio = _FORMS_WITHOUT_TRIO  # noqa: SLF001
                    raft._follows_confirmed_members = config != self._config.raft  # noqa: SLF001
                    self._sender = PinSender(self._oplog, self._forwarder, self._config, nursery)
                    if self._peerstore is not None:
                        await nursery.start(self._peerstore.keep_saving)
                    judge = partial(conditional.surely_unchanged, self._oplog)
                    raft.judge_conditions_by(judge)
                    nursery.start_soon(self._membership.log_missing_addresses)
                    nursery.start_soon(self._keep_ready)
                    task_status.started()
                    await self._stop.wait()
                    nursery.cancel_scope.cancel()
        finally:
            self._at_stop.close()
            self._stopped.set()

    async def _bootstrap(
        self, folder: DataFolder, transport: Transport, first: Configuration
    ) -> None:
        claim = host_claim_of(transport)
        claim.note_members(first.ids)
        self._at_stop.enter_context(claim.held())
        if self._initial_state:
            store = partial(store_first_snapshot, folder, first, self._initial_state)
            await Worker(is_inline=self._sync_inline).run(store)
        else:
            folder.bootstrap(first, GoConfigurationCodec())

    def _open_oplog(
        self, folder: DataFolder, transport: Transport, config: RaftConfig
    ) -> AbstractAsyncContextManager[OpLog[PinState, LogOp]]:
        if self._database is not None:
            return self._database.serve(folder, self.history().log_id, transport, config)
        return OpLog.open(
            folder=folder,
            transport=transport,
            state=PinState(),
            codec=OpCodec(),
            config=config,
            sync_inline=self._sync_inline,
            applied=self._membership.apply,
            check=OpCodec().check,
        )

    def _serve_rpc(self, streams: SwarmStreams, host: PlainHost, addresses: SwarmAddresses) -> None:
        """Be a member without content, until this peer shuts down."""
        client = self._forwarder.client
        server = BareMember(self, host, addresses, client).server(self._config)
        self._at_stop.enter_context(streams.serving_by_default(PROTOCOL_ID, server.handle))
        self._tasks.start_soon(keep_learning_addresses, self, addresses, client)

    # -- status

    def leader(self) -> PeerID:
        """Return the leader that this peer knows.

        Raises:
            NoLeader: this peer knows no leader; names the voters that it cannot connect to.

        """
        raft = self._running_oplog().raft
        leader = raft.leader()
        if leader is None:
            raise raft.no_leader("leader unknown or not existing yet")
        return PeerID.parse(leader)

    def peers(self) -> list[PeerID]:
        """Return the voters and non-voters of the latest configuration, sorted."""
        configuration = self._running_oplog().raft.configuration()
        if configuration is not self._peers[0]:
            self._peers = configuration, sorted(map(PeerID.parse, configuration.ids))
        return list(self._peers[1])

    def is_trusted(self, peer: PeerLike) -> bool:
        """Tell whether ``peer`` may change the cluster: it is a member or in ``trusted_peers``."""
        server_id = ServerID(str(PeerID.of(peer)))
        trusted = self._config.raft.trusted_peers or frozenset()
        return server_id in trusted or self._running_oplog().raft.is_member(server_id)

    def status(self) -> RaftStatus:
        """Return the status of this peer's Raft server and of its connections."""
        return self._running_oplog().raft.status()

    def metrics(self) -> RaftMetrics:
        """Return the counters and durations of this peer's Raft server since its start."""
        return self._running_oplog().raft.metrics()

    @property
    def raft(self) -> Raft[bytes, PinState]:
        """The running Raft server, with its full API."""
        return self._running_oplog().raft

    @property
    def host(self) -> IHost:
        """The running py-libp2p host. After :meth:`open_on` there is none, and this raises an error."""
        if self._host is None:
            raise AttributeError("this peer was opened on a transport, and has no host")
        return self._host

    def set_client(self, rpc_client: RpcClient) -> None:
        """Replace the client with which a follower forwards changes of members, and pins to a Go leader.

        :meth:`open` sets one already. Create another with ``RpcClient(consensus.host)``, or a subclass.
        """
        self._forwarder.client = rpc_client
        if self._oplog is not None:
            compare_founders_by(self._oplog.raft, partial(ask_members, rpc_client))

    def set_relay_report(self, report: Callable[[], RelayReport]) -> None:
        """Tell the check of a removal which circuits this peer uses and carries."""
        self._relay_report = report

    def set_go_turns(self, turns: GoTurns) -> None:
        """Let this peer's pins and unpins wait for ``turns`` while a Go peer leads.

        :meta private:
        """
        self._sender.go_turns = turns

    def _relays(self) -> RelayReport:
        return self._relay_report()

    # -- the pinset

    @raises_node_errors
    async def log_pin(
        self, pin: Pin, *, timeout_s: float | None = None, forwarded_by: PeerID | None = None
    ) -> None:
        """Add ``pin`` to the pinset; it is durable on a majority on return.

        This peer's :meth:`state` contains it then. Under a Go leader, it does so soon after.

        The pin is committed as it is, and nobody chooses holders for it. ``Pin.of(cid)`` is stored on
        all members that store content. A pin that nobody will store, such as ``Pin(cid=cid)``, is
        committed too, and causes a warning in the log, at most once a minute. So does a pin that has
        expired. Only a time outside 0001-01-01 to 9999-12-30 is changed, to the nearest that Go can list.

        Args:
            pin: replaces an earlier pin of the same CID.
            timeout_s: by default ``leader_timeout_s + network_timeout_s``.
            forwarded_by: the peer that forwarded this call. It is not forwarded back to that peer.

        Raises:
            NoLeader: there is no leader, or it does not answer; the pin was not applied.
            ProposalRefused: the pin was not applied.
            ValueError: the pin is malformed, or its expiry is plainly in seconds; it was not applied.
            OutcomeUnknown: the pin may be applied, now or later. It is safe to repeat the call.

        """
        oplog, sender, pin = self._running_oplog(), self._running_sender(), checked_pin(pin)
        if forwarded_by is None and pin.expire_at is not None:
            try:
                refuse_mistake(pin)
            except ValueError:  # Only this rare case needs the stored pin, which may be on disk.
                refuse_mistake(pin, oplog.local_state.get(pin.cid))
        await sender.send(LogOp.pin(pin), timeout_s, forwarded_by)
        if forwarded_by is None:
            self._unstored_pins.check(pin, oplog.raft.configuration().ids)

    @raises_node_errors
    async def log_unpin(
        self, pin: Pin, *, timeout_s: float | None = None, forwarded_by: PeerID | None = None
    ) -> None:
        """Remove the pin with the CID of ``pin`` from the pinset, if there is one.

        Arguments and errors are those of :meth:`log_pin`.
        """
        await self._running_sender().send(LogOp.unpin(checked_pin(pin)), timeout_s, forwarded_by)

    @raises_node_errors
    async def log_if_unchanged(
        self, changes: Sequence[tuple[Pin | None, Pin | None]], *, timeout_s: float | None = None
    ) -> list[bool]:
        """Commit each change whose pin is still the expected one, and return which were committed.

        The leader decides, so this peer need not be in sync. Under a Go leader, or one of an earlier
        release, this peer gets in sync and compares by itself; a concurrent write may be overwritten
        then. On return :meth:`state` shows the changes, unless this peer lags or its disk is full.

        Args:
            changes: pairs of the expected pin (None: absent) and the new pin (None: remove it). Pins are
                compared as they are stored: with whole seconds, and without user allocations.
            timeout_s: for all changes together; the default is that of :meth:`log_pin`.

        Raises:
            NoLeader, ProposalRefused, ValueError: no change was applied.
            OutcomeUnknown: some or all changes may be applied.

        """
        writes = [conditional.write_of(*change) for change in changes]
        for old, new in changes:
            if new is not None:
                refuse_mistake(new, old)
        committed = await self._running_sender().send_if_unchanged(writes, timeout_s)
        for old, new in compress(changes, committed):
            if new and (old is None or old.expire_at != new.expire_at):
                self._unstored_pins.check_expiry(new)
        return committed

    async def until_applied(self, op: LogOp, deadline: float) -> None:
        """Wait until this peer has applied the committed ``op``; see ``node.consensus.own_writes``.

        :meta private:
        """
        if self._oplog is not None:
            await until_applied(self._oplog, op, deadline)

    async def serve_log_if_unchanged(self, argument: bytes, *, timeout_s: float) -> bytes:
        """Serve the RPC with which a follower forwards :meth:`log_if_unchanged`.

        :meta private:
        """
        return await conditional.serve_request(self._running_oplog(), argument, timeout_s)

    def history(self) -> History:
        """Return the history that this peer's pinset belongs to.

        :meta private:
        """
        return history_of(self._cluster_store, self._opened_index)

    def state(self) -> PinState:
        """Return the latest committed pinset on this peer. It may be older than the leader's.

        While this peer loads a snapshot, that is its earlier pinset. :meth:`ready` waits for the new one.

        Raises:
            NoState: nothing was committed yet.
            NotReady: a kind of ``NoState``. This peer still loads its first pinset.
            InconsistentState: a committed entry could not be applied.

        """
        oplog = self._running_oplog()
        try:
            return oplog.log_head()
        except NoState:
            if oplog.raft.is_loading:
                raise NotReady(NOT_LOADED) from None
            raise

    @property
    def database(self) -> DatabaseFSM | None:
        """What keeps the pinset on disk; None if the pinset is in memory.

        :meta private:
        """
        return self._database

    @property
    def index(self) -> PinIndex:
        """Searches in this peer's pinset.

        :meta private:
        """
        return self._database.index if self._database else ScanningIndex(partial(pinset_of, self))

    def changes(self) -> Changes[PinState, LogOp]:
        """Subscribe to the operations that this peer applies.

        The iterator yields the current pinset first, and then each change until this peer shuts down.
        Operations on members are among them. The first item waits until this peer has its cluster's
        pinset, which may need a leader. See :class:`~raft_over_libp2p.Changes`.
        """
        return self._running_oplog().changes()

    async def linearizable_state(self, *, timeout_s: float | None = None) -> PinState:
        """Return a pinset with all operations that were acknowledged before this call.

        Raises:
            NoLeader: there was no leader within ``timeout_s``.
            ReadIndexUnsupported: the leader is a Go peer; ask the leader, or use :meth:`state`.
            NotLeader, ProposalRefused: no majority confirmed a leader, as in an election. Try again.
            NoState, InconsistentState: as in :meth:`state`.

        """
        oplog = self._running_oplog()
        oplog.raft.check_caller()
        timeout_s = self._config.network_timeout_s if timeout_s is None else timeout_s
        deadline = trio.current_time() + timeout_s
        if oplog.raft.leader() is None:
            await oplog.raft.wait_for_leader(timeout_s=timeout_s)
        await oplog.raft.read_index(timeout_s=time_left_s(deadline))
        return oplog.log_head()

    @raises_node_errors
    async def open_snapshot(self, *, timeout_s: float) -> SnapshotReader:
        """Open a verified snapshot of this peer's pinset (``Raft.open_snapshot``)."""
        return await self._running_oplog().raft.open_snapshot(timeout_s=timeout_s)

    @raises_node_errors
    async def rollback(self, state: PinState, *, timeout_s: float | None = None) -> None:
        """Change the pinset to ``state``. Only the leader can do this.

        The difference is proposed as ordinary unpins and pins, followed by one empty rollback
        entry, which ends an inconsistency. A Go peer only adds the pins in a rollback entry, so
        this way Go and Python peers get the same pinset. Concurrent operations are kept.

        Raises:
            NotLeader, ProposalRefused, UnstorablePin: the rollback failed, but may have changed some pins.
            OutcomeUnknown: a part may be applied. It is safe to repeat the call.

        """
        oplog = self._running_oplog()
        oplog.raft.check_caller()
        deadline = self._forwarder.deadline_after(timeout_s)
        await roll_back(oplog, checked("state", state, PinState), deadline)

    # -- members

    @raises_node_errors
    async def log_add_peer(
        self,
        multiaddr: PeerLike,
        *,
        timeout_s: float | None = None,
        forwarded_by: PeerID | None = None,
    ) -> None:
        """Add the peer at ``multiaddr``, which ends in ``/p2p/<ID>``, as a voter.

        The leader first connects to the peer, so an unreachable peer changes nothing. Then it logs
        the address, and sends the log to the peer, which becomes a voter when it has caught up. If
        the peer is a member, only its new address is logged. If a Go peer leads, the new peer
        becomes a voter at once (``node.consensus.membership``).

        Raises:
            ValueError: ``multiaddr`` is malformed.
            NoLeader, ProposalRefused: the peer was not added.
            OutcomeUnknown: the peer may be a member; check :meth:`peers`.

        """
        await self._membership.add(
            peer_multiaddr(multiaddr), is_voter=True, timeout_s=timeout_s, forwarded_by=forwarded_by
        )

    @raises_node_errors
    async def add_non_voter(
        self,
        multiaddr: PeerLike,
        *,
        timeout_s: float | None = None,
        forwarded_by: PeerID | None = None,
    ) -> None:
        """As :meth:`log_add_peer`, but a new member gets no vote. A Go leader cannot do this."""
        await self._membership.add(
            peer_multiaddr(multiaddr),
            is_voter=False,
            timeout_s=timeout_s,
            forwarded_by=forwarded_by,
        )

    @raises_node_errors
    async def promote_peer(
        self, peer: PeerLike, *, timeout_s: float | None = None, forwarded_by: PeerID | None = None
    ) -> None:
        """Make a member a voter once it has caught up. Errors are those of :meth:`log_add_peer`."""
        await self._voters.promote(PeerID.of(peer), timeout_s=timeout_s, forwarded_by=forwarded_by)

    @raises_node_errors
    async def demote_peer(
        self, peer: PeerLike, *, timeout_s: float | None = None, forwarded_by: PeerID | None = None
    ) -> None:
        """Make a running Python member a non-voter. Errors are those of :meth:`log_add_peer`."""
        await self._voters.demote(PeerID.of(peer), timeout_s=timeout_s, forwarded_by=forwarded_by)

    @raises_node_errors
    async def log_rm_peer(
        self,
        peer: PeerLike,
        *,
        timeout_s: float | None = None,
        forwarded_by: PeerID | None = None,
    ) -> None:
        """Remove ``peer`` from the cluster, and its address from the log.

        A leader may remove itself, and steps down when this is committed. Errors are those of
        :meth:`log_add_peer`. ``ChangeConflict`` means that the other voters could not go on without it.
        """
        await self._membership.remove(
            PeerID.of(peer), deletes_address=True, timeout_s=timeout_s, forwarded_by=forwarded_by
        )

    async def check_removal(
        self, peer: PeerID, *, timeout_s: float | None = None, forwarded_by: PeerID | None = None
    ) -> None:
        """Raise the error with which :meth:`log_rm_peer` would be refused now.

        :meta private:
        """
        await self._membership.check_removal(peer, timeout_s=timeout_s, forwarded_by=forwarded_by)

    async def add_peer(
        self,
        peer: PeerLike,
        *,
        timeout_s: float | None = None,
        forwarded_by: PeerID | None = None,
    ) -> None:
        """Add ``peer``, whose address the leader knows (IPFS Cluster's ``AddPeer``)."""
        await self.log_add_peer(peer, timeout_s=timeout_s, forwarded_by=forwarded_by)

    @raises_node_errors
    async def rm_peer(
        self,
        peer: PeerLike,
        *,
        timeout_s: float | None = None,
        forwarded_by: PeerID | None = None,
    ) -> None:
        """Remove ``peer`` from the configuration (IPFS Cluster's ``RmPeer``)."""
        await self._membership.remove(
            PeerID.of(peer), deletes_address=False, timeout_s=timeout_s, forwarded_by=forwarded_by
        )

    @raises_node_errors
    async def transfer_leadership(
        self, target: PeerLike | None = None, *, timeout_s: float | None = None
    ) -> PeerID:
        """Transfer leadership from this peer to ``target``, or to the voter with the longest log.

        Returns the new leader. A voter that still loads a snapshot is not chosen.

        Raises:
            NotLeader, ProposalRefused: ``target`` is definitely not the leader.
            OutcomeUnknown: the transfer did not end within ``timeout_s``.

        """
        timeout_s = self._config.network_timeout_s if timeout_s is None else timeout_s
        server_id = None if target is None else ServerID(str(PeerID.of(target)))
        raft = self._running_oplog().raft
        return PeerID.parse(await raft.leadership_transfer(server_id, timeout_s=timeout_s))

    # -- starting and stopping

    async def ready(self, *, timeout_s: float | None = None) -> None:
        """Return when this peer is in sync (:meth:`wait_for_sync`).

        Later calls return at once, unless the peer loads a snapshot, or has a leader and is not in sync
        with it (``Raft.is_in_sync``).

        Raises:
            NoLeader, ProposalRefused: it was not in sync within ``timeout_s`` (None: no limit), or it is
                shut down.
            NotAMember: it was ready, and has since learnt of its removal. A peer that was opened after
                its removal waits until it is added again.

        """
        raft = self._running_oplog().raft
        raft._driver.check_running()  # noqa: SLF001 - Raft can stop by itself, as with shutdown_on_remove
        if self._is_ready and not raft.configuration().has(raft.server_id):
            raise NotAMember("this peer was removed from its cluster, so its pinset is outdated")
        await self._get_in_sync(math.inf if timeout_s is None else timeout_s)

    async def _get_in_sync(self, timeout_s: float) -> None:
        raft = self.raft
        if not self._is_ready or raft.is_loading or (raft.leader() and not raft.is_in_sync):
            await self.wait_for_sync(timeout_s=timeout_s)
            self._is_ready = True

    async def _keep_ready(self) -> None:
        """Get in sync with each leader, which may take longer than a probe of :meth:`ready` waits."""
        with suppress(ProposalRefused):  # This peer is shut down.
            async with aclosing(self.raft.leader_changes()) as leaders:
                async for _ in leaders:
                    await self._get_in_sync(math.inf)

    async def wait_for_sync(self, *, timeout_s: float | None = None) -> None:
        """Return when this peer has a leader, is no learner, and has applied the committed entries.

        These include all that the leader had acknowledged before this call
        (``Raft.wait_for_sync``). Without ``timeout_s`` only the wait for a leader is limited, to
        ``leader_timeout_s``.

        Raises:
            NoLeader: there was no leader in time.
            ProposalRefused: there is a leader, but this peer was not in sync within ``timeout_s``.

        """
        raft = self._running_oplog().raft
        raft.check_caller()
        leader_timeout_s = self._config.leader_timeout_s if timeout_s is None else timeout_s
        deadline = math.inf if timeout_s is None else trio.current_time() + timeout_s
        await raft.wait_for_leader(timeout_s=leader_timeout_s)
        last_index = raft.last_index
        await raft.wait_for_sync(timeout_s=time_left_s(deadline))
        with trio.move_on_at(deadline):
            while not is_in_sync(raft.status().core, last_index):
                await raft.changed()
            return
        core = raft.status().core
        role = "a voter" if core.configuration.is_voter(raft.server_id) else "not a voter"
        raise ProposalRefused(
            f"this peer was not in sync within {timeout_s} s: it is {role}, and applied "
            f"{core.applied_index} of {core.last_index} entries"
        )

    def take_folder_lock(self) -> ExitStack:
        """Keep the data folder locked after a shutdown, until the caller closes the result.

        :meta private:
        """
        return self._open_folder.pop_all()

    async def shutdown(self) -> None:
        """Stop this peer: close the transport and fail all waiting calls. It may be called again.

        Before that, a leader transfers its leadership, and a snapshot is taken. Each may take
        ``SHUTDOWN_STEP_S``; if one fails, nothing is lost.
        """
        if self._oplog is not None:
            self._oplog.raft.check_caller()
            if not self._stop.is_set() and not self._is_stopping:
                self._is_stopping = True
                await self._prepare_shutdown(self._oplog.raft)
        self._stop.set()
        await self._stopped.wait()

    async def _prepare_shutdown(self, raft: Raft[bytes, PinState]) -> None:
        try:
            if raft.is_leader and len(raft.configuration().voters) > 1:
                await raft.leadership_transfer(timeout_s=SHUTDOWN_STEP_S)
        except RaftError as error:
            logger.debug("leadership was not transferred before shutdown: %s", error)
        if self._database and len(self._database.state) > MAX_SHUTDOWN_SNAPSHOT_PINS:
            return
        try:
            await raft.snapshot(timeout_s=SHUTDOWN_STEP_S)
        except RaftError as error:
            logger.debug("no snapshot was taken before shutdown: %s", error)

    def _running_oplog(self) -> OpLog[PinState, LogOp]:
        if self._oplog is None or self._stop.is_set():
            raise ProposalRefused("consensus is shut down")
        return self._oplog

    def _running_sender(self) -> PinSender:
        self._running_oplog().raft.check_caller()
        return self._sender


def is_in_sync(core: CoreStatus, last_index: Index) -> bool:
    """Tell whether a server has a leader, is no learner, and has applied its log up to ``last_index``.

    This is what the server can tell by itself. Only ``Raft.wait_for_sync`` shows that the leader has no
    further commits.
    """
    return (
        core.leader is not None
        and core.configuration.suffrage(core.server_id) in {Suffrage.VOTER, Suffrage.NONVOTER}
        and core.last_log_term == core.term
        and core.applied_index >= core.commit_index > 0
        and core.applied_index >= min(last_index, core.last_index)
    )


def first_configuration(cluster_peers: Sequence[PeerID], own: PeerID) -> Configuration:
    """Return the first configuration: ``cluster_peers`` in their order, then ``own``, each once.

    All first voters must create the same log entry. Like Go, this adds the own peer at the end, so
    give every peer the same list, itself included.
    """
    return Configuration.of_voters(
        *dict.fromkeys(ServerID(str(peer)) for peer in (*cluster_peers, own))
    )
