"""``raft-node status``: the state of the cluster."""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Final, cast

import click

from node import limits
from node.api.rounds import PIN_S
from node.cli.console import print_fields, print_json, print_table, warn
from node.cli.options import Options, api_options
from node.cli.overview import members_with_pinset, print_overview, print_tasks
from node.errors import ExitCode, NodeError

if TYPE_CHECKING:
    from node.client.json_client import JSONClient
    from node.monitoring.overview_body import OverviewBody
    from node.monitoring.status_body import MemberStatus, StatusBody


_STANDINGS: Final = {
    "nonvoter": "; a member without a vote",
    "staging": "; a learner, which becomes a voter once it has caught up",
    "catching-up": "; not yet a member in the part of the log that it has read",
    "not-a-member": "; not a member of the cluster that it knows",
    "waiting": "; not in a cluster yet",
    "removed": "; removed from the cluster",
}
_MIB: Final = 1024 * 1024


@click.command("status")
@click.option(
    "--verbose",
    "-v",
    is_flag=True,
    help="Show IDs, log indexes, background tasks and whole error messages.",
)
@click.option("--watch", "-w", is_flag=True, help="Refresh every 2 s until Ctrl-C.")
@click.option("--digest", is_flag=True, help="Also compute the pinset's digest (reads every pin).")
@api_options
def status_command(options: Options, *, verbose: bool, watch: bool, digest: bool) -> None:
    """Show the leader and why it leads, how many voters may still fail, which members lag, and all problems.

    Any member can be asked. Exit code 4 if it knows no leader, and 1 if the pinsets of members differ.
    """
    with options.client() as client:
        if watch:
            with suppress(KeyboardInterrupt):
                _watch(client, options, is_verbose=verbose, has_digest=digest)
            return
        body = _get_overview(client)
        _print(client, body, options, is_verbose=verbose, has_digest=digest)
    if body["leader"] is None:
        click.get_current_context().exit(ExitCode.NO_LEADER)
    if members_with_pinset(body, "differs"):
        click.get_current_context().exit(ExitCode.NOT_DONE)


def _watch(client: JSONClient, options: Options, *, is_verbose: bool, has_digest: bool) -> None:
    """Print the overview again and again. The daemon may restart meanwhile."""
    while True:
        try:
            body = _get_overview(client)
            if not options.is_json:
                click.clear()
            _print(client, body, options, is_verbose=is_verbose, has_digest=has_digest)
        except NodeError as error:
            warn(str(error))
        time.sleep(limits.CLIENT_WATCH_S)


def _get_overview(client: JSONClient) -> OverviewBody:
    return cast("OverviewBody", client.get("/raft/overview"))


def _print(
    client: JSONClient, body: OverviewBody, options: Options, *, is_verbose: bool, has_digest: bool
) -> None:
    status = None
    if is_verbose or has_digest:
        digest_s = (body["pins"]["total"] or 0) * PIN_S if has_digest else 0
        patient = replace(client, timeout_s=client.timeout_s + digest_s)
        status = patient.get("/raft/status", {"digest": "true"} if has_digest else None)
    if options.is_json:
        print_json(body if status is None else {**body, "raft": status})
        return
    print_overview(body, is_verbose=is_verbose)
    if status is not None:
        names = {member["id"]: member["name"] for member in body["members"]}
        click.echo()
        _print_status(cast("StatusBody", status), names)
        if is_verbose and (tasks := status.get("tasks")):  # Earlier releases do not send them.
            click.echo()
            print_tasks(tasks)


def get_status(client: JSONClient) -> StatusBody | None:
    """Return a daemon's status, or None from a Go daemon, which has no such path."""
    return cast("StatusBody | None", client.find("/raft/status"))


def time_for_pinset_s(client: JSONClient) -> float:
    """Return how long the daemon may take to go through its pinset."""
    status = get_status(client)
    return ((status and status.get("pins")) or 0) * PIN_S


def find_overview(client: JSONClient) -> OverviewBody | None:
    """Return a daemon's overview of the cluster, or None from a Go daemon."""
    return cast("OverviewBody | None", client.find("/raft/overview"))


