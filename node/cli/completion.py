"""``raft-node completion``: complete commands and options with the Tab key."""

from collections.abc import Mapping
from typing import Final

import click
from click.shell_completion import BashComplete, FishComplete, ShellComplete, ZshComplete

_SHELLS: Final[Mapping[str, type[ShellComplete]]] = {
    "bash": BashComplete,
    "zsh": ZshComplete,
    "fish": FishComplete,
}


@click.command("completion")
@click.argument("shell", type=click.Choice(list(_SHELLS)))
@click.pass_context
def completion_command(context: click.Context, *, shell: str) -> None:
    """Print a script that completes commands and options with the Tab key.

    Save it where the shell looks for such scripts, and start a new shell.

    bash: ~/.local/share/bash-completion/completions/raft-node (needs the package bash-completion)

    zsh: a file _raft-node in a folder of $fpath

    fish: ~/.config/fish/completions/raft-node.fish
    """
    program = context.find_root().command
    script = _SHELLS[shell](program, {}, "raft-node", "_RAFT_NODE_COMPLETE")
    click.echo(script.source())
