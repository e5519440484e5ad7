"""``raft-node version``: the version of a running peer, or of this program."""

from __future__ import annotations

import click

from node.cli.console import print_answer, warn
from node.cli.options import Options, api_options


@click.command("version")
@api_options
def version_command(options: Options) -> None:
    """Show a running peer's version.

    Without --host, show the version of this program if the folder's daemon cannot be asked.
    """
    from importlib.metadata import version

    from node.client.answers import Unreachable
    from node.errors import ConfigError

    try:
        with options.client() as client:
            answer = client.get("/version")
    except (Unreachable, ConfigError):
        if options.host is not None:
            raise
        warn("no daemon was reached, so this is the version of the program")
        answer = {"version": version("raft-over-libp2p")}
    print_answer(answer, str(answer.get("version", "")), is_json=options.is_json)
