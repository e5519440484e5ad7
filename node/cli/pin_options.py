"""The options of a pin, as flags and as fields in JSON."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import click

from node.api.pin_query import (
    EXPIRE_IN,
    KEEP_NAMES,
    KEEP_OPTIONS,
    PinFields,
    checked_metadata,
    checked_text,
    factors_in,
)
from node.api.without_loop import run_now
from node.cli.console import warn
from node.cli.options import combined, time_option
from node.client.pin_lists import with_factors_for_go
from node.escaping import escape_controls, json_text, quoted_names

if TYPE_CHECKING:
    from node.client.json_client import JSONClient

NAME = click.option("--name", "-n", metavar="NAME", help="Name of the pin.")
EXPIRY = time_option("--expire-in", text='Remove the pin after this time, such as "12h" or "30d".')
WAIT_TIMEOUT = time_option(
    "--wait-timeout", "--wt", text="With --wait: give up after this time [never]."
)
pin_options = combined(
    NAME,
    click.option(
        "--replication-min",
        "--rmin",
        type=int,
        metavar="N",
        help="Pin at no fewer peers than this; -1 for all. Also sets --rmax if its default does not fit.",
    ),
    click.option(
        "--replication-max",
        "--rmax",
        type=int,
        metavar="N",
        help="Pin at no more peers than this; -1 for all. Also sets --rmin if its default does not fit.",
    ),
    EXPIRY,
    click.option(
        "--metadata", multiple=True, metavar="KEY=VALUE", help="Kept with the pin. May be repeated."
    ),
    click.option(
        "--allocations",
        "--allocs",
        metavar="PEER,PEER",
        help="IDs or names of the members to pin at, if possible.",
    ),
    click.option(
        "--keep-options",
        is_flag=True,
        help="Edit the pin that the CID has: change only the options that you give, and add no empty name.",
    ),
    click.option(
        "--keep-names",
        is_flag=True,
        help="Refuse a daemon that cannot keep the pin's other names, such as a Go daemon.",
    ),
)
"""The options that ``add`` and ``pin add`` have in common."""


def fields_of(flags: Mapping[str, Any]) -> PinFields:
    """Return the fields of a pin that ``flags`` set.

    Raises:
        click.UsageError, InvalidRequest: a value is malformed.

    """
    both, lifetime_s = flags.get("replication"), flags.get("expire_in")
    fields = {
        "name": checked_text("--name", flags.get("name") or ""),
        "mode": flags.get("mode"),
        "replication_factor_min": both or flags.get("replication_min"),
        "replication_factor_max": both or flags.get("replication_max"),
        EXPIRE_IN: lifetime_s and f"{lifetime_s:f}s",
        "metadata": checked_metadata(dict(map(metadata_pair, flags.get("metadata", ())))),
        "user_allocations": _list(flags.get("allocations")),
        "origins": _list(flags.get("origins")),
        KEEP_NAMES: flags.get("keep_names"),
        KEEP_OPTIONS: flags.get("keep_options"),
    }
    return {name: value for name, value in fields.items() if value}


def fields_for(client: JSONClient, fields: PinFields, *, is_list: bool = False) -> PinFields:
    """Return ``fields`` as the daemon needs them: with IDs for names, and with factors that it accepts.

    The factors of a list are completed later, because each of its pins may have its own.
    """
    if named := fields.get("user_allocations"):
        from node.cli.peers import find_members

        fields = fields | {"user_allocations": find_members(client, named)}
    if is_list:
        return fields
    return run_now(with_factors_for_go(client.daemons, fields, client.timeout_s))


def warn_of_unused_allocations(pin: PinFields, flags: Mapping[str, Any]) -> None:
    """Warn if ``--allocations`` was given for a pin that all members hold."""
    if (named := _list(flags.get("allocations"))) and pin.get("replication_factor_min") == -1:
        warn(
            f"--allocations has no effect, because all members hold {pin['cid']}. Repeat the command "
            f"with --replication {len(set(named))}"
        )


def tell_other_names(answer: Mapping[str, Any], flags: Mapping[str, Any]) -> None:
    """Print the names that the pin has kept."""
    if others := answer.get("other_names"):
        text = f"{answer['cid']} is also named {quoted_names(others)}"
        if any(factors_in(fields_of(flags))):
            text += ", so its replication factors can only rise"
        click.echo(escape_controls(text), err=True)


def warn_of_replaced(answer: Mapping[str, Any]) -> None:
    """Print the options that the request has replaced, with their old values."""
    if not (replaced := answer.get("replaced")):
        return
    warn(f"{answer['cid']} was pinned already, and these options are replaced:")
    for name, values in replaced.items():
        old, new = (json_text(values[age]) if values[age] else "none" for age in ("old", "new"))
        click.echo(escape_controls(f"  {name}: {old} -> {new}"), err=True)


def metadata_pair(text: str) -> tuple[str, str]:
    """Return the key and the value of a ``--metadata`` option."""
    key, equals, value = text.partition("=")
    if not equals or not key:
        raise click.UsageError(f"--metadata must have the form KEY=VALUE, not {text!r}")
    return key, value


def _list(text: str | None) -> list[str]:
    return [part.strip() for part in text.split(",")] if text else []
