"""``raft-node daemon``: run one peer."""

from __future__ import annotations

import sys

import click

from node.cli.options import Options, folder_option

_LEVELS = ("debug", "info", "warning", "error")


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
@click.option("--loglevel", type=click.Choice(_LEVELS), help="Log level [service.json, else info].")
@click.option(
    "--log-format", type=click.Choice(["text", "json"]), default="text", help="Log format [text]."
)
@folder_option
def daemon_command(
    options: Options,
    *,
    listen: tuple[str, ...],
    api_listen: tuple[str, ...],
    loglevel: str | None,
    log_format: str,
) -> None:
    """Run the peer of a folder until SIGTERM or Ctrl-C.

    Events and log messages go to standard error. SIGHUP reloads passwords, certificates, the log level
    and other settings of the HTTP APIs from service.json.

    Exit codes: 0 after an orderly stop; 1 if the disk is full at the start, data is damaged, or no
    member added this peer; 2 if the configuration or the folder cannot be used; 74 if a write to the
    disk failed.
    """
    from node.daemon.run import run_daemon
    from node.errors import NodeError
    from node.monitoring.log_output import LogOutput

    is_json = log_format == "json"
    log = LogOutput(open(2, "wb", buffering=0, closefd=False), is_json=is_json)  # noqa: SIM115 - stderr
    try:
        run_daemon(
            options.folder(),
            log,
            listen_multiaddrs=listen,
            api_listen_multiaddrs=api_listen,
            log_level=loglevel,
        )
    except NodeError as error:
        if not is_json:
            raise
        log.failed(str(error))
        sys.exit(error.exit_code)
    finally:
        log.close()
