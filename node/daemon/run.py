"""Runs one peer as a daemon: swarm, consensus, RPC and HTTP API.

Each part stops after the parts that use it, so a request never reaches a stopped part.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial

import trio
from multiaddr import Multiaddr

from keys.cluster_secret import ClusterSecret
from keys.identity import Identity
from keys.peer_id import PeerID
from node.config import Folder, NodeConfig, load_config
from node.config.peer_multiaddr import split_peer_address
from node.consensus import Consensus
from node.daemon.interpreter import tune_interpreter
from node.daemon.open_files import ConnectionLimits, allow_connections
from node.daemon.reload import ReloadableAPI, Reloader
from node.daemon.signals import receive_signals
from node.daemon.systemd import notifying_systemd
from node.errors import ConfigError, ExitCode, FolderError, NodeError
from node.http.backend import Backend
from node.http.pinning_service import build_pinning_service
from node.http.rest.app import build_app
from node.http.server.server import APIServer
from node.ipfs.daemon import IPFSDaemon
from node.maintenance.lost_state import check_for_loss, member_file_of
from node.member import Member
from node.monitoring.events import Events
from node.monitoring.log_output import LogOutput
from node.monitoring.start_report import report_start
from node.peers.join import Joiner
from node.rpc.client import RpcClient
from node.swarm.addresses import Peerstore, SwarmAddresses, own_addresses
from raft_over_libp2p.errors import (
    CorruptLog,
    CorruptSnapshot,
    DiskFull,
    DurabilityLost,
    StorageError,
    TooManyOpenFiles,
)
from raft_over_libp2p.host.errors import ListenFailed
from raft_over_libp2p.host.host import PeerSwarm, open_swarm
from raft_over_libp2p.raft.single_error import single_error
from raft_over_libp2p.storage.filesystem import RealFileSystem


@dataclass(frozen=True, slots=True)
class _Peer:
    """The identity and settings of the peer in a folder."""

    config: NodeConfig
    identity: Identity
    secret: ClusterSecret | None
    secret_location: str | None
    """Where the operator finds the secret."""
    peerstore: Peerstore
    first_voters: tuple[PeerID, ...]


def run_daemon(
    folder: Folder,
    log: LogOutput,
    *,
    environ: Mapping[str, str] = os.environ,
    listen_multiaddrs: tuple[str, ...] = (),
    api_listen_multiaddrs: tuple[str, ...] = (),
    log_level: str | None = None,
) -> None:
    """Run the peer in ``folder`` until SIGTERM or SIGINT, and return when it has stopped.

    Call it from the main thread. A second signal ends the process at once. Otherwise the process ends
    at most ``SHUTDOWN_S`` after the first signal. SIGHUP reloads the configuration. ``log_level``
    overrides service.json until its log level is changed there.

    Raises:
        NodeError: the daemon cannot start, or the disk failed (exit code 74). On a full disk the
            exit code is 1 at the start; a running daemon waits for free space.

    """
    folder.check_initialised()
    read_config = partial(
        load_config,
        folder,
        environ,
        listen_multiaddrs=listen_multiaddrs,
        api_listen_multiaddrs=api_listen_multiaddrs,
    )
    config = read_config()
    log.set_level(log_level or config.log_level)
    peer = _read_peer(config, environ)
    connections = allow_connections()
    try:
        with (
            closing(APIServer.bind(config.api, max_connections=connections.api)) as api,
            closing(
                APIServer.bind(config.pinning_service, max_connections=connections.api)
            ) as pinning,
            single_error(),
        ):
            trio.run(
                _run,
                peer,
                connections,
                api,
                pinning,
                log,
                read_config,
                strict_exception_groups=True,
            )
    except ListenFailed as error:
        raise NodeError(
            f"{error}. Stop the program that uses the port, or choose another address with --listen "
            "or cluster.listen_multiaddress in service.json.",
            ExitCode.USAGE,
        ) from error
    except DurabilityLost as error:
        raise NodeError(f"the disk failed: {error}", ExitCode.DURABILITY_LOST) from error
    except (DiskFull, TooManyOpenFiles, CorruptLog, CorruptSnapshot) as error:
        raise NodeError(str(error)) from error
    except StorageError as error:
        raise FolderError(str(error)) from error


def _read_peer(config: NodeConfig, environ: Mapping[str, str]) -> _Peer:
    folder = config.folder
    identity = folder.load_identity()
    folder.check_not_go(config.data_folder)
    _check_not_running(folder)
    own = str(identity.peer_id)
    configured = Peerstore.of(config.cluster.peer_addresses, source=folder.service_json)
    stored = Peerstore.read(config.cluster.peerstore)
    check_for_loss(config, own, stored)
    secret_hex = config.cluster.secret_hex
    location = f'"secret" in {folder.service_json}'
    if "CLUSTER_SECRET" in environ:
        location = "CLUSTER_SECRET in this daemon's environment"
    return _Peer(
        config=config,
        identity=identity,
        secret=_secret_of(secret_hex),
        secret_location=location if secret_hex else None,
        # Without a configured address of this peer: only the log may set that one.
        peerstore=configured.without(own).merged(stored),
        first_voters=tuple(PeerID.parse(text) for text in config.init_peerset),
    )


def _secret_of(secret_hex: str) -> ClusterSecret | None:
    return ClusterSecret.from_hex(secret_hex) if secret_hex else None


def _check_not_running(folder: Folder) -> None:
    """Report a running daemon before its ports are reported as taken.

    The data folder takes the same lock later and keeps it, so a race here does no harm.
    """
    try:
        RealFileSystem().lock(str(folder.path / "cluster.lock"), across_programs=True).close()
    except StorageError as error:
        raise FolderError(str(error)) from error


async def _run(
    peer: _Peer,
    connections: ConnectionLimits,
    api: APIServer,
    pinning: APIServer,
    log: LogOutput,
    read_config: Callable[[], NodeConfig],
) -> None:
    config, events = peer.config, Events()
    if config.cluster.previous_secret_hex:
        events.add(
            "warning",
            "daemon",
            "peers with the previous cluster secret can connect, too. Remove "
            "consensus.raft_node.previous_secret when all peers have the new one",
        )
    async with (
        receive_signals() as signals,
        open_swarm(
            peer.identity,
            peer.secret,
            previous_secret=_secret_of(config.cluster.previous_secret_hex),
            max_connections=connections.swarm,
        ) as swarm,
    ):
        addresses = SwarmAddresses(swarm, peer.peerstore, config.cluster.peerstore)
        async with (
            Consensus.open(
                peer.first_voters if config.is_bootstrapped else None,
                swarm.host,
                config.data_folder,
                config=config.consensus,
                dial=swarm.dial,
                addresses=addresses,
                member_file=member_file_of(config, str(peer.identity.peer_id)),
                serves_rpc=False,
            ) as consensus,
            IPFSDaemon.open(config.ipfs) as ipfs,
        ):
            member = Member(swarm, addresses, consensus, ipfs, config, peer.identity, events)
            if config.api.is_enabled:
                member.serve_http(api)
            # Listen only now that every protocol is served: Go peers ask for the protocols once.
            await swarm.listen([Multiaddr(address) for address in config.cluster.listen_multiaddrs])
            addresses.own = own_addresses(
                config.cluster.announce_multiaddrs, map(str, swarm.listen_addrs)
            )
            swarm.advertise(map(Multiaddr, addresses.own))
            tune_interpreter()
            async with trio.open_nursery() as background:
                async with trio.open_nursery() as serving:
                    api_stop = trio.Event()
                    await serving.start(api.run, build_app(member.backend), api_stop)
                    service = build_pinning_service(member.backend.pins, config.pinning_service)
                    await serving.start(pinning.run, service, api_stop)
                    report_start(
                        consensus,
                        addresses,
                        config,
                        log.report,
                        events,
                        urls=api.urls,
                        pinning_urls=pinning.urls,
                        secret_location=peer.secret_location,
                    )
                    background.start_soon(member.run)
                    if not consensus.peers():
                        background.start_soon(
                            _join, peer, swarm, addresses, consensus, member.client, events
                        )
                    reloader = _reloader(
                        config, read_config, events, log, member.backend, api, pinning
                    )
                    background.start_soon(reloader.run, signals.reload)
                    async with notifying_systemd(os.environ):
                        await signals.stop.wait()
                    events.add("info", "daemon", "stopping: waiting for running requests")
                    api_stop.set()
                background.cancel_scope.cancel()


async def _join(
    peer: _Peer,
    swarm: PeerSwarm,
    addresses: SwarmAddresses,
    consensus: Consensus,
    client: RpcClient,
    events: Events,
) -> None:
    own = {*addresses.own, *own_addresses((), map(str, swarm.listen_addrs))}
    for member in peer.config.join_multiaddrs:
        if split_peer_address(member)[1] in own:
            raise ConfigError(
                peer.config.folder.service_json,
                "consensus.raft_node.join_multiaddresses",
                f"{member} is this peer itself, not a member of the cluster. Use the address that "
                "a member's daemon prints: raft-node init --force --join ADDRESS",
            )
    members = list(peer.config.join_multiaddrs)
    if consensus.status().has_lost_state:  # The member that first added it may be gone.
        members += peer.peerstore.without(str(consensus.peer_id)).lines()
    joiner = Joiner(
        swarm,
        client,
        list(dict.fromkeys(members)),
        addresses.own,
        consensus.status,
        partial(events.add, "info", "member"),
        consensus.raft.confirm_removal,
    )
    await (joiner.join() if peer.config.join_multiaddrs else joiner.wait_for_removal())


def _reloader(
    config: NodeConfig,
    read_config: Callable[[], NodeConfig],
    events: Events,
    log: LogOutput,
    backend: Backend,
    api: APIServer,
    pinning: APIServer,
) -> Reloader:
    """Return what reloads the configuration of the running peer."""
    return Reloader(
        config,
        read_config,
        events,
        apis=(
            ReloadableAPI(
                api, lambda latest: latest.api, lambda own: build_app(replace(backend, config=own))
            ),
            ReloadableAPI(
                pinning,
                lambda latest: latest.pinning_service,
                partial(build_pinning_service, backend.pins),
            ),
        ),
        set_log_level=log.set_level,
    )
