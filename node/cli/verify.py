"""``raft-node pin verify``: have all holders verify and heal their copies."""

from __future__ import annotations

import json
import sys
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack
from itertools import batched
from typing import TYPE_CHECKING, Any, Final

import click

from node.api.rounds import VERIFIED_CIDS
from node.cli.console import print_fields, print_json, progress_bar
from node.cli.list_options import dialect_of, dialect_options
from node.cli.options import Options, api_options
from node.cli.rounds import count_of, read_round
from node.errors import ExitCode, NodeError
from node.escaping import escape_controls, json_text

if TYPE_CHECKING:
    from node.client.json_client import JSONClient

MAX_NAMED_UNCHECKED: Final = 10
"""For each member. One that is down, or a Go member, leaves all its copies unchecked."""
_COLOURS: Final = {
    "whole": "green",
    "healed": "green",
    "damaged": "red",
    "missing": "red",
    "not_checked": "yellow",
    "not_pinned": "red",
}
"""By the condition of a copy."""


@click.command("verify", short_help="Have the holders read and heal their copies.")
@click.argument("cids", nargs=-1, metavar="[CID... | -]")
@click.option("--dry-run", "-n", is_flag=True, help="Report damage, and do not heal it now.")
@dialect_options
@api_options
def verify_command(
    options: Options, *, cids: tuple[str, ...], dry_run: bool, **flags: object
) -> None:
    """Have all holders read every block of each CID, or of all pins, and check its hash.

    A holder gets missing and altered blocks from other members, and verifies again. A sharded file is
    verified by its parts. With -, read a list from standard input, in any form that `raft-node pin
    import` reads.

    Exit code 0 if every copy is whole. Exit code 1 if a copy is damaged or missing, or a CID is not
    pinned. Otherwise exit code 3 if a copy could not be checked, such as on a member that is down, or on
    a Go peer.
    """
    with ExitStack() as stack:
        total, named = _chosen(cids, flags, stack)
        client = stack.enter_context(options.client())
        report = _Report(stack, total, is_json=options.is_json)
        for body in _bodies(named):
            report.read(client, "GET" if dry_run else "POST", body)
    report.summarise(is_dry_run=dry_run)


def _chosen(
    cids: tuple[str, ...], flags: Mapping[str, Any], stack: ExitStack
) -> tuple[int | None, Iterable[str] | None]:
    """Return the number of the named CIDs and these CIDs, or None twice for all pins."""
    from node.pinlist.reader import PinList, seekable

    if cids != ("-",):
        if given := next((name for name, value in flags.items() if value), None):
            raise click.UsageError(f"--{given.replace('_', '-')} needs a list; give - as the CID")
        named = dict.fromkeys(map(_checked, cids))
        return (len(named), named) if named else (None, None)
    file = stack.enter_context(seekable(sys.stdin.buffer))
    pins = PinList(file, dialect_of(flags), is_cids_only=True)
    total = sum(1 for entry in pins if _checked(entry.fields["cid"]))
    for line in pins.summary():
        click.echo(escape_controls(line), err=True)
    return total, (_checked(entry.fields["cid"]) for entry in pins)


def _checked(text: str) -> str:
    from pinstate.cid import parse_cid

    cid = text.removeprefix("/ipfs/")
    try:
        parse_cid(cid)
    except ValueError:
        advice = "; `ipfs resolve` tells the CID of a path" if "/" in cid else ""
        raise click.UsageError(f"{text[:200]!r} is not a CID{advice}") from None
    return cid


def _bodies(cids: Iterable[str] | None) -> Iterator[bytes | None]:
    if cids is None:
        yield None
        return
    for batch in batched(cids, VERIFIED_CIDS, strict=False):
        yield json.dumps({"cids": batch}).encode()


