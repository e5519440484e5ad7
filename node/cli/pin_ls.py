"""``raft-node pin ls``: lists and searches pins. It prints them as they arrive, and keeps none."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import TYPE_CHECKING, Any, Final, TypeAlias
from urllib.parse import quote

import click
import msgspec

from node.api.errors import ClusterError
from node.api.pin_names import NAMES_KEY, other_names, without_expired
from node.api.search_query import MAX_HITS, SEARCH_PATH, HitInJSON, PageInJSON, search_query
from node.cli.console import warn
from node.cli.options import Options, api_options, combined
from node.cli.pin_options import metadata_pair
from node.cli.pin_table import PinTable
from node.escaping import escape_controls, escape_json_controls, quoted_names
from pinstate.pin_json import pin_from_json, pin_to_json

if TYPE_CHECKING:
    from node.client.json_client import JSONClient

_Batch: TypeAlias = list[dict[str, Any]]

_NOT_CONFIRMED: Final = frozenset({503, 504})
"""HTTP statuses of a read that no leader confirmed. The peer's own copy can still be read."""
_UNSORTED: Final = (
    "the pins are not sorted by date: too many have this name, or the daemon runs release 0.5 or "
    "earlier. Select fewer with --since and --before"
)
_SAME_SECOND: Final = (
    "the newest pins of this name are from the same second, so the first may not be the last one added. "
    "Check that before you remove the others"
)
_APART_S: Final = 0.1
"""An import or a snapshot loses the order within a second. Its pins arrive a millisecond apart."""
_PIN_COLUMNS: Final = {
    "CID": 59,
    "NAME": 18,
    "MODE": 9,
    "ALLOCATED": 10,
    "ADDED": 20,
    "EXPIRES": 20,
}
_HIT_COLUMNS: Final = {"CID": 59, "NAME": 18, "CREATED": 20, "HOLDERS": 7, "EXPIRES": 20}

_conditions = combined(
    click.option("--name", "-n", metavar="NAME", help="Only pins with this name."),
    click.option("--name-prefix", metavar="TEXT", help="Only pins whose name begins with this."),
    click.option("--ignore-case", "-i", is_flag=True, help="For --name and --name-prefix."),
    click.option(
        "--metadata",
        multiple=True,
        metavar="KEY=VALUE",
        help="Only pins with this metadata. May be repeated.",
    ),
    click.option("--holder", metavar="NAME|ID", help="Only pins that this peer is to hold."),
    click.option(
        "--since",
        metavar="TIME",
        help="Only pins created at or after a date (UTC) or a time in RFC 3339.",
    ),
    click.option("--before", metavar="TIME", help="Only pins created before a date or time."),
    click.option(
        "--limit",
        type=click.IntRange(min=1),
        metavar="N",
        help="Print at most this many pins, and a cursor if there are more.",
    ),
    click.option("--cursor", metavar="TEXT", help="Continue the search that printed this cursor."),
)


@click.command("ls", short_help="List or search the pins.")
@click.argument("cids", nargs=-1, metavar="[CID...]")
@click.option(
    "--filter",
    "types",
    metavar="TYPES",
    help="Comma-separated: pin, meta-pin, clusterdag-pin, shard-pin, all.",
)
@_conditions
@click.option("--local", is_flag=True, help="Read the peer's own copy without asking the leader.")
@api_options
def ls_command(
    options: Options,
    *,
    cids: tuple[str, ...],
    types: str | None,
    local: bool,
    limit: int | None,
    **conditions: object,
) -> None:
    """List all pins, those of the given CIDs, or those that a search finds.

    The list contains every pin that was acknowledged before the command started. If no leader
    answers, it is the peer's own copy, which may be out of date, and a warning is printed. A peer
    that was removed lists its copy only with --local.

    A search prints the newest pins first, or with --name-prefix in the order of their names. With
    --name or --name-prefix, the order, --since and --before use the date that is shown. Other searches
    take an imported pin for newer than all pins that were there before it. A search needs a Python daemon.

    A search by name finds a pin with several names by each of them, and shows that name's date and expiry.
    """
    search = _query_of(conditions)
    if cids and (search or limit):
        raise click.UsageError("give CIDs or the options of a search, not both")
    query = search | ({"filter": types} if types else {})
    with options.client() as client:
        if search or limit:
            _print_hits(client, query, limit, is_local=local, is_json=options.is_json)
        else:
            _print_pins(client, cids, query, is_local=local, is_json=options.is_json)


def _query_of(conditions: Mapping[str, Any]) -> dict[str, str]:
    if conditions["ignore_case"] and conditions["name"] is conditions["name_prefix"] is None:
        raise click.UsageError("--ignore-case needs --name or --name-prefix")
    metadata: dict[str, str] = {}
    for key, value in map(metadata_pair, conditions["metadata"]):
        if metadata.setdefault(key, value) != value:
            raise click.UsageError(f"--metadata has two values for {key!r}, and a pin has only one")
    return search_query(**{**conditions, "metadata": metadata})


