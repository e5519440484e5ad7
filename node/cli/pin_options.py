"""The options of a pin, as flags and as fields in JSON."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import click

from node.api.pin_query import EXPIRE_IN, PinFields
from node.cli.options import combined, time_option

NAME = click.option("--name", "-n", default="", metavar="NAME", help="Name of the pin.")
EXPIRY = time_option("--expire-in", text='Remove the pin after this time, such as "24h".')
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
        help="Pin at no fewer peers than this; -1 for all.",
    ),
    click.option(
        "--replication-max",
        "--rmax",
        type=int,
        metavar="N",
        help="Pin at no more peers than this; -1 for all.",
    ),
    EXPIRY,
    click.option(
        "--metadata", multiple=True, metavar="KEY=VALUE", help="Kept with the pin. May be repeated."
    ),
    click.option(
        "--allocations", "--allocs", metavar="ID,ID", help="Peers to pin at, if possible."
    ),
)
"""The options that ``add`` and ``pin add`` have in common."""


def fields_of(flags: Mapping[str, Any]) -> PinFields:
    """Return the fields of a pin that ``flags`` set.

    Raises:
        click.UsageError: a value is malformed.

    """
    both, lifetime_s = flags.get("replication"), flags.get("expire_in")
    fields = {
        "name": flags.get("name"),
        "mode": flags.get("mode"),
        "replication_factor_min": both or flags.get("replication_min"),
        "replication_factor_max": both or flags.get("replication_max"),
        EXPIRE_IN: lifetime_s and f"{lifetime_s:f}s",
        "metadata": dict(map(metadata_pair, flags.get("metadata", ()))),
        "user_allocations": _list(flags.get("allocations")),
        "origins": _list(flags.get("origins")),
    }
    return {name: value for name, value in fields.items() if value}


def metadata_pair(text: str) -> tuple[str, str]:
    """Return the key and the value of a ``--metadata`` option."""
    key, equals, value = text.partition("=")
    if not equals or not key:
        raise click.UsageError(f"--metadata must have the form KEY=VALUE, not {text!r}")
    return key, value


def _list(text: str | None) -> list[str]:
    return [part.strip() for part in text.split(",")] if text else []
