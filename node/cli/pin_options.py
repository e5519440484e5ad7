"""The options of a pin: as flags, as fields in JSON, and as the query of a request."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, TypeAlias
from urllib.parse import quote

import click

from node.cli.options import combined, time_option

PinFields: TypeAlias = dict[str, Any]
"""A pin in IPFS Cluster's JSON form; fields with their default value may be missing."""
EXPIRE_IN: Final = "expire_in"
"""The lifetime of a pin, which is sent in the URL and never in JSON. The peer computes the expiry from
it, because the cluster detects a wrong clock on a peer, but not on a client."""

_QUERY_NAMES: Final = {
    "name": "name",
    "mode": "mode",
    "replication_factor_min": "replication-min",
    "replication_factor_max": "replication-max",
    "expire_at": "expire-at",
    EXPIRE_IN: "expire-in",
    "user_allocations": "user-allocations",
    "origins": "origins",
}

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
        "metadata": dict(map(_pair, flags.get("metadata", ()))),
        "user_allocations": _list(flags.get("allocations")),
        "origins": _list(flags.get("origins")),
    }
    return {name: value for name, value in fields.items() if value}


def query_of(fields: PinFields) -> dict[str, str]:
    """Return ``fields`` as the query of a request for one pin."""
    query = {
        _QUERY_NAMES[name]: ",".join(value) if isinstance(value, list) else str(value)
        for name, value in fields.items()
        if name in _QUERY_NAMES and value
    }
    metadata = fields.get("metadata") or {}
    return query | {f"meta-{key}": value for key, value in metadata.items()}


def pin_path(item: str) -> str:
    """Return the API's path for a CID, or for an IPFS path such as ``/ipns/example.org/a``."""
    return f"/pins{quote(item)}" if item.startswith("/") else f"/pins/{quote(item, safe='')}"


def _pair(text: str) -> tuple[str, str]:
    key, equals, value = text.partition("=")
    if not equals or not key:
        raise click.UsageError(f"--metadata must have the form KEY=VALUE, not {text!r}")
    return key, value


def _list(text: str | None) -> list[str]:
    return [part.strip() for part in text.split(",")] if text else []