class _Report:
    """Prints the pins as their results arrive, and adds up the counts of all requests."""

    def __init__(self, stack: ExitStack, total: int | None, *, is_json: bool) -> None:
        """The progress bar ends with ``stack``. Without ``total``, the daemon tells the number of pins."""
        self._stack = stack
        self._total = total
        self._is_json = is_json
        # The bar takes over ``sys.stdout`` to print above itself, also if that is a file.
        self._file = None if sys.stdout.isatty() else sys.stdout
        self._advance: Callable[[int], None] | None = None
        self._counts = Counter(dict.fromkeys(("total", "checked", *_COLOURS), 0))
        self._unchecked = Counter[str]()

    def read(self, client: JSONClient, method: str, body: bytes | None) -> None:
        """Send one request, and print its results."""
        shown, first_total = 0, None
        for line in read_round(client, method, "/raft/verify", content=body):
            if "cid" in line:
                self._print(line)
                continue
            first_total = line["total"] if first_total is None else first_total
            if self._advance is None:
                self._advance = self._stack.enter_context(progress_bar(self._total or first_total))
            # The parts of sharded files add to the total.
            done = line["checked"] * first_total // max(1, line["total"])
            self._advance(done - shown)
            shown = done
            if line["is_complete"]:
                self._counts.update({name: line[name] for name in self._counts})

    def _print(self, pin: Mapping[str, Any]) -> None:
        if self._is_json:
            click.echo(json_text(pin), file=self._file or sys.stdout)
        elif lines := [_copy_line(copy) for copy in pin["copies"] if self._is_named(copy)]:
            title = f"{click.style(pin['cid'], bold=True)}  {escape_controls(pin['name'])}".rstrip()
            click.echo("\n".join([title, *lines]), file=self._file or sys.stdout)

    def _is_named(self, copy: Mapping[str, str]) -> bool:
        if copy["condition"] != "not_checked" or not copy["peer"]:
            return copy["condition"] != "whole"
        self._unchecked[_holder_of(copy)] += 1
        return self._unchecked[_holder_of(copy)] <= MAX_NAMED_UNCHECKED

    def summarise(self, *, is_dry_run: bool) -> None:
        """Print the counts. Raise ``NodeError`` unless every copy is whole."""
        counts = self._counts
        if self._is_json:
            print_json({**counts, "is_complete": True})
        else:
            for holder, count in self._unchecked.items():
                if count > MAX_NAMED_UNCHECKED:
                    more = _copies(count - MAX_NAMED_UNCHECKED)
                    click.echo(f"{more} more not checked on {holder}; --json lists all")
            names = ("whole", "healed", "damaged", "missing", "not_checked")
            print_fields(
                {"verified": count_of(counts["checked"] - counts["not_pinned"])}
                | {name.replace("_", " "): _copies(counts[name]) for name in names}
            )
        if lacking := counts["damaged"] + counts["missing"]:
            advice = (
                "run the command without --dry-run to heal"
                if is_dry_run
                else "`raft-node pin repair` adds holders, and `raft-node add --keep-options` "
                "with the same import options restores lost blocks"
            )
            raise NodeError(f"{_copies(lacking)} damaged or missing; {advice}")
        if counts["not_pinned"]:
            absent = count_of(counts["not_pinned"], "CID")
            raise NodeError(f"{absent} not pinned; `raft-node pin ls` lists the pins")
        if counts["not_checked"]:
            raise NodeError(
                f"{_copies(counts['not_checked'])} could not be checked, for the reasons above",
                ExitCode.OUTCOME_UNKNOWN,
            )


def _copies(count: int) -> str:
    return "1 copy" if count == 1 else f"{count} copies"


def _holder_of(copy: Mapping[str, str]) -> str:
    return escape_controls(copy["peername"] or copy["peer"])


def _copy_line(copy: Mapping[str, str]) -> str:
    condition = copy["condition"]
    shown = click.style(escape_controls(condition.replace("_", " ")), fg=_COLOURS.get(condition))
    holder = f"{_holder_of(copy):<20}  " if copy["peer"] else ""
    return f"  {holder}{shown}  {escape_controls(copy['reason'])}".rstrip()
