"""Runs a peer as a process of its own: with signals, a log, systemd and exit codes."""

import errno
import logging
import os
import signal
import threading
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Final

import trio

from node import limits
from node.config import Folder, NodeConfig, load_config
from node.daemon.bootstrap import bootstrap_variables, why_not_joined
from node.daemon.interpreter import sort_in, tune_interpreter
from node.daemon.late_addresses import (
    listen_when_present,
    wait_for_addresses,
    without_missing_addresses,
)
from node.daemon.open_files import ConnectionLimits, allow_connections
from node.daemon.preflight import check_files
from node.daemon.reload import Reloader
from node.daemon.reload_socket import serve_reloads
from node.daemon.systemd import ask_systemd_for_time, is_under_systemd, notifying_systemd
from node.embedding.running_peer import RunningPeer, run_peer
from node.embedding.stored_peer import StoredPeer
from node.errors import ConfigError, ExitCode, FolderError, NodeError
from node.http.services import bind_servers, hosts_of_servers
from node.maintenance.folder_setup import extract_old_identity
from node.monitoring.log_levels import LogLevels
from node.monitoring.log_output import LogOutput
from node.monitoring.start_report import report_start
from node.peers.returning import HistoryUnproven
from node.pinset.database import DatabaseDamaged
from node.work.task import first_error
from raft_over_libp2p.errors import (
    CorruptLog,
    CorruptSnapshot,
    DiskFull,
    DurabilityLost,
    FilesLost,
    StorageError,
    TooManyOpenFiles,
)
from raft_over_libp2p.host.errors import ListenFailed
from raft_over_libp2p.raft.single_error import single_error

logger = logging.getLogger(__name__)

_USUAL_START_S: Final = 1.0
"""After a signal, a start gets this long to end, so that the peer then stops in the usual order."""
_TERMINAL_CHECK_S: Final = 10.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Daemon:
    """What a daemon is started with."""

    folder: Folder
    log: LogOutput
    environ: Mapping[str, str]
    """The process's environment. A flag such as ``--stats`` is added as its ``CLUSTER_...`` variable."""
    listen_multiaddrs: tuple[str, ...] = ()
    api_listen_multiaddrs: tuple[str, ...] = ()
    bootstrap_multiaddrs: tuple[str, ...] = ()
    log_levels: LogLevels = field(default_factory=LogLevels)
    """The levels from the command line.

    The overall level overrides service.json until the log level in that file is changed.
    """

    def read_config(self, *, refusals: list[ConfigError] | None = None) -> NodeConfig:
        """Read service.json, and apply the environment and the flags."""
        environ = dict(self.environ)
        if self.bootstrap_multiaddrs:
            own = self.folder.load_identity(environ).peer_id
            environ |= bootstrap_variables(self.bootstrap_multiaddrs, own)
        return load_config(
            self.folder,
            environ,
            listen_multiaddrs=self.listen_multiaddrs,
            api_listen_multiaddrs=self.api_listen_multiaddrs,
            refusals=refusals,
        )


def run_daemon(daemon: Daemon) -> None:
    """Run the peer until SIGTERM or SIGINT, and return when it has stopped.

    Call it from the main thread. A second signal ends the process at once. Otherwise the process ends
    at most ``SHUTDOWN_S`` after the first signal. SIGHUP reloads the configuration.

    Raises:
        NodeError: the daemon cannot start, or the disk failed (exit code 74). On a full disk the
            exit code is 1 at the start; a running daemon waits for free space.

    """
    extract_old_identity(daemon.folder)
    daemon.folder.check_initialised()
    peer = _read_peer(daemon)
    connections = allow_connections(has_proxy=peer.config.proxy.is_enabled)
    sort_in(daemon.folder.path, daemon.environ)
    has_started = trio.Event()
    try:
        with single_error():
            trio.run(_run, daemon, peer, connections, has_started, strict_exception_groups=True)
    except ListenFailed as error:
        raise _listen_error(error, peer.config) from error
    except DurabilityLost as error:
        raise NodeError(f"the disk failed: {error}", ExitCode.DURABILITY_LOST) from error
    except (CorruptLog, CorruptSnapshot) as error:
        # After exit code 1, systemd would restart the daemon for ever, and never show it as failed.
        is_final = is_under_systemd(os.environ) and not has_started.is_set()
        raise NodeError(str(error), ExitCode.USAGE if is_final else ExitCode.NOT_DONE) from error
    except (DiskFull, TooManyOpenFiles, DatabaseDamaged, FilesLost) as error:
        raise NodeError(str(error)) from error
    except StorageError as error:
        raise FolderError(str(error)) from error


