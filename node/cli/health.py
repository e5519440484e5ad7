"""``raft-node health`` and ``ipfs``: connections, metrics and alerts, and the peers' IPFS daemons."""

import json
import re
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from http import HTTPStatus
from typing import Any, Final

import click

from node.cli.console import print_answer, print_json, print_table
from node.cli.options import Options, api_options
from node.errors import NodeError
from node.escaping import escape_controls, json_text

_NS_PER_S: Final = 1_000_000_000
_UNLISTED: Final = re.compile(r"(\d{1,20}) more blocks are not listed")
"""Ends a long list of removed blocks. It has the form of an error, but is none."""


@click.group("health")
def health_command() -> None:
    """Show connections, metrics and alerts."""


@health_command.command("ready", short_help="Fail unless the peer can do a member's work.")
@api_options
def health_ready(options: Options) -> None:
    """Exit with code 0 if the peer is a member, has a leader and has caught up. Otherwise say why not.

    This is the health check for a container. It asks /health/ready.
    """
    from node.api.errors import ClusterError

    with options.client(is_local=True) as client:
        try:
            answer = client.get("/health/ready")
        except ClusterError as error:
            if error.status == HTTPStatus.SERVICE_UNAVAILABLE:
                raise NodeError(f"not ready: {error}") from error
            raise
    print_answer(answer, "ready", is_json=options.is_json)


@health_command.command("graph", short_help="Print all connections as a graph.")
@click.option("--file", "-f", metavar="FILENAME", default="-", help="Output file.")
@click.option("--all-ipfs-peers", is_flag=True, help="Include IPFS daemons outside the cluster.")
@api_options
def health_graph(options: Options, *, file: str, all_ipfs_peers: bool) -> None:
    """Print the connections of all peers and IPFS daemons as a Graphviz (dot) graph."""
    with options.client() as client:
        graph = client.get("/health/graph")
    lines = [json_text(graph)] if options.is_json else _dot(graph, is_complete=all_ipfs_peers)
    # click.File would take the standard output before guard_pipes has replaced it.
    with click.open_file(file, "w", encoding="utf-8", lazy=True) as output:
        click.echo("\n".join(lines), file=output)


@health_command.command("metrics", short_help="Show the latest metrics of the members.")
@click.argument("name", required=False)
@api_options
def health_metrics(options: Options, *, name: str | None) -> None:
    """Show the latest metric NAME of each member, such as ping or freespace.

    Without NAME, list the names.
    """
    with options.client() as client:
        metrics = client.get_list(f"/monitor/metrics/{name}" if name else "/monitor/metrics")
    if name is None and not options.is_json:
        click.echo("\n".join(metrics))
    else:
        columns = ("peer", "expires", "value")
        _print(metrics, columns, lambda m: (m["peer"], _in_future(m["expire"]), _value(m)), options)


@health_command.command("alerts", short_help="List expired metrics.")
@api_options
def health_alerts(options: Options) -> None:
    """List metrics that expired because a peer published no new ones, newest first."""
    with options.client() as client:
        alerts = client.get_list("/health/alerts")
    columns = ("peer", "metric", "since")
    _print(alerts, columns, lambda a: (a["peer"], a["name"], a["triggered_at"][:19]), options)


@health_command.command("bandwidth", short_help="Show the bytes sent and received.")
@api_options
def health_bandwidth(options: Options) -> None:
    """Show the bytes that a Go peer sent and received, by libp2p protocol.

    Python peers do not count them, so the result is empty.
    """
    from rich.filesize import decimal

    with options.client() as client:
        protocols = client.get("/health/bandwidth")
    if options.is_json:
        print_json(protocols)
        return
    rows = [
        (name, *(decimal(int(used[k])) for k in ("total_in", "total_out", "rate_in", "rate_out")))
        for name, used in sorted(protocols.items())
    ]
    columns = ("protocol", "received", "sent", "in/s", "out/s")
    print_table(columns, rows, right=columns[1:])


@click.group("ipfs")
def ipfs_command() -> None:
    """Manage the peers' IPFS daemons."""