def _freshest[T](
    read: Callable[[dict[str, str]], Iterator[T]], query: dict[str, str], *, is_local: bool
) -> Iterator[T]:
    """Yield from a linearisable read, or from the peer's own copy if no leader answers."""
    has_begun = False
    try:
        for item in read(query | {"consistency": "local" if is_local else "linearizable"}):
            has_begun = True
            yield item
    except ClusterError as error:
        if is_local or has_begun or error.status not in _NOT_CONFIRMED:
            raise
        items = read(query)  # A removed peer refuses this, too, and then no warning is due.
        first = [*islice(items, 1)]
        warn(f"this is the peer's own copy, which may be out of date: {error}")
        yield from chain(first, items)


def _print_pins(
    client: JSONClient, cids: Sequence[str], query: dict[str, str], *, is_local: bool, is_json: bool
) -> None:
    def read(params: dict[str, str]) -> Iterator[_Batch]:
        if not cids:
            yield from client.batches("/allocations", params)
        for cid in cids:
            yield [client.get(f"/allocations/{quote(cid, safe='')}", params)]

    table, hidden = PinTable(_PIN_COLUMNS, "ADDED"), 0
    for pins in _freshest(read, query, is_local=is_local):
        if is_json:
            _print_json(pins)
        else:
            shown = list(map(_living, pins))
            table.print([_pin_row(pin) for pin in shown])
            hidden += _hidden_names(shown, is_told=bool(cids))
    if not is_json:
        table.print_count()
    if hidden and not cids:
        click.echo(f"{hidden} of these have further names, which `pin ls CID` shows", err=True)


def _living(fields: dict[str, Any]) -> dict[str, Any]:
    """Return a pin that shows its longest-lived name. Release 0.8 has stored the last one instead."""
    if NAMES_KEY not in (fields.get("metadata") or ()):
        return fields
    return pin_to_json(without_expired(pin_from_json(fields), 0))


def _hidden_names(pins: _Batch, *, is_told: bool) -> int:
    """Count the pins with names that the table does not show. With ``is_told``, print those names."""
    count = 0
    for fields in pins:
        if NAMES_KEY in (fields.get("metadata") or ()):
            pin = pin_from_json(fields)
            count += bool(others := other_names(pin, pin.name, time.time_ns()))
            if others and is_told:
                text = f"{pin.cid_text} is also named {quoted_names(others)}"
                click.echo(escape_controls(text), err=True)
    return count


def _print_hits(
    client: JSONClient, query: dict[str, str], limit: int | None, *, is_local: bool, is_json: bool
) -> None:
    def read(params: dict[str, str]) -> Iterator[PageInJSON]:
        left = limit or sys.maxsize
        while True:
            page = client.get_as(
                PageInJSON, SEARCH_PATH, params | {"limit": str(min(left, MAX_HITS))}
            )
            yield page
            left -= len(page.hits)
            if page.cursor is None or left <= 0:
                return
            params = (
                query | {"cursor": page.cursor} | ({"consistency": "local"} if is_local else {})
            )

    table, cursor = PinTable(_HIT_COLUMNS, "CREATED", auto_width="HOLDERS"), None
    seems_sorted, dates = bool(query.get("name")) and "name-prefix" not in query, list[str]()
    for page in _freshest(read, query, is_local=is_local):
        cursor = page.cursor
        if seems_sorted and not dates and page.hits[1:] and _may_be_swapped(*page.hits[:2]):
            warn(_SAME_SECOND)
        dates = dates[-1:] + [str(hit.pin.get("timestamp")) for hit in page.hits]
        if seems_sorted and dates != sorted(dates, reverse=True):
            seems_sorted = False
            warn(_UNSORTED)
        if is_json:
            _print_json([hit.pin for hit in page.hits])
        else:
            table.print([_hit_row(hit) for hit in page.hits])
    if not is_json:
        table.print_count()
    if cursor:
        click.echo(f"more pins match; continue with --cursor {escape_controls(cursor)}", err=True)


def _may_be_swapped(first: HitInJSON, second: HitInJSON) -> bool:
    """Tell whether two pins share a date, and their arrivals do not show which one is newer."""
    date = str(first.pin.get("timestamp"))
    is_on_time = date.startswith(first.created.isoformat()[:19])
    is_apart = (first.created - second.created).total_seconds() >= _APART_S
    return date == second.pin.get("timestamp") and not (is_on_time and is_apart)


def _print_json(pins: _Batch) -> None:
    lines = [msgspec.json.format(msgspec.json.encode(pin), indent=0) + b"\n" for pin in pins]
    text = escape_json_controls(b"".join(lines).decode())
    click.echo(text, nl=False, color=True)  # Without ``color``, click searches the text for styles.


def _pin_row(pin: Mapping[str, object]) -> tuple[str, ...]:
    expiry = str(pin.get("expire_at", ""))
    allocations = pin.get("allocations")
    return (
        str(pin.get("cid", "")),
        str(pin.get("name", "")) or "-",
        str(pin.get("mode", "")),
        str(len(allocations)) if isinstance(allocations, list) and allocations else "everywhere",
        str(pin.get("timestamp", ""))[:20],
        "never" if not expiry or expiry.startswith("0001-") else expiry[:20],
    )


def _hit_row(hit: HitInJSON) -> tuple[str, ...]:
    cid, name, _, allocated, date, expiry = _pin_row(hit.pin)
    holders = allocated if allocated == "everywhere" else ", ".join(sorted(hit.holders.values()))
    return cid, name, date, holders, expiry
