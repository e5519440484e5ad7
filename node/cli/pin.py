"""``raft-node pin``: add, remove, update and list pins."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, BinaryIO

import click

from node.api.errors import ClusterError
from node.api.pin_query import KEEP_NAMES_PATH, SHOW_REPLACED, PinFields, checked_text, query_of
from node.cli import waiting
from node.cli.console import print_answer, warn
from node.cli.leftovers import leftovers_command
from node.cli.list_options import dialect_of, list_options, refuse_list_options
from node.cli.options import Options, api_options, combined
from node.cli.pin_list import find_pin
from node.cli.pin_ls import ls_command
from node.cli.pin_options import (
    EXPIRY,
    NAME,
    WAIT_TIMEOUT,
    fields_for,
    fields_of,
    pin_options,
    tell_other_names,
    warn_of_replaced,
    warn_of_unused_allocations,
)
from node.cli.pin_status import recover_command, status_command
from node.cli.rebalance import rebalance_command
from node.cli.repair import repair_command
from node.cli.undo import undo_shown
from node.cli.verify import verify_command
from node.client.answers import Unreachable
from node.client.daemons import adopt_path, pin_path
from node.errors import ExitCode, NodeError
from node.escaping import quoted_names
from node.pinlist.records import Dialect

if TYPE_CHECKING:
    from node.client.json_client import JSONClient


_waiting = combined(
    click.option("--no-status", "--ns", is_flag=True, help="Do not ask who holds the content."),
    click.option(
        "--wait",
        "-w",
        is_flag=True,
        help="Return when the peers have pinned or unpinned the content.",
    ),
    click.option(
        "--wait-limit",
        "--wl",
        type=int,
        metavar="N",
        help="With --wait: wait for this many holders, at most all [--rmin].",
    ),
    WAIT_TIMEOUT,
)


@click.group("pin")
def pin_command() -> None:
    """Add, remove and list pins, and show who holds their content."""


pin_command.add_command(ls_command)
pin_command.add_command(status_command)
pin_command.add_command(recover_command)
pin_command.add_command(verify_command)
pin_command.add_command(repair_command)
pin_command.add_command(rebalance_command)
pin_command.add_command(leftovers_command)


@pin_command.command("add")
@click.argument("items", nargs=-1, required=True, metavar="CID|PATH... | -")
@pin_options
@click.option(
    "--replication", "-r", type=int, metavar="N", help="Number of peers: sets --rmin and --rmax."
)
@click.option(
    "--mode",
    type=click.Choice(["recursive", "direct"]),
    help="Pin all linked blocks, or only this one [recursive].",
)
@click.option("--origins", metavar="ADDR,ADDR", help="Multiaddrs of IPFS peers with the content.")
@click.option(
    "--adopt",
    is_flag=True,
    help="Hand the contacted peer's own copy over to the cluster, so that `pin rm` removes it.",
)
@list_options
@_waiting
@api_options
def pin_add(options: Options, *, items: tuple[str, ...], **flags: object) -> None:
    """Pin each CID or IPFS path, such as /ipfs/CID/a/b or /ipns/NAME.

    Returns when a majority of the voters has the pin on disk, and prints how many peers hold the content
    by then. With --wait, it returns when as many peers as --wait-limit hold the content.

    If a CID is pinned already, it keeps its names, and gets yours as well. To lower its replication
    factors or shorten its life, give the name that it has.

    A peer never removes a pin that you made with `ipfs add` or `ipfs pin add`, unless you adopt it at
    that peer. --adopt needs the role admin.

    With -, read a list from standard input, as `raft-node pin import` does. Its entries change
    only the options that they give.
    """
    fields = fields_of(flags)
    if flags["adopt"] and "-" in items:
        raise click.UsageError("--adopt reads no list; pass the CIDs as arguments, or use xargs")
    with options.client(is_local=bool(flags["adopt"])) as client:
        fields = fields_for(client, fields, is_list=items == ("-",))
        if items == ("-",):
            _change_list(client, "POST", sys.stdin.buffer, fields, flags, options)
        else:
            refuse_list_options(flags)
            _change_each(client, "POST", items, query_of(fields), flags, options)


@pin_command.command("rm")
@click.argument("items", nargs=-1, metavar="[CID|PATH... | -]")
@click.option(
    "--name",
    "-n",
    metavar="NAME",
    help="Remove only this exact name, from the given CIDs or with --keep-last.",
)
@click.option(
    "--keep-last",
    type=click.IntRange(min=1),
    metavar="N",
    help="Remove all pins with that name, except the N newest. Empty ones do not count.",
)
@click.option(
    "--force",
    is_flag=True,
    help="Also remove a pin with several names, a shard or cluster DAG without a root, or a root with "
    "unreadable parts. Needs the role admin.",
)
@list_options
@_waiting
@api_options
def pin_rm(options: Options, *, items: tuple[str, ...], **flags: object) -> None:
    """Remove the pin of each CID or IPFS path.

    The peers then remove the content from their IPFS daemons. With --wait, this command waits for
    that. With -, read a list from standard input, in any form that `raft-node pin import` reads.

    A pin that has several names is removed only with --force. With --name, this removes
    one name, and the content goes with its last name.

    With --name and --keep-last, this lists the versions of that name, and removes the older ones. It
    removes none if their dates give no order, if those that stay lack copies, or if the N newest are all
    empty. Try it with --dry-run first.

    In a terminal, this prints the command that undoes the removal until the next garbage collection.
    """
    if flags["keep_last"] is not None:
        _prune(options, items, flags)
        return
    if not items:
        raise click.UsageError("give CIDs, or - for a list, or --name and --keep-last")
    query = {"force": "true"} if flags["force"] else {}
    if flags["name"] is not None:
        if query or "-" in items:
            raise click.UsageError("--name takes no --force and no list; pass CIDs, or use xargs")
        query = {"name": checked_text("--name", flags["name"])}
    if flags["wait"] and items == ("-",):
        raise click.UsageError("--wait does not work with a list; use `raft-node pin status`")
    if flags["force"] and "-" in items:
        raise click.UsageError("--force reads no list; pass the CIDs as arguments, or use xargs")
    with options.client() as client:
        if items == ("-",):
            _change_list(client, "DELETE", sys.stdin.buffer, {}, flags, options)
        else:
            refuse_list_options(flags)
            _change_each(client, "DELETE", items, query, flags, options)


@pin_command.command("update", short_help="Pin a new version of a pinned CID.")
@click.argument("old")
@click.argument("new")
@NAME
@EXPIRY
@_waiting
@api_options
def pin_update(options: Options, *, old: str, new: str, **flags: object) -> None:
    """Pin the CID or IPFS path NEW with the options and at the peers of the pinned CID OLD.

    This is fast if both have much content in common. OLD stays pinned. If OLD has several names, NEW
    gets only the one that you give with --name. A new name inherits no expiry.
    """
    with options.client() as client:
        query = query_of(fields_of(flags)) | {"pin-update": old}
        _change_each(client, "POST", (new,), query, flags, options)


@pin_command.command("import")
@click.argument("file", type=click.File("rb"), metavar="FILE|-")
@list_options
@api_options
def pin_import(options: Options, *, file: BinaryIO, **flags: object) -> None:
    """Pin everything in a list.

    The list has CIDs, IPFS paths or gateway URLs with optional names; or it is CSV, an export in JSON, the
    JSON of a pinning service, or the output of `ipfs pin ls`, `ipfs add`, `ipfs pin remote ls` or
    `ipfs-cluster-ctl pin ls`. The whole list is checked before the first pin is sent. Indirect and expired
    pins are skipped and counted.

    A CID that is pinned already keeps its names, and the options that the list does not give. An exported
    pin gives all options. Parts of sharded pins are refused.

    A pinned CID keeps its date, unless it gets a new mode, expiry or named holder. An exported pin that
    is absent gets its old date back.
    """
    with options.client() as client:
        _change_list(client, "POST", file, {}, flags, options)


def _prune(options: Options, items: Sequence[str], flags: Mapping[str, Any]) -> None:
    from node.cli.prune import prune

    if flags["name"] is None:
        raise click.UsageError("--keep-last needs --name")
    if not (name := checked_text("--name", flags["name"])):
        raise click.UsageError(
            "--name is empty, and pins without a name are no versions of each other"
        )
    if items or flags["force"] or flags["skip"] or dialect_of(flags) != Dialect():
        raise click.UsageError("--keep-last takes no CID, no list and no --force")
    with options.client() as client:
        removed = prune(client, name, flags["keep_last"], options, is_dry_run=flags["dry_run"])
        # Content that another name keeps is never unpinned.
        gone = [pin for pin in removed if flags["wait"] and not find_pin(client, pin["cid"])]
        if gone:
            waiting.until_removed(client, gone, set(), flags["wait_timeout"])


def _change_list(
    client: JSONClient,
    method: str,
    file: BinaryIO,
    fields: PinFields,
    flags: Mapping[str, Any],
    options: Options,
) -> None:
    from node.cli.list_change import ListChange
    from node.pinlist.reader import seekable

    with seekable(file) as copy:
        change = ListChange(client, method, copy, fields, flags, options)
        change.run()
        if flags.get("wait") and not flags["dry_run"]:
            change.wait(flags["wait_limit"], flags["wait_timeout"])


def _change_each(
    client: JSONClient,
    method: str,
    items: Sequence[str],
    query: dict[str, str],
    flags: Mapping[str, Any],
    options: Options,
) -> None:
    """Change one pin after another, and then wait for the peers if ``flags`` say so."""
    waits_for_removal = method == "DELETE" and flags["wait"]
    parts = waiting.sharded_parts(client, items) if waits_for_removal else set()
    route = adopt_path if flags.get("adopt") else pin_path
    start = KEEP_NAMES_PATH if method == "DELETE" and "name" in query else ""
    send = client.pin if method == "POST" else partial(client.change, method)
    if method == "POST":
        query = query | {SHOW_REPLACED: "true"}
    pins: list[PinFields] = []
    with undo_shown(client, pins if method == "DELETE" else [], options):
        for item in items:
            try:
                pin = send(start + route(item), query)
            except Unreachable:
                raise
            except ClusterError as error:
                text = f"{item}: {error}"
                if error.exit_code is ExitCode.OUTCOME_UNKNOWN:
                    check = "Run" if flags.get("adopt") else "Check with `raft-node pin ls`, or run"
                    text += f". {check} the command again, which is harmless"
                raise NodeError(text, error.exit_code) from error
            pins.append(pin)
            if method == "POST":
                text = _report_addition(client, pin, flags, is_json=options.is_json)
            else:
                text = _report_removal(client, pin, flags)
            print_answer(pin, text, is_json=options.is_json)
    if waits_for_removal and (gone := [pin for pin in pins if not pin.get("other_names")]):
        waiting.until_removed(client, gone, parts, flags["wait_timeout"])
    for pin in pins if flags["wait"] and method == "POST" else ():
        status = waiting.until_pinned(client, pin, flags["wait_limit"], flags["wait_timeout"])
        print_answer(
            status, f"{pin['cid']}  {waiting.progress_of(status)}", is_json=options.is_json
        )


def _report_addition(
    client: JSONClient, pin: PinFields, flags: Mapping[str, Any], *, is_json: bool
) -> str:
    """Print the warnings about an added pin, and return its line."""
    warn_of_replaced(pin)
    tell_other_names(pin, flags)
    warn_of_unused_allocations(pin, flags)
    text = f"added  {pin['cid']}"
    if not (flags["wait"] or flags["no_status"] or is_json):
        with suppress(NodeError):  # The pin is added all the same.
            text += f"  {waiting.progress_of(client.get(pin_path(pin['cid'])))}"
    return text


def _report_removal(client: JSONClient, pin: PinFields, flags: Mapping[str, Any]) -> str:
    """Print the warnings about a removed pin or name, and return its line."""
    if flags["force"] and pin.get("type") == "meta-pin":
        _warn_of_left_parts(client, pin)
    text = f"removed  {pin['cid']}"
    if flags["name"] is None:
        return text
    name = quoted_names([flags["name"]])
    if others := pin.get("other_names"):
        return f"{text}  only the name {name}; the content stays as {quoted_names(others)}"
    return f"{text}  with its last name, {name}; the content goes"


def _warn_of_left_parts(client: JSONClient, root: PinFields) -> None:
    with suppress(NodeError):  # Usually the cluster DAG was removed with its root.
        client.get(f"/allocations/{root.get('reference')}", {"consistency": "linearizable"})
        warn(
            f"the parts of {root['cid']} cannot be read, and stay pinned. List them with "
            "`raft-node pin ls --filter shard-pin,clusterdag-pin`, and remove them with --force"
        )
