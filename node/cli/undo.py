"""Tells a user in a terminal how to undo ``pin rm``.

A few pins get one command each. Other pins are saved as a list, because the user may have piped them in.
"""

from __future__ import annotations

import json
import shlex
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain, islice
from typing import TYPE_CHECKING, Final

import click

from node.api.pin_query import PinFields
from node.cli.cluster_clock import Clock, cluster_clock
from node.cli.console import warn
from node.cli.options import Options
from node.errors import NodeError
from node.escaping import escape_controls
from pinstate.pin import NANOSECONDS_PER_S
from pinstate.pin_json import pin_from_json

if TYPE_CHECKING:
    from node.client.json_client import JSONClient

MAX_COMMANDS: Final = 3
_MAX_COMMAND_CHARS: Final = 1000
_WAIT: Final = ("--wait", "--wait-limit=1", "--wait-timeout=1m")
_UNSHARDED: Final = {"type": "pin", "mode": "recursive", "max_depth": -1, "reference": None}


def undo_commands(client: JSONClient, removed: Iterable[PinFields], options: Options) -> list[str]:
    """Return the commands that add the ``removed`` pins again. Without a terminal, no pin is read."""
    if not options.is_for_terminal:
        return []
    given = {"--config": options.config, "--host": options.host}
    given["--basic-auth"] = options.basic_auth and "USER:PASS"
    flags = [*_WAIT, *(f"{flag}={value}" for flag, value in given.items() if value)]
    pins, clock = _addable(removed), cluster_clock(client)
    try:
        first = list(islice(pins, MAX_COMMANDS + 1))
        gone = _former_members(client, first)
        commands = [_pin_add(*_words_of(pin, clock, gone), *flags) for pin in first]
        if len(first) <= MAX_COMMANDS and all(map(_is_exact, first, commands)):
            return commands
        with tempfile.NamedTemporaryFile(
            "w", encoding="ascii", prefix="removed-pins-", suffix=".json", delete=False
        ) as file:
            file.writelines(f"{json.dumps(pin)}\n" for pin in chain(first, pins))
    except (NodeError, OSError, ValueError) as error:  # A full disk must not prevent a removal.
        warn(f"cannot prepare the undo of this removal: {error}")
        return []
    return [f"{_pin_add('-', *flags)} < {shlex.quote(file.name)}"]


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
            yield pin | {"pin_update": None}


def _former_members(client: JSONClient, pins: list[PinFields]) -> set[str]:
    """Return the holders of ``pins`` that have left. A Python daemon refuses them in ``--allocations``."""
    from node.cli.status import get_status

    holders = {peer for pin in pins for peer in pin.get("allocations") or ()}
    with suppress(NodeError):
        if holders and (status := get_status(client)):
            return holders - {member["id"] for member in status["members"]}
    return set()


def _pin_add(*words: str) -> str:
    return shlex.join(["raft-node", "pin", "add", *words])


def _words_of(pin: PinFields, clock: Clock, gone: set[str]) -> Iterator[str]:
    holders = (peer for peer in pin.get("allocations") or () if peer not in gone)
    expire_at = pin_from_json(pin).expire_at
    values = {
        "--name": pin.get("name"),
        "--rmin": pin.get("replication_factor_min"),
        "--rmax": pin.get("replication_factor_max"),
        "--mode": pin.get("mode") == "direct" and "direct",
        "--expire-in": expire_at and f"{max(1, (expire_at - clock()) // NANOSECONDS_PER_S)}s",
        "--allocations": ",".join(holders),  # These members have the blocks.
        "--origins": ",".join(pin.get("origins") or ()),
    }
    yield pin["cid"]
    for flag, value in values.items():
        yield from (flag, str(value)) if value else ()
    for key, value in (pin.get("metadata") or {}).items():
        yield from ("--metadata", f"{key}={value}")


def _is_exact(pin: PinFields, command: str) -> bool:
    """Tell whether ``command`` can be copied into a shell, and then restores ``pin``."""
    has_odd_key = any("=" in key or not key for key in pin.get("metadata") or ())
    # In fish, a backslash also escapes within single quotes.
    is_plain = command.isprintable() and "\\" not in command
    return is_plain and len(command) <= _MAX_COMMAND_CHARS and not has_odd_key
