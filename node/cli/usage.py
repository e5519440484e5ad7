"""``raft-node usage``: what uses the space of the cluster."""

from collections.abc import Sequence
from typing import Final

import click
from msgspec.structs import replace

from node.api.sizes import size_text
from node.api.usage_results import LargePin, Space, Usage
from node.cli.console import print_json, print_table
from node.cli.options import Options, api_options
from node.cli.overview import cut, output_width, print_fitted, print_notes

_COLUMNS: Final = {
    "limit": "limit_bytes",
    "used": "used_bytes",
    "pinned": "pinned_bytes",
    "other": "other_bytes",
    "free": "free_bytes",
    "unsized": "unsized_pins",
}


@click.command("usage")
@api_options
def usage_command(options: Options) -> None:
    """Show the limit, the pinned bytes and the free space of each member, and the largest pins.

    USED is the size of a member's IPFS repository. PINNED is the sum of its copies of known size, and
    UNSIZED counts its other copies. OTHER is an estimate of the rest: garbage, your own pins, and the
    unsized copies. Pins can share blocks, so PINNED is never shown above USED; --json has the
    full sum.

    A ? stands for a number that is not known, and a + marks a sum that lacks such a number.
    """
    with options.client() as client:
        usage = client.get_as(Usage, "/raft/usage", {})
    if options.is_json:
        print_json(usage.to_json())
        return
    if usage.members:
        spaces = [(member.name, _capped(member, member.used_bytes)) for member in usage.members]
        total = _capped(usage.total, sum(space.pinned_bytes or 0 for _, space in spaces))
        spaces.append(("total", total))
        rows = [(name, *(_cell(space, f) for f in _COLUMNS.values())) for name, space in spaces]
        print_fitted(("member", *_COLUMNS), rows, right=tuple(_COLUMNS))
        click.echo()
    if usage.largest:
        _print_largest(usage.largest)
        click.echo()
    print_notes(list(usage.notes))


def _capped(space: Space, max_bytes: int | None) -> Space:
    """Return ``space`` with at most ``max_bytes`` as pinned. The sum counts a shared block for each pin."""
    is_above = max_bytes is not None and (space.pinned_bytes or 0) > max_bytes
    return replace(space, pinned_bytes=max_bytes) if is_above else space


def _print_largest(pins: Sequence[LargePin]) -> None:
    """Print each name beside its whole CID, or above it if the terminal is too narrow for both."""
    width = output_width() - len("999.9 MB  ")
    rows = [(size_text(pin.size_bytes), pin.cid, cut(pin.name, width)) for pin in pins]
    cid_width = max(len(pin.cid) for pin in pins) + len("  ")
    if all(cid_width + len(name) <= width for *_, name in rows):
        print_table(("size", "largest pins", "name"), rows, right=("size",))
        return
    lines = [line for size, cid, name in rows for line in ((size, name or "(no name)"), ("", cid))]
    print_table(("size", "largest pins"), lines, right=("size",))


def _cell(space: Space, field: str) -> str:
    value: int | None = getattr(space, field)
    if value is None:
        return "no limit" if space.is_unlimited and field == "limit_bytes" else "?"
    text = size_text(value) if field.endswith("_bytes") else str(value)
    return f"{text}+" if field in space.at_least else text