def _print_members(status: StatusBody, names: Mapping[str, str]) -> None:
    print_table(
        ("member", "name", "role", "connected", "contact", "match", "lag", "note"),
        [_row(member, status, names) for member in status["members"]],
        right=("contact", "match", "lag"),
        styles={"leader": "green", "learner": "yellow", "no": "red"},
    )


def _print_status(status: StatusBody, names: Mapping[str, str]) -> None:
    voters = sum(member["suffrage"] == "voter" for member in status["members"])
    print_fields(
        {
            "peer": f"{status['id']}  {status['peername']}",
            "role": f"{status['role']}, term {status['term']}"
            + _STANDINGS.get(status["standing"], ""),
            "leader": _leader(status),
            "quorum": f"{status['quorum']} of {voters} voters, "
            f"{status['voters_connected']} connected to this peer",
            "log": f"committed {status['commit_index']}, applied {status['applied_index']}, "
            f"on disk {status['durable_index']}, snapshot at {status['snapshot_index']}",
            "pins": _pins(status),
            "ipfs": _ipfs(status),
        }
        | ({"cluster": cluster_id} if (cluster_id := status.get("cluster_id")) else {})
    )
    click.echo()
    _print_members(status, names)
    if status["disk_full"]:
        warn("the disk is full: this peer stops storing new entries until there is free space")
    if search_error := status.get("search_error"):  # Earlier releases do not send it.
        warn(search_error)
    if status["standing"] in {"removed", "not-a-member"}:
        warn(
            "this peer is not a member of the cluster. Stop it, or add it again with `raft-node "
            "peers add` on a member. Its folder is kept."
        )
    if status["members"] and not status["configuration_committed"]:
        warn("the latest membership change is not committed yet")


def _leader(status: StatusBody) -> str:
    if status["leader"] is None:
        contact_s = status["last_leader_contact_s"]
        return "none known" + ("" if contact_s is None else f"; last contact {contact_s:.1f} s ago")
    return "this peer" if status["leader"] == status["id"] else status["leader"]


def _pins(status: StatusBody) -> str:
    if status["pins"] is None:
        return status["state_error"]
    text = str(status["pins"])
    if status["digest"]:
        text += f", digest {status['digest']}"
    if status["pins"] and status.get("ipfs_peers") == []:
        text += "; no peer stores the content"
    return text


def _ipfs(status: StatusBody) -> str:
    """Return what this peer does about the content of pins."""
    if status["ipfs_error"]:
        return f"this peer stores no content: {status['ipfs_error']}"
    text = f"responds; {status['queued_pins']} pins wait to be stored"
    if status["failed_pins"]:
        text += f", {status['failed_pins']} failed, the last one with: {status['pin_error']}"
    return text


def _row(member: MemberStatus, status: StatusBody, names: Mapping[str, str]) -> tuple[str, ...]:
    role = "learner" if member["suffrage"] == "staging" else member["suffrage"]
    contact_s = member["last_contact_s"]
    return (
        member["id"],
        names.get(member["id"], ""),
        "leader" if member["is_leader"] else role,
        "yes" if member["is_connected"] else "no",
        "-" if contact_s is None or member["is_self"] else f"{contact_s:.1f} s",
        "-" if member["match_index"] is None else str(member["match_index"]),
        _lag(member),
        _note(member, status),
    )


def _lag(member: MemberStatus) -> str:
    """Return the number of missing entries and the age of the oldest."""
    entries, seconds = member["lag_entries"], member["lag_s"]
    if entries is None:
        return "-"
    return f"{entries}, {seconds:.1f} s" if entries and seconds else str(entries)


def _note(member: MemberStatus, status: StatusBody) -> str:
    if member["is_self"]:
        return "this peer"
    if member["snapshot_bytes_total"]:
        sent, total = member["snapshot_bytes_sent"], member["snapshot_bytes_total"]
        return f"receiving a snapshot: {sent / _MIB:.1f} of {total / _MIB:.1f} MiB"
    if member["last_error"] or member.get("is_loading"):  # Earlier releases lack that field.
        return member["last_error"] or "loading a snapshot"
    if member["mode"] == "backing-off":
        return "not responding"
    if member["id"] == status["transfer_target"]:
        return "leadership is being transferred to it"
    return "becomes a voter once it has caught up" if member["suffrage"] == "staging" else ""