@ipfs_command.command("gc", short_help="Delete the blocks that no pin needs.")
@click.option("--local", is_flag=True, help="Only on the contacted peer.")
@click.option("--force", is_flag=True, help="Also delete what may be the only blocks of a pin.")
@api_options
def ipfs_gc(options: Options, *, local: bool, force: bool) -> None:
    """Delete blocks that are not pinned from the IPFS daemons of all peers.

    Lost pins are restored first. A peer that may have the only blocks of a pin refuses, and the command
    names these pins. The exit code is 1 if a peer refused or failed. The default --timeout is 10m.
    """
    query = {name: "true" for name, is_set in (("local", local), ("force", force)) if is_set}
    with replace(options, timeout=options.timeout or "10m").client(is_local=local) as client:
        answer = client.change("POST", "/ipfs/gc", query)
    rows, pins = [], dict[str, str]()
    for peer_id, peer in sorted(answer["peer_map"].items()):
        keys = peer.get("keys") or []
        removed, failures = sum(not key.get("error") for key in keys), []
        for note in filter(None, (each.get("error") for each in (peer, *keys))):
            if unlisted := _UNLISTED.fullmatch(note):
                removed += int(unlisted[1])
            else:
                failures.append(note)
        rows.append((peer.get("peername") or peer_id, str(removed), "; ".join(failures)))
        pins |= {pin["cid"]: pin["reason"] for pin in peer.get("pins", ())}
    if options.is_json:
        print_json(answer)
    else:
        columns = ("peer", "blocks removed", "error")
        print_table(columns, rows, right=("blocks removed",))
        if pins:
            click.echo()
            print_table(("pin", "reason"), list(pins.items()))
    if failed := sum(bool(errors) for _, _, errors in rows):
        advice = ". Repeat it when the pins are stored, or remove them" if pins else ""
        raise NodeError(f"garbage collection failed on {failed} of {len(rows)} peers{advice}")


def _dot(graph: dict[str, Any], *, is_complete: bool) -> Iterator[str]:
    """Yield the lines of a graph with a box for each peer and an ellipse for each IPFS daemon."""
    names, daemons = graph["id_to_peername"], graph["cluster_to_ipfs"]
    links = graph["ipfs_links"]
    yield "digraph cluster {"
    for peer in graph["cluster_links"]:
        label = _dot_text(f"{names.get(peer, '')} {peer[-6:]}".strip())
        yield f'  "{peer}" [shape=box, label="{label}"]'
    for daemon in sorted({*daemons.values(), *links}):
        yield f'  "ipfs {daemon}" [label="IPFS {daemon[-6:]}"]'
    for peer, others in graph["cluster_links"].items():
        yield from (f'  "{peer}" -> "{other}"' for other in others or ())
    yield from (f'  "{peer}" -> "ipfs {daemon}"' for peer, daemon in daemons.items())
    for daemon, others in links.items():
        for other in others or ():
            if is_complete or other in links:
                yield f'  "ipfs {daemon}" -> "ipfs {other}"'
    yield "}"


def _dot_text(text: str) -> str:
    """Return ``text`` for a quoted label. Graphviz reads UTF-8, backslashes and HTML entities there."""
    return escape_controls(text).replace("\\", "\\\\").replace('"', '\\"').replace("&", "&amp;")


def _print(
    items: list[Any],
    columns: Sequence[str],
    row_of: Callable[[dict[str, Any]], Sequence[str]],
    options: Options,
) -> None:
    """Print ``items`` as JSON, one on each line, or as a table."""
    if options.is_json:
        for item in items:
            print_json(item)
    else:
        print_table(columns, list(map(row_of, items)))


def _value(metric: dict[str, Any]) -> str:
    from rich.filesize import decimal

    if metric["name"] in {"freespace", "reposize"}:
        return decimal(abs(metric["weight"]))
    if metric["name"] == "ping":
        return str(json.loads(metric["value"])["peer_name"])
    return str(metric["value"])


def _in_future(expire_ns: int) -> str:
    return f"{expire_ns / _NS_PER_S - time.time():.0f} s"
