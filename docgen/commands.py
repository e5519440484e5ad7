"""The page about the commands, from their definitions in click."""

import inspect
import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import click

from docgen.markdown import link, one_line, page, table
from node.cli.main import cli

_SHARED: Final = """\
These flags may stand before or after the name of a command. Square brackets contain the default.
`-h` or `--help` shows the help of any command. [Errors](errors.md#exit-codes) lists the exit codes."""
_LITERAL: Final = re.compile(
    r"""
      `[^`]*`                                      # It is code already.
    | \[\{.*\]                                     # JSON
    | "[^" ]*"                                     # a quoted value
    | (?<![\w-]) --?[a-zA-Z][\w-]*                 # a flag
    | (?<![\w.]) [\w~]*[/$] [\w./~-]*[\w/]         # a path
    | (?<!\w) _[\w-]+                              # Markdown would take the underscore for emphasis.
    """,
    re.VERBOSE,
)


class Command(NamedTuple):
    """A command or a group of commands."""

    context: click.Context
    definition: click.Command

    @property
    def flags(self) -> list[click.Option]:
        return [p for p in self.definition.params if isinstance(p, click.Option) and not p.hidden]


def all_commands(parent: click.Context | None = None) -> Iterator[Command]:
    """Yield the commands that the help shows, in its order. The first is ``raft-node`` itself."""
    if parent is None:
        parent = click.Context(cli, info_name="raft-node")
    group = parent.command
    yield Command(parent, group)
    if isinstance(group, click.Group):
        for name in group.list_commands(parent):
            command = group.get_command(parent, name)
            if command is not None and not command.hidden:
                yield from all_commands(click.Context(command, parent, info_name=name))


def commands_page() -> str:
    """Return the page."""
    root, *others = all_commands()
    commands = [each for each in others if not isinstance(each.definition, click.Group)]
    shared = [_flag_row(root, flag) for flag in root.flags]
    index = [(link(f"`{_name(each)}`", _name(each)), _summary(each)) for each in commands]
    return page(
        "Commands",
        "node/cli",
        [
            *_paragraphs(root),
            table(["Command", "Purpose"], index),
            "## Shared flags",
            _SHARED,
            table(["Flag", "Meaning"], shared),
            *(block for command in commands for block in _section(command, shared)),
        ],
    )


def _name(command: Command) -> str:
    return command.context.command_path


def _summary(command: Command) -> str:
    return re.split(r"(?<=\.) (?=[A-Z`])", _paragraphs(command)[0])[0]


def _section(command: Command, shared: Sequence[tuple[str, str]]) -> Iterator[str]:
    usage = command.definition.collect_usage_pieces(command.context)
    rows = {flag: _flag_row(command, flag) for flag in command.flags}
    yield f"## {_name(command)}"
    yield f"```text\n{' '.join([_name(command), *usage])}\n```"
    yield from _paragraphs(command)
    yield table(["Flag", "Meaning"], [row for row in rows.values() if row not in shared])
    if names := [f"`{max(flag.opts, key=len)}`" for flag in rows if rows[flag] in shared]:
        yield f"{link('Shared flags', 'Shared flags')}: {', '.join(names)}."


def _paragraphs(command: Command) -> list[str]:
    text = inspect.cleandoc(command.definition.help or "").replace("\b", "")
    return [_markdown(paragraph) for paragraph in text.split("\n\n")]


def _flag_row(command: Command, flag: click.Option) -> tuple[str, str]:
    names = ", ".join(sorted([*flag.opts, *flag.secondary_opts], key=len))
    value = "" if flag.is_flag else f" {flag.make_metavar(command.context)}"
    meaning = _markdown(flag.help or "")
    if flag.multiple and "repeated" not in meaning:
        meaning += " May be repeated."
    return f"`{names}{value}`", meaning


def _markdown(text: str) -> str:
    """Return a help text in which flags, paths and values are marked as code."""
    return _LITERAL.sub(lambda found: f"`{found[0].strip('`')}`", one_line(text))
