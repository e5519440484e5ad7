"""``raft-node pin status`` and ``pin recover``: which peers hold the content of pins."""

from collections.abc import Iterable
from functools import lru_cache
from itertools import starmap
from typing import Any

import click

from node import limits
from node.api.results import PeerStatus
from node.api.sizes import size_text
from node.api.waiting import FAILED, reason_of
from node.cli.console import warn
from node.cli.options import Options, api_options
from node.cli.status import find_overview
from node.cli.waiting import status_of, survey
from node.client.daemons import pin_path
from node.errors import NodeError
from node.escaping import escape_controls, json_text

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
    A given CID also gets its size: the length of a file, or the size of all blocks of a folder.
    """
    if cids and statuses:
        warn("--filter has no effect if CIDs are given")
    params = {"local": "true"} if local else {}
    with options.client() as client:
        if cids:
            found: Iterable[dict[str, Any]] = (
                {"size": None} | client.get(_cid_path(cid), params | {"size": "true"})
                for cid in cids
            )
        else:
            found = survey(client, "/pins", params | ({"filter": statuses} if statuses else {}))
        _print(found, is_json=options.is_json, is_survey=not cids)


@click.command("recover", short_help="Retry what peers failed to pin or unpin.")
@click.argument("cids", nargs=-1, metavar="[CID...]")
@_LOCAL
@api_options
def recover_command(options: Options, *, cids: tuple[str, ...], local: bool) -> None:
    """Try again to store or remove the content of each CID, or of all CIDs that failed.

    Peers retry by themselves from time to time. This command makes them retry now, and shows the new
    status. The holders of a given CID also verify and heal their copies. `raft-node pin verify` waits
    for that. Exit code 1 if a member, or its IPFS daemon, could not be asked.
    """
    params = {"local": "true"} if local else {}
    asked, silent = set[str](), set[str]()

    def noted(status: dict[str, Any]) -> dict[str, Any]:
        peers = status_of(status).holders.items()
        asked.update(key for key, _ in peers)
        silent.update(peer.peername or key for key, peer in peers if peer.status == "cluster_error")
        return status

    with options.client(is_local=local) as client:
        if cids:
            found: Iterable[dict[str, Any]] = (
                client.change("POST", f"{_cid_path(cid)}/recover", params) for cid in cids
            )
        else:
            found = survey(client, "/pins/recover", params, method="POST")
        _print(map(noted, found), is_json=options.is_json, is_survey=not cids)
        # A member whose IPFS daemon is down may list no pin, or report only an error of the pin.
        if overview := find_overview(client):
            silent.update(
                member["name"]
                for member in overview["members"]
                if member["ipfs"] == "down"
                and (member["id"] in asked if cids else member["is_self"] or not local)
            )
    if silent:
        raise NodeError(
            f"nothing was retried on {', '.join(sorted(silent))}; see `raft-node status`"
        )


def _cid_path(text: str) -> str:
    cid = text.removeprefix("/ipfs/")
    if not cid or "/" in cid:
        raise click.UsageError(f"{text!r} is not a CID; `ipfs resolve` tells the CID of a path")
    return pin_path(cid)


def _print(statuses: Iterable[dict[str, Any]], *, is_json: bool, is_survey: bool) -> None:
    """Write the statuses of a survey in batches, because each write takes longer than a status."""
    batch_pins = limits.MAX_STREAM_CHUNK_PINS if is_survey else 1
    texts = []
    try:
        for status in statuses:
            texts.append(json_text(status) if is_json else _text(status))
            if len(texts) == batch_pins:
                batch, texts = texts, []
                click.echo("\n".join(batch))
    finally:
        if texts:  # They come before the message of an error.
            click.echo("\n".join(texts))


def _text(fields: dict[str, Any]) -> str:
    status = status_of(fields)
    name = escape_controls(status.name)
    holders = sorted(status.holders.items(), key=lambda item: (item[1].peername, item[0]))
    title = click.style(status.cid, bold=True) + (f"  {name}" if name else "")
    if "size" in fields and any(peer.status != "unpinned" for peer in status.peers.values()):
        size = "size unknown" if status.size_bytes is None else size_text(status.size_bytes)
        title += f"  (folder, {size})" if fields.get("kind") == "folder" else f"  ({size})"
    return "\n".join([title, *starmap(_holder_line, holders)])


@lru_cache(maxsize=256)
def _holder_line(peer_id: str, peer: PeerStatus) -> str:
    colour = "green" if peer.status == "pinned" else "red" if peer.status in FAILED else "yellow"
    attempts = f" (attempt {peer.attempts})" if peer.attempts else ""
    peername = escape_controls(peer.peername) or peer_id
    line = f"  {peername:<20}  {click.style(escape_controls(peer.status), fg=colour)}{attempts}"
    return f"{line}  {escape_controls(reason_of(peer))}".rstrip()
