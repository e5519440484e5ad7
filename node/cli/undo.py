"""Tells a user in a terminal how to undo ``pin rm``.

Only a list restores a pin's date. A few pins get one command each, with the pin in it. Other pins are saved
in a file, because the user may have piped them in.
"""

from __future__ import annotations

import json
import shlex
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import chain, islice
from typing import TYPE_CHECKING, Final

import click

from node.api.pin_lists import line_of
from node.api.pin_query import PinFields
from node.cli.console import warn
from node.cli.options import Options
from node.errors import NodeError
from node.escaping import escape_controls
from pinstate.pin_json import pin_from_json, pin_to_json, time_text

if TYPE_CHECKING:
    from node.client.json_client import JSONClient

MAX_COMMANDS: Final = 3
_MAX_COMMAND_CHARS: Final = 1000
_WAIT: Final = ("--wait", "--wait-limit=1", "--wait-timeout=1m")
_UNSHARDED: Final = {"type": "pin", "mode": "recursive", "max_depth": -1, "reference": None}


@contextmanager
def undo_shown(client: JSONClient, removed: list[PinFields], options: Options) -> Iterator[None]:
    """Print the undo of the pins that the block puts into ``removed``, even if a later removal fails."""
    try:
        yield
    finally:
        print_undo(undo_commands(client, removed, options))


def undo_commands(client: JSONClient, removed: Iterable[PinFields], options: Options) -> list[str]:
    """Return the commands that add the ``removed`` pins again. Without a terminal, no pin is read."""
    if not options.is_for_terminal:
        return []
    given = {"--config": options.config, "--host": options.host}
    given["--basic-auth"] = options.basic_auth and "USER:PASS"
    flags = [*_WAIT, *(f"{flag}={value}" for flag, value in given.items() if value)]
    pins, pin_add = _addable(removed), shlex.join(["raft-node", "pin", "add", "-", *flags])
    try:
        first = list(islice(pins, MAX_COMMANDS + 1))
        if any(pin.get("allocations") for pin in first) and _is_go(client):
            # A Go daemon prefers the members that have the blocks only if they are named.
            first = [pin | {"user_allocations": pin.get("allocations")} for pin in first]
        commands = [_command(pin, pin_add) for pin in first]
        if len(first) <= MAX_COMMANDS and all(map(_can_be_copied, commands)):
            return commands
        with tempfile.NamedTemporaryFile(
            prefix="removed-pins-", suffix=".json", delete=False
        ) as file:
            file.writelines(map(line_of, chain(first, pins)))
    except (NodeError, OSError, ValueError) as error:  # A full disk must not prevent a removal.
        warn(f"cannot prepare the undo of this removal: {error}")
        return []
    return [f"{pin_add} < {shlex.quote(file.name)}"]


def print_undo(commands: list[str]) -> None:
    """Print the result of :func:`undo_commands`."""
    if commands:
        click.echo("You can undo this until the next garbage collection:")
    for command in commands:
        click.echo(f"  {escape_controls(command)}")


def _addable(pins: Iterable[PinFields]) -> Iterator[PinFields]:
    """Yield the pins as a user can add them. A sharded file returns as one ordinary pin."""
    for pin in pins:
        if pin.get("type") == "meta-pin":
            yield pin | _UNSHARDED
        elif pin.get("type") == "pin":
            yield {key: pin[key] for key in pin if key != "other_names"} | {"pin_update": None}


def _is_go(client: JSONClient) -> bool:
    from node.cli.status import get_status

    with suppress(NodeError):
        return not get_status(client)
    return False


def _command(pin: PinFields, pin_add: str) -> str:
    """Return the command that undoes the removal of one pin.

    A single name is given without its record, whose JSON would need backslashes.
    """
    from node.api.pin_names import has_record, views, without_record

    if has_record(stored := pin_from_json(pin)) and len(seen := views(stored)) == 1:
        shown = pin_to_json(without_record(seen[0]))
        pin = pin | {key: shown[key] for key in ("metadata", "timestamp")}
    return f"echo {shlex.quote(_short_json(pin))} | {pin_add}"


def _short_json(pin: PinFields) -> str:
    given = {key: value for key, value in pin.items() if value and value != time_text(None)}
    return json.dumps(given, ensure_ascii=False, separators=(",", ":"))


def _can_be_copied(command: str) -> bool:
    # In fish, and for the ``echo`` of some shells, a backslash also escapes within single quotes.
    return command.isprintable() and "\\" not in command and len(command) <= _MAX_COMMAND_CHARS
