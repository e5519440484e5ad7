"""``raft-node reload``: make a running daemon read its settings again."""

import os
import sys

import click

from node.cli.invocation import Effect, current_invocation
from node.cli.options import Options, folder_option


@click.command("reload")
@folder_option
def reload_command(options: Options) -> None:
    """Make the running daemon of a folder reload service.json, and wait for the result.

    Run it on Linux, as the daemon's user or as root, and in the daemon's container if it has one. SIGHUP
    causes the same reload, but has no result.

    Exit codes: 0 if the settings are in effect, except those named as needing a restart; 1 if the daemon
    refused them and changed nothing; 3 if it did not answer; 5 if it does not run.
    """
    from node.daemon.reload_socket import request_reload
    from node.errors import NodeError
    from node.escaping import escape_controls
    from node.monitoring.journal import is_journal, with_priority

    current_invocation().effect = Effect.SENT
    try:
        report = request_reload(options.folder().path)
    except NodeError as error:
        if not is_journal(2, os.environ):
            raise
        lines = "\n".join(map(escape_controls, f"the reload failed: {error}".splitlines()))
        click.echo(with_priority("error", lines), err=True)
        sys.exit(error.exit_code)
    if not is_journal(1, os.environ):  # The daemon has written its report to the journal.
        for line in report:
            click.echo(escape_controls(line))