def _listen_error(error: ListenFailed, config: NodeConfig) -> NodeError:
    """Return the error with its remedy. An address may have gone again while the peer opened its log."""
    _, missing = trio.run(without_missing_addresses, config)
    if any(each.multiaddr == error.address for each in missing):
        return NodeError(f"{error}. Bring up the network interface, or choose another address.")
    is_taken = error.errno == errno.EADDRINUSE
    remedy = "Stop the program that uses the port, or choose" if is_taken else "Choose"
    return NodeError(
        f"{error}. {remedy} another address with --listen or cluster.listen_multiaddress in service.json.",
        ExitCode.USAGE,
    )


async def _run(
    daemon: Daemon, peer: StoredPeer, connections: ConnectionLimits, has_started: trio.Event
) -> None:
    """Run the peer until a signal stops it.

    Three errors restart the peer in this process, each at most once: one of its databases is damaged, its
    Raft files were deleted, or it has replaced its Raft log with an empty one to rejoin its cluster.
    """
    next_steps: dict[type[Exception], str] = {
        DatabaseDamaged: "The peer starts again, and rebuilds it",
        FilesLost: "The peer starts again",
        HistoryUnproven: "It starts again now",
    }
    async with receive_signals() as signals:
        while True:
            try:
                await _run_once(daemon, peer, connections, signals, has_started)
            except* tuple(next_steps) as errors:
                error = first_error(errors)
                logger.warning("%s. %s", error, next_steps.pop(type(error)))
            if signals.stop.is_set():
                return
            peer = _read_peer(daemon)


def _read_peer(daemon: Daemon) -> StoredPeer:
    config, _ = check_files(daemon.folder, daemon.environ, daemon.read_config)
    daemon.log.set_levels(daemon.log_levels, config.log_level)
    return StoredPeer.read(config, daemon.environ)


async def _run_once(
    daemon: Daemon,
    peer: StoredPeer,
    connections: ConnectionLimits,
    signals: Signals,
    has_started: trio.Event,
) -> None:
    async with trio.open_nursery() as outer:
        waiting = await outer.start(_watch_start, signals, outer.cancel_scope)
        while await wait_for_addresses(peer.config, os.environ):
            peer = _read_peer(daemon)  # The folder was not locked during the wait.
        config, missing = await without_missing_addresses(peer.config)
        hosts = await hosts_of_servers(config)
        own = str(peer.identity.peer_id)
        with bind_servers(config, hosts, max_connections=connections.api, peer_id=own) as servers:
            async with (
                run_peer(
                    replace(peer, config=config), servers, max_connections=connections.swarm
                ) as running,
                trio.open_nursery() as nursery,
            ):
                waiting.cancel()
                has_started.set()
                tune_interpreter()
                report_start(
                    running.backend.consensus,
                    running.addresses,
                    config,
                    daemon.log.report,
                    running.events,
                    urls={service.label: server.urls for service, server in servers.items()},
                    secret_location=_secret_location(config, daemon.environ),
                )
                _warn_of_bootstrap(daemon, running)
                nursery.start_soon(listen_when_present, missing, running.listen)
                reloader = Reloader(
                    running.stored.config,
                    daemon.read_config,
                    running.events,
                    servers=running.servers,
                    backend=running.backend,
                    set_log_level=daemon.log.set_level,
                )
                nursery.start_soon(reloader.run, signals.reload)
                await nursery.start(serve_reloads, daemon.folder.path, reloader.reload)
                async with notifying_systemd(os.environ):
                    await signals.stop.wait()
                running.events.add("info", "daemon", "stopping: waiting for running requests")
                nursery.cancel_scope.cancel()


