"""Earlier names of commands. They work, but the help and the completion omit them."""

import click

from node.cli.console import warn
from node.cli.recovery import recover_cluster_command


@click.command("recover", hidden=True, params=list(recover_cluster_command.params))
@click.pass_context
def recover_command(ctx: click.Context, /, **_arguments: object) -> None:
    """Deprecated: use `raft-node recover-cluster`."""
    warn(
        "`raft-node recover` is deprecated; use `raft-node recover-cluster`. "
        "To retry failed pins, use `raft-node pin recover`."
    )
    recover_cluster_command.invoke(ctx)
