"""``raft-node help``: another way to write ``--help``."""

import click


@click.command("help")
@click.argument("names", nargs=-1, metavar="[COMMAND]...")
def help_command(names: tuple[str, ...]) -> None:
    """Show the list of commands, or the help of one."""
    context = click.get_current_context().find_root()
    for name in names:
        group = context.command
        command = group.get_command(context, name) if isinstance(group, click.Group) else None
        if command is None:
            raise click.UsageError(f"No such command {name!r}.", context)
        context = click.Context(command, context, info_name=name)
    click.echo(context.get_help())
