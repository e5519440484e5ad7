"""``raft-node pin status`` and ``pin recover``: which peers hold the content of pins."""

from __future__ import annotations

import math
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, TypeAlias
from urllib.parse import quote

import click

from node import limits
from node.cli.console import new_console, print_json, warn
from node.cli.options import Options, api_options
from node.cli.pin_options import PinFields, pin_path
from node.errors import NodeError
from node.escaping import escape_controls

if TYPE_CHECKING:
    from node.cli.api_client import APIClient


PinStatus: TypeAlias = dict[str, Any]
"""``GlobalPinInfo`` in IPFS Cluster's JSON form: the status of one CID on each peer."""

_FIRST_POLL_S: Final = 0.05
_APPLIED_S: Final = 0.5
"""Within this time, all members have usually applied a change of the pinset."""
_LAG_S: Final = 30.0
"""For a member that lags to apply a change of the pinset."""
_EXPLAIN_S: Final = 5.0
"""How long a removal waits before it names the members that it waits for."""
_UNPIN_STALL_S: Final = 600.0
"""How long a removal without a timeout waits while no member finishes. Go tries for hours."""
_UNPINNING: Final = "unpinning,unpin_queued,unpin_error"
_FAILED: Final = frozenset({"cluster_error", "pin_error", "unpin_error", "unexpectedly_unpinned"})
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
            found: Iterable[PinStatus] = (client.get(_cid_path(cid), params) for cid in cids)
        else:
            found = _survey(client, "/pins", params | ({"filter": statuses} if statuses else {}))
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
    with options.client() as client:
        if cids:
            found: Iterable[PinStatus] = (
                client.change("POST", f"{_cid_path(cid)}/recover", params) for cid in cids
            )
        else:
            found = _survey(client, "/pins/recover", params, method="POST")
        _print(found, is_json=options.is_json)


def _cid_path(text: str) -> str:
    cid = text.removeprefix("/ipfs/")
    if not cid or "/" in cid:
        raise click.UsageError(f"{text!r} is not a CID; `ipfs resolve` tells the CID of a path")
    return pin_path(cid)


def _survey(
    client: APIClient, path: str, params: dict[str, str], method: str = "GET"
) -> Iterator[PinStatus]:
    """Read a list of statuses. The daemon sends nothing until all members have answered."""
    return client.stream(path, params, method=method, timeout_s=limits.SURVEY_S + client.timeout_s)


def wait_until(
    client: APIClient, pin: PinFields, wanted: str, limit: int | None, timeout_s: float | None
) -> PinStatus:
    """Wait until peers report the status ``wanted``, and show the progress on a terminal.

    Wait for ``limit`` peers, by default for the pin's minimum. Every limit below 1 means all peers to
    which the content is allocated.

    Raises:
        NodeError: too many peers failed, or ``timeout_s`` is over.

    """
    cid, least = pin["cid"], 1
    if not limit and wanted == "pinned":
        limit = pin.get("replication_factor_min")
        least = max(least, limit or 0)
    started = time.monotonic()
    deadline = started + (timeout_s or math.inf)
    pause_s = _FIRST_POLL_S
    with new_console(stderr=True).status(f"{cid}  waiting") as shown:
        while True:
            status = client.get(pin_path(cid))
            states = [peer["status"] for peer in _holders(status)]
            needed = min(limit, len(states)) if limit and limit > 0 else len(states)
            if states.count(wanted) >= max(needed, least) or set(states) == {"sharded"}:
                _warn_of_shared_copies(status, wanted)
                return status
            progress = f"{cid}  {describe(status, wanted)}"
            waited_s = time.monotonic() - started
            # A peer that still says "unpinned" is cut off, or somebody removed the pin.
            hopeless = _FAILED | {"unpinned"} if waited_s > _LAG_S else _FAILED
            alive = sum(state == wanted or state not in hopeless for state in states)
            has_failed = alive < max(needed, least) and waited_s > _APPLIED_S
            if has_failed or time.monotonic() > deadline:
                raise NodeError(f"{progress}. See `raft-node pin status {cid}`")
            shown.update(progress)
            time.sleep(pause_s)
            pause_s = min(2 * pause_s, limits.CLIENT_POLL_S)


def _warn_of_shared_copies(status: PinStatus, wanted: str) -> None:
    daemons = [
        peer.get("ipfs_peer_id") or peer_id
        for peer_id, peer in status["peer_map"].items()
        if peer["status"] == wanted
    ]
    if len(set(daemons)) < len(daemons):
        warn(f"holders of {status['cid']} share an IPFS daemon; copies: {len(set(daemons))}")


def sharded_parts(client: APIClient, items: Sequence[str]) -> set[str]:
    """Return the CIDs of all shards and cluster DAGs in the pinset, before ``items`` are removed.

    Listing them reads the whole pinset. So the result is empty unless an item is a sharded file, or is
    an IPFS path, whose type is not known yet.
    """

    def may_be_sharded(cid: str) -> bool:
        with suppress(NodeError):  # The request that follows reports the error.
            return "/" in cid or client.get(f"/allocations/{quote(cid)}").get("type") == "meta-pin"
        return False

    is_needed = any(may_be_sharded(item.removeprefix("/ipfs/")) for item in items)
    return _all_parts(client) if is_needed else set()


def _all_parts(client: APIClient) -> set[str]:
    parts = client.stream("/allocations", {"filter": "clusterdag-pin,shard-pin"})
    return {pin["cid"] for pin in parts}


