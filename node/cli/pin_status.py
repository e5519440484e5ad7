"""``raft-node pin status`` and ``pin recover``: which peers hold the content of pins."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

import click

from node.api.waiting import FAILED, reason_of
from node.cli.console import print_json, warn
from node.cli.options import Options, api_options
from node.cli.waiting import status_of, survey
from node.client.daemons import pin_path
from node.escaping import escape_controls

_LOCAL = click.option("--local", is_flag=True, help="Only on the contacted peer.")


@click.command("status")
@click.argument("cids", nargs=-1, metavar="[CID...]")
@click.option(
    "--filter",
    "statuses",
    metavar="STATUSES",
    help="Comma-separated: pinned, pinning, pin_queued, pin_error, error, queued, and others.",
)
@_LOCAL
@api_options
def status_command(
    options: Options, *, cids: tuple[str, ...], statuses: str | None, local: bool
) -> None:
    """Show which peers hold the content of each CID, or of all pins.

    Peers to which the content is not allocated are only in the output of --json.
    """
    if cids and statuses:
        warn("--filter has no effect if CIDs are given")
    params = {"local": "true"} if local else {}
    with options.client() as client:
        if cids:
            found: Iterable[dict[str, Any]] = (client.get(_cid_path(cid), params) for cid in cids)
        else:
            found = survey(client, "/pins", params | ({"filter": statuses} if statuses else {}))
        _print(found, is_json=options.is_json)


@click.command("recover", short_help="Retry what peers failed to pin or unpin.")
@click.argument("cids", nargs=-1, metavar="[CID...]")
@_LOCAL
@api_options
def recover_command(options: Options, *, cids: tuple[str, ...], local: bool) -> None:
    """Try again to store or remove the content of each CID, or of all CIDs that failed.

    Peers retry by themselves from time to time. This command makes them retry now, and shows the new
    status.
    """
    params = {"local": "true"} if local else {}
    with options.client(is_local=local) as client:
        if cids:
            found: Iterable[dict[str, Any]] = (
                client.change("POST", f"{_cid_path(cid)}/recover", params) for cid in cids
            )
        else:
            found = survey(client, "/pins/recover", params, method="POST")
        _print(found, is_json=options.is_json)


def _cid_path(text: str) -> str:
    cid = text.removeprefix("/ipfs/")
    if not cid or "/" in cid:
        raise click.UsageError(f"{text!r} is not a CID; `ipfs resolve` tells the CID of a path")
    return pin_path(cid)


def _print(statuses: Iterable[dict[str, Any]], *, is_json: bool) -> None:
    for status in statuses:
        if is_json:
            print_json(status)
        else:
            for line in _lines(status):
                click.echo(line)


def _lines(fields: dict[str, Any]) -> Iterator[str]:
    status = status_of(fields)
    name = escape_controls(status.name)
    yield click.style(status.cid, bold=True) + (f"  {name}" if name else "")
    for peer_id, peer in sorted(
        status.holders.items(), key=lambda item: (item[1].peername, item[0])
    ):
        colour = (
            "green" if peer.status == "pinned" else "red" if peer.status in FAILED else "yellow"
        )
        attempts = f" (attempt {peer.attempts})" if peer.attempts else ""
        peername = escape_controls(peer.peername) or peer_id
        line = f"  {peername:<20}  {click.style(escape_controls(peer.status), fg=colour)}{attempts}"
        yield f"{line}  {escape_controls(reason_of(peer))}".rstrip()