async def _watch_start(
    signals: Signals, start: trio.CancelScope, *, task_status: trio.TaskStatus[trio.CancelScope]
) -> None:
    """Until the returned scope is cancelled, let a signal cancel ``start``, and systemd wait.

    A start that builds the database of the pinset may take minutes.
    """
    async with trio.open_nursery() as nursery:
        task_status.started(nursery.cancel_scope)
        nursery.start_soon(ask_systemd_for_time, os.environ)
        await signals.stop.wait()
        await trio.sleep(_USUAL_START_S)
        start.cancel()


def _warn_of_bootstrap(daemon: Daemon, running: RunningPeer) -> None:
    consensus = running.backend.consensus
    warning = why_not_joined(daemon.bootstrap_multiaddrs, consensus.peer_id, consensus.peers())
    if warning and not running.membership.note.exists:
        running.events.add("warning", "member", warning)


def _secret_location(config: NodeConfig, environ: Mapping[str, str]) -> str | None:
    """Return where the operator finds the cluster secret, or None if there is none."""
    if not config.cluster.secret_hex:
        return None
    if "CLUSTER_SECRET" in environ:
        return "CLUSTER_SECRET in this daemon's environment"
    return f'"secret" in {config.folder.service_json}'


@dataclass(frozen=True, slots=True)
class Signals:
    """What the operator wants the daemon to do."""

    stop: trio.Event
    reload: trio.MemoryReceiveChannel[None]
    """Has an item after SIGHUP."""


@asynccontextmanager
async def receive_signals() -> AsyncIterator[Signals]:
    """Receive signals until the block ends.

    A second signal to stop ends the process at once. Otherwise the process ends at most ``SHUTDOWN_S``
    after the first one.
    """
    stop = trio.Event()
    wants_reload, reload = trio.open_memory_channel[None](1)
    # `nohup` lets a daemon outlive its terminal: it starts it with SIGHUP ignored.
    had_terminal = _has_terminal() and signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN

    async def notice_lost_terminal() -> None:
        """After a logout that did not stop the daemon, SIGHUP means a reload."""
        nonlocal had_terminal
        while had_terminal:
            await trio.sleep(_TERMINAL_CHECK_S)
            had_terminal = _has_terminal()

    async def receive(*, task_status: trio.TaskStatus[None]) -> None:
        with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT, signal.SIGHUP) as signals:
            task_status.started()
            async for number in signals:
                # A terminal that closes sends SIGHUP to its programs, too.
                if number == signal.SIGHUP and not (had_terminal and not _has_terminal()):
                    with suppress(trio.WouldBlock):  # A reload is due already.
                        wants_reload.send_nowait(None)
                    continue
                if stop.is_set() and number != signal.SIGHUP:
                    os._exit(ExitCode.NOT_DONE)
                _exit_after(limits.SHUTDOWN_S)
                stop.set()

    async with trio.open_nursery() as nursery:
        await nursery.start(receive)
        nursery.start_soon(notice_lost_terminal)
        yield Signals(stop, reload)
        nursery.cancel_scope.cancel()


def _has_terminal() -> bool:
    """Tell whether a terminal controls this process, also if its output goes to a file."""
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY))
    except OSError:
        return False
    return True


def _exit_after(seconds: float) -> None:
    """End the process after ``seconds``, even if it has not stopped. The log on disk stays intact."""
    timer = threading.Timer(seconds, os._exit, (int(ExitCode.NOT_DONE),))
    timer.daemon = True
    timer.start()
