"""``raft-node daemon``: run one peer."""

from __future__ import annotations

import logging
import os
import sys
from typing import TYPE_CHECKING

import click

from node.cli.folder_owner import owned
from node.cli.invocation import Effect
from node.cli.options import Options, daemon_options, split_commas

if TYPE_CHECKING:
    from node.errors import NodeError
    from node.monitoring.log_levels import LogLevels

logger = logging.getLogger("node.daemon")

_GO_ONLY = "No effect, as in ipfs-cluster-service under Raft."


@click.command("daemon")
@click.option(
    "--listen", multiple=True, metavar="MULTIADDR", help="Address for other peers [service.json]."
)
@click.option(
    "--api-listen",
    multiple=True,
    metavar="MULTIADDR",
    help="Address of the HTTP API [service.json].",
)
@click.option(
    "--log-format", type=click.Choice(["text", "json"]), default="text", help="Log format [text]."
)
@click.option(
    "--bootstrap",
    "-j",
    multiple=True,
    metavar="ADDR,ADDR",
    help="Multiaddrs of members. A new peer joins their cluster. A member keeps its log, and only "
    "connects to them. A founder that has always been alone refuses the flag.",
)
@click.option(
    "--leave", "-x", is_flag=True, help="Leave the cluster at the stop; the next start joins again."
)
@click.option("--stats", is_flag=True, help="Serve the metrics port, as with enable_stats.")
@click.option("--tracing", is_flag=True, help="No effect but a warning: this peer sends no traces.")
@click.option("--upgrade", "-u", is_flag=True, expose_value=False, help=_GO_ONLY)
@click.option("--no-trust", is_flag=True, expose_value=False, help=_GO_ONLY)
@daemon_options
def daemon_command(
    options: Options,
    *,
    listen: tuple[str, ...],
    api_listen: tuple[str, ...],
    log_format: str,
    bootstrap: tuple[str, ...],
    leave: bool,
    stats: bool,
    tracing: bool,
) -> None:
    """Run the peer of a folder until SIGTERM or Ctrl-C.

    Events and log messages go to standard error. SIGHUP reloads passwords, certificates, the log level
    and other settings of the HTTP APIs from service.json.

    Exit codes: 0 after an orderly stop; 1 if the disk is full at the start, data is damaged, an address
    is missing for a minute, or no member added this peer; 2 if the configuration or the folder cannot be
    used, and under systemd also if damaged data prevents the start; 74 if a write to the disk failed.
    """
    from node.daemon.run import Daemon, run_daemon
    from node.daemon.systemd import report_status
    from node.errors import ExitCode
    from node.monitoring.journal import is_journal
    from node.monitoring.log_output import LogOutput

    flags = {"CLUSTER_METRICS_ENABLESTATS": stats, "CLUSTER_LEAVEONSHUTDOWN": leave}
    is_json, is_in_unit = log_format == "json", is_journal(2, os.environ)
    stderr = open(2, "wb", buffering=0, closefd=False)  # noqa: SIM115 - it stays open
    log = LogOutput(stderr, is_json=is_json, is_journal=is_in_unit)
    try:
        if tracing:
            logger.warning("--tracing has no effect: this peer sends no traces")
        run_daemon(
            Daemon(
                folder=owned(options.folder(), only_warns=True, effect=Effect.DAEMON),
                log=log,
                environ={**os.environ, **{name: "true" for name in flags if flags[name]}},
                listen_multiaddrs=listen,
                api_listen_multiaddrs=api_listen,
                bootstrap_multiaddrs=split_commas(",".join(bootstrap)),
                log_levels=_log_levels(options),
            )
        )
    except Exception as error:
        if expected := _for_operator(error):
            report_status(os.environ, str(expected))
        if not (is_json or is_in_unit):
            raise
        if expected is None:
            logger.critical("the daemon ends because of an unexpected error", exc_info=True)
            sys.exit(ExitCode.NOT_DONE)
        log.failed(str(expected))
        sys.exit(expected.exit_code)
    finally:
        log.close()


def _for_operator(error: Exception) -> NodeError | None:
    """Return ``error`` with the message and the exit code that ``main`` gives it, or None for a bug."""
    from node.config.folder_access import explain
    from node.errors import ExitCode, NodeError
    from node.manual_pages import describe_missing_package

    if isinstance(error, click.ClickException):
        return NodeError(error.format_message(), ExitCode.USAGE)
    if isinstance(error, ModuleNotFoundError):
        return NodeError(describe_missing_package(error), ExitCode.USAGE)
    if isinstance(error, OSError):
        is_denied = isinstance(error, PermissionError)
        return NodeError(explain(error), ExitCode.USAGE if is_denied else ExitCode.NOT_DONE)
    return error if isinstance(error, NodeError) else None


def _log_levels(options: Options) -> LogLevels:
    """Return the levels of --debug, else --loglevel, else -l, else IPFS_CLUSTER_LOG_LEVEL."""
    from node.monitoring.log_levels import LogLevels

    for source, text in (
        ("--debug", "debug" if options.debug else None),
        ("--loglevel", options.loglevel),
        ("-l", options.host),
        ("IPFS_CLUSTER_LOG_LEVEL", os.environ.get("IPFS_CLUSTER_LOG_LEVEL")),
    ):
        if not text:
            continue
        try:
            levels = LogLevels.parse(text)
        except ValueError as error:
            if source == "--loglevel":
                raise click.BadParameter(str(error), param_hint=source) from error
            # Go starts even if the level is invalid. Also, a shell alias may pass -l with an API address to
            # every command.
            logger.warning(
                "%s has no effect: %s", source, "it is no log level" if "@" in text else error
            )
            continue
        if levels.unknown_components:
            logger.warning(
                "%s: this peer has no log of %s", source, ", ".join(levels.unknown_components)
            )
        return levels
    return LogLevels()
