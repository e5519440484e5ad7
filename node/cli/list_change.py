"""Adds or removes a list of pins, or shows what that would change.

The whole list is checked before the first pin is sent. If sending stops early, the command says
how to continue.
"""

from __future__ import annotations

import re
import shlex
from collections import Counter
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import TYPE_CHECKING, Any, BinaryIO, Final

import click

from node import limits
from node.api.errors import ClusterError
from node.api.pin_lists import removal_of
from node.api.pin_query import EXPIRE_IN, PinFields
from node.cli.cluster_clock import cluster_clock
from node.cli.console import new_console, print_json, progress_bar, warn
from node.cli.invocation import current_invocation
from node.cli.list_options import dialect_of
from node.cli.list_preview import Change, catch_up, changes_of, check_addition
from node.cli.options import Options
from node.cli.pin_list import find_pin, send
from node.cli.undo import print_undo, undo_commands
from node.cli.waiting import until_pinned
from node.client.answers import Unreachable
from node.errors import NodeError
from node.escaping import escape_controls
from node.pinlist.reader import Entry, PinList
from pinstate.pin_json import pin_to_json

if TYPE_CHECKING:
    from node.client.json_client import JSONClient

_ONE_POLL_S: Final = 1e-6


class ListChange:
    """One command that adds (POST) or removes (DELETE) the pins in a seekable file."""

    def __init__(
        self,
        client: JSONClient,
        method: str,
        file: BinaryIO,
        defaults: PinFields,
        flags: Mapping[str, Any],
        options: Options,
    ) -> None:
        """``defaults`` are the options of pins that do not have their own."""
        self._client = client
        self._method = method
        self._is_removal = method == "DELETE"
        self._defaults = defaults
        self._skip: int = flags["skip"]
        self._is_dry_run: bool = flags["dry_run"]
        self._waits: bool = flags.get("wait", False)
        self._options = options
        self._clock = cluster_clock(client)
        self._list = PinList(
            file, dialect_of(flags), clock_ns=self._clock, is_cids_only=self._is_removal
        )

    def run(self) -> None:
        """Check the list, then send or preview it.

        Raises ``NodeError`` if the list fails the check, in which case nothing was sent. Also raises it if
        the peer refuses some of the pins.
        """
        with new_console().status("checking the list"):
            total = self._check()
        summary = self._list.summary()
        for line in summary:
            click.echo(escape_controls(line), err=True)
        if self._is_dry_run:
            self._preview(total)
            return
        removed = self._removed(total) if self._is_removal else ()
        undo = undo_commands(self._client, removed, self._options)
        try:
            self._send(total)
        finally:
            print_undo(undo)
        for line in self._list.summary():  # Pins may have expired since the check.
            if line not in summary:
                click.echo(escape_controls(line), err=True)

    def wait(self, limit: int | None, timeout_s: float | None) -> None:
        """Wait for the copies of each added pin. Name all pins that lack them, and raise ``NodeError``."""
        catch_up(self._client)
        failed = 0
        for entry in self._entries():
            pin = find_pin(self._client, entry.pin.cid_text) or entry.fields
            try:
                # The members work on all pins at once, so the others have had their time after one failure.
                until_pinned(self._client, pin, limit, _ONE_POLL_S if failed else timeout_s)
            except Unreachable:
                raise
            except ClusterError as error:
                failed += 1
                click.echo(escape_controls(str(error)), err=True)
        if failed:
            raise NodeError(f"the pins were added, but {failed} of them lack copies")

    def _removed(self, total: int) -> Iterator[PinFields]:
        changes = changes_of(self._client, self._clock, self._entries(), total, is_removal=True)
        return (pin_to_json(change.old) for change in changes if change.old)

    def _entries(self) -> Iterator[Entry]:
        for entry in self._list:
            if entry.position > self._skip:
                fields = self._defaults | entry.fields
                if self._is_removal:
                    fields |= removal_of(fields["cid"], entry.unread)
                if "expire_at" in entry.fields or EXPIRE_IN not in self._defaults:
                    fields.pop(EXPIRE_IN, None)
                else:
                    fields[EXPIRE_IN] = self._defaults[EXPIRE_IN]
                yield entry._replace(fields=fields)

    def _check(self) -> int:
        """Return the number of pins. Raises ``PinListError`` if a peer would refuse one."""
        total = overriding = 0
        direct: set[bytes] = set()
        for entry in self._entries():
            total += 1
            overriding += not self._defaults.items() <= entry.fields.items()
            if self._waits and not entry.pin.cid:
                raise click.UsageError(f"--wait needs a list of CIDs; line {entry.line} has a path")
            if entry.fields.get("mode") == "direct" and len(direct) <= limits.MAX_CLIENT_LIST_PINS:
                direct.add(entry.pin.cid)
            if not self._is_removal:
                check_addition(entry, self._clock)
        if direct and not self._is_dry_run:
            # A peer refuses a direct pin if the CID is pinned recursively, either in the pinset or earlier in
            # the list.
            is_many = len(direct) > limits.MAX_CLIENT_LIST_PINS
            entries = (entry for entry in self._entries() if is_many or entry.pin.cid in direct)
            for _ in changes_of(self._client, self._clock, entries, len(direct), is_removal=False):
                pass
        if overriding and not self._is_removal:
            warn(
                f"in {overriding} of {total} entries, the list's own options override your flags. "
                "To apply the flags to all pins, list only their CIDs"
            )
        return total

    def _preview(self, total: int) -> None:
        kinds = ("removed", "unchanged") if self._is_removal else ("new", "changed", "unchanged")
        counts = Counter(dict.fromkeys(kinds, 0))
        catch_up(self._client)
        for change in changes_of(
            self._client, self._clock, self._entries(), total, is_removal=self._is_removal
        ):
            counts[change.kind] += 1
            if self._options.is_json:
                print_json(change.as_json())
            elif change.kind != "unchanged":
                click.echo(escape_controls(_text_of(change)))
        totals = ", ".join(f"{count} {kind}" for kind, count in counts.items())
        click.echo(f"dry run: {totals}. Nothing was changed.", err=self._options.is_json)
        if counts["refused"]:
            raise NodeError(
                "a part of a sharded file is removed only with that file's root, and a pin with several "
                "names only with --name or --force"
            )

    def _send(self, total: int) -> None:
        entries, position, sent, refused = self._entries(), self._skip, 0, 0
        try:
            with progress_bar(total) as advance:
                while batch := list(islice(entries, limits.MAX_CLIENT_LIST_PINS)):
                    pins = [entry.fields for entry in batch]
                    refused += send(self._client, self._method, pins, is_json=self._options.is_json)
                    position, sent = batch[-1].position, sent + len(batch)
                    advance(len(batch))
        except BaseException:
            command = _command_to_continue(position, self._options)
            where = f"after line {position}" if position else "at the start of the list"
            click.echo(f"stopped {where}; to continue: {command}", err=True)
            raise
        done = "removed" if self._is_removal else "added"
        if refused:
            raise NodeError(f"{refused} of {sent} pins were not {done}")
        if not self._options.is_json:
            click.echo(f"{sent} {done}")


def _text_of(change: Change) -> str:
    options = [f"{name}: {old!r} -> {new!r}" for name, (old, new) in change.options.items()]
    return f"{change.kind:<10}  {change.cid}  {', '.join(options) or change.name}".rstrip()


def _command_to_continue(position: int, options: Options) -> str:
    """Return this command line with another ``--skip``, and without the password."""
    words = ["raft-node", *current_invocation().arguments]
    if options.basic_auth:
        words = [word.replace(options.basic_auth, "USER:PASS") for word in words]
    return f"{re.sub(' --skip[ =][0-9]+', '', shlex.join(words))} --skip {position}"
