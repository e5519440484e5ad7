"""``raft-node health`` and ``ipfs``: connections, metrics and alerts, and the peers' IPFS daemons."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, TextIO

import click

from node.cli.console import print_json, print_table
from node.cli.options import Options, api_options
from node.escaping import escape_controls

_NS_PER_S: Final = 1_000_000_000


@click.group("health")
def health_command() -> None:
    """Show connections, metrics and alerts."""


@health_command.command("graph", short_help="Print all connections as a graph.")
@click.option(
    "--file", "-f", type=click.File("w", encoding="utf-8"), default="-", help="Output file."
)
@click.option("--all-ipfs-peers", is_flag=True, help="Include IPFS daemons outside the cluster.")
@api_options
def health_graph(options: Options, *, file: TextIO, all_ipfs_peers: bool) -> None:
    """Print the connections of all peers and IPFS daemons as a Graphviz (dot) graph."""
    with options.client() as client:
        graph = client.get("/health/graph")
    if options.is_json:
        print_json(graph)
    else:
        file.writelines(f"{line}\n" for line in _dot(graph, is_complete=all_ipfs_peers))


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
    print_table(columns, rows, right=columns[1:], styles={})


@click.group("ipfs")
def ipfs_command() -> None:
    """Manage the peers' IPFS daemons."""


@ipfs_command.command("gc")
@click.option("--local", is_flag=True, help="Only on the contacted peer.")
@api_options
def ipfs_gc(options: Options, *, local: bool) -> None:
    """Delete blocks that are not pinned from the IPFS daemons of all peers."""
    with options.client(is_local=local) as client:
        answer = client.change("POST", "/ipfs/gc", {"local": "true"} if local else None)
    if options.is_json:
        print_json(answer)
        return
    rows = []
    for peer_id, peer in sorted(answer["peer_map"].items()):
        keys = peer.get("keys") or []
        errors = [text for text in (peer.get("error"), *(key.get("error") for key in keys)) if text]
        removed = sum(not key.get("error") for key in keys)
        rows.append((peer.get("peername") or peer_id, str(removed), "; ".join(errors)))
    print_table(("peer", "blocks removed", "error"), rows, right=("blocks removed",), styles={})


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
        print_table(columns, list(map(row_of, items)), styles={})


def _value(metric: dict[str, Any]) -> str:
    from rich.filesize import decimal

    if metric["name"] in {"freespace", "reposize"}:
        return decimal(abs(metric["weight"]))
    if metric["name"] == "ping":
        return str(json.loads(metric["value"])["peer_name"])
    return str(metric["value"])


def _in_future(expire_ns: int) -> str:
    return f"{expire_ns / _NS_PER_S - time.time():.0f} s"