def wait_until_removed(
    client: APIClient, pins: Sequence[PinFields], parts: set[str], timeout_s: float | None
) -> None:
    """Wait until each member reports that it has unpinned ``pins`` on its IPFS daemon.

    For a sharded file, also wait for its parts. These are the CIDs in ``parts``, the result of
    :func:`sharded_parts`, that have since left the pinset.

    Raises:
        NodeError: a pin stays, a member cannot tell, or ``timeout_s`` is over.

    """
    deadline = time.monotonic() + timeout_s if timeout_s else None
    _wait_until_unpinned(client, [pin["cid"] for pin in pins], deadline)
    roots = [pin for pin in pins if pin.get("type") == "meta-pin"]
    if roots:  # A root is removed after its parts, so the peer's pinset lacks them now.
        _wait_until_unpinned(client, sorted(parts - _all_parts(client)), deadline)
    for root in roots:
        if root.get("reference") not in parts:
            warn(f"the shards of {root['cid']} were not checked: the peer did not list them")


def _wait_until_unpinned(client: APIClient, cids: Iterable[str], limit: float | None) -> None:
    started = time.monotonic()
    deadline = limit or math.inf
    left, pause_s = list(cids), _FIRST_POLL_S
    count, is_explained = 0, False
    while True:
        waited_s = time.monotonic() - started
        # A Go daemon calls a removed CID unpinned without asking the members. Only its list asks them.
        listed = {
            status["cid"]: status
            for status in _survey(client, "/pins", {"filter": _UNPINNING})
            if status["cid"] in left
        }
        remaining = [
            (cid, peer_id, peer)
            for cid in left
            for peer_id, peer in (listed.get(cid) or client.get(pin_path(cid)))["peer_map"].items()
            if peer["status"] != "unpinned" or peer["error"]
        ]
        if waited_s > _APPLIED_S:
            left = list(dict.fromkeys(cid for cid, _, _ in remaining))
            if not left:
                return
        if not limit and len(remaining) != count:
            count, deadline = len(remaining), time.monotonic() + _UNPIN_STALL_S
        is_final = not any(_may_still_unpin(peer, waited_s) for _, _, peer in remaining)
        if remaining and (is_final or time.monotonic() > deadline):
            raise NodeError("\n".join(_why_not_removed(*each) for each in remaining))
        if waited_s > _EXPLAIN_S and not is_explained:
            is_explained = True
            names = sorted({peer["peername"] or peer_id for _, peer_id, peer in remaining})
            click.echo(escape_controls(f"waiting for {', '.join(names)} to unpin"), err=True)
        time.sleep(pause_s)
        pause_s = min(2 * pause_s, limits.CLIENT_POLL_S)


def _may_still_unpin(peer: dict[str, Any], waited_s: float) -> bool:
    if peer["error"] or peer["status"] in _FAILED:
        return waited_s <= _APPLIED_S
    return peer["status"] in {"unpin_queued", "unpinning"} or waited_s <= _LAG_S


def _why_not_removed(cid: str, peer_id: str, peer: dict[str, Any]) -> str:
    status = peer["status"]
    fate = "not removed" if status == "unpinned" else "may still be pinned"
    lags = "its pinset still has the pin; it lags, or the CID was pinned again"
    reason = peer["error"] or (status if status.startswith("unpin") else lags)
    return escape_controls(f"{cid}  {fate} on {peer['peername'] or peer_id}: {reason}")


def describe(status: PinStatus, wanted: str) -> str:
    """Return on how many peers a CID has the status ``wanted``, and one reason why not on all."""
    peers = _holders(status)
    if not peers:
        return "no peer has an IPFS daemon to store it"
    if all(peer["status"] == "sharded" for peer in peers):
        return "sharded; each part has a status of its own"
    reached = sum(peer["status"] == wanted for peer in peers)
    reasons = (
        f"; {peer['peername'] or peer_id}: {_reason(peer)}"
        for peer_id, peer in status["peer_map"].items()
        if peer["error"] and peer["status"] != "remote"
    )
    reason = escape_controls(next(reasons, ""))
    return f"{wanted} on {reached} of {len(peers)} peers{reason}"


def _reason(peer: dict[str, Any]) -> str:
    advice = "; run `raft-node pin recover`" if peer["status"] == "unexpectedly_unpinned" else ""
    return f"{peer['error']}{advice}"


def _holders(status: PinStatus) -> list[dict[str, Any]]:
    """Return the entries of the peers to which the content is allocated."""
    return [peer for peer in status["peer_map"].values() if peer["status"] != "remote"]


def _print(statuses: Iterable[PinStatus], *, is_json: bool) -> None:
    for status in statuses:
        if is_json:
            print_json(status)
        else:
            for line in _lines(status):
                click.echo(line)


def _lines(status: PinStatus) -> Iterator[str]:
    name = escape_controls(status.get("name", ""))
    yield click.style(status["cid"], bold=True) + (f"  {name}" if name else "")
    peers = status["peer_map"].items()
    for peer_id, peer in sorted(peers, key=lambda item: (item[1]["peername"], item[0])):
        text = peer["status"]
        if text == "remote":
            continue
        colour = "green" if text == "pinned" else "red" if text in _FAILED else "yellow"
        attempts = f" (attempt {peer['attempt_count']})" if peer.get("attempt_count") else ""
        peername = escape_controls(peer["peername"]) or peer_id
        line = f"  {peername:<20}  {click.style(text, fg=colour)}{attempts}"
        yield f"{line}  {escape_controls(_reason(peer))}".rstrip()
