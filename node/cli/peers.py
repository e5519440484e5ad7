"""``raft-node peers``, ``leader``, ``id`` and ``version``: the members of a running cluster."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import closing, suppress
from functools import cache
from typing import TYPE_CHECKING, Any, Final, cast

import click

from node.api.errors import ClusterError, OutcomeUnknown
from node.api.rounds import Line, with_missing_room
from node.cli.console import print_answer, print_json, print_styled, print_table, styled, warn
from node.cli.invocation import current_invocation
from node.cli.options import Options, api_options
from node.cli.rounds import STALL_TIMEOUT, count_of, read_round, run_rounds
from node.cli.status import find_overview, get_status
from node.errors import ExitCode, NodeError
from node.escaping import escape_controls

if TYPE_CHECKING:
    from node.client.json_client import JSONClient

COUNT_S: Final = 10.0
"""How long ``peers rm`` counts pins. A large pinset or a silent member must not hold up a removal."""


@click.command("id")
@api_options
def id_command(options: Options) -> None:
    """Show a running peer's ID, name and addresses."""
    with options.client() as client:
        peer = client.get("/id")
    _print_peer(peer, is_json=options.is_json)


@click.command("version")
@api_options
def version_command(options: Options) -> None:
    """Show a running peer's version."""
    with options.client() as client:
        version = client.get("/version")
    print_answer(version, str(version.get("version", "")), is_json=options.is_json)


@click.group("peers")
def peers_command() -> None:
    """List, add, promote, demote, drain and remove members of the cluster."""


@peers_command.command("ls")
@api_options
def peers_ls(options: Options) -> None:
    """List the IDs, names and roles of the members. `raft-node status` shows how they are.

    With --json, print each member's own description on a line, like ipfs-cluster-ctl.
    """
    with options.client() as client:
        if not options.is_json and (overview := find_overview(client)):
            members = overview["members"]
            print_table(
                ("id", "name", "role"),
                [(each["id"], each["name"], each["role"]) for each in members],
            )
            return
        for peer in _describe_members(client):
            _print_peer(peer, is_json=options.is_json)


@peers_command.command("add", short_help="Add a peer by its multiaddr or ID.")
@click.argument("peer", metavar="MULTIADDR|ID")
@api_options
def peers_add(options: Options, *, peer: str) -> None:
    """Add the peer at MULTIADDR (/ip4/.../tcp/.../p2p/ID), or a peer with a known address by its ID.

    The peer must be running and not belong to a cluster: create its folder with `raft-node init
    --wait`. The cluster changes only if the leader can connect to the peer. The peer then receives
    the log and becomes a voter once it has caught up. This command waits for that. A peer that does
    not respond is removed again. A non-voter that is added again stays one.

    Exit code 3 if the peer has not caught up within --timeout. `raft-node peers ls` shows its
    progress.
    """
    name = "peer_multiaddress" if peer.startswith("/") else "peer_id"
    peer_id = peer.rpartition("/")[2]
    with options.client() as client:
        try:
            added = client.change("POST", "/peers", body={name: peer})
        except ClusterError as error:
            raise _with_membership(error, client, peer_id) from error
        suffrages = _suffrages(client)
    name = f"{added.get('id')} {added.get('peername') or ''}".strip()
    # A Go daemon tells no suffrages, and adds only voters.
    suffrage = suffrages.get(str(added.get("id")), "") if suffrages else "voter"
    role = {"voter": "a voter", "nonvoter": "a non-voter"}.get(suffrage, "added")
    print_answer(added, f"{name} is {role}", is_json=options.is_json)


@peers_command.command("promote", short_help="Give a non-voter a vote.")
@click.argument("peer", metavar="ID|NAME")
@api_options
def peers_promote(options: Options, *, peer: str) -> None:
    """Make the member with this ID or name a voter, once it has caught up.

    The member must run. If it has not caught up within --timeout, it stays a non-voter, and the exit
    code is 1. This is refused under a Go leader.
    """
    _set_vote(options, peer, is_voter=True)


@peers_command.command("demote", short_help="Take the vote from a member.")
@click.argument("peer", metavar="ID|NAME")
@api_options
def peers_demote(options: Options, *, peer: str) -> None:
    """Make the member with this ID or name a non-voter. It still stores content and accepts writes.

    The member must run, and a majority of the other voters must work. A leader transfers its
    leadership first. This is refused under a Go leader, and for a Go member, which would not start
    again.
    """
    _set_vote(options, peer, is_voter=False)


def _set_vote(options: Options, peer: str, *, is_voter: bool) -> None:
    with options.client() as client:
        peer_id = _find_member(client, peer)
        client.change("POST" if is_voter else "DELETE", f"/raft/voters/{peer_id}")
    answer = {"id": peer_id, "suffrage": "voter" if is_voter else "nonvoter"}
    role = "a voter" if is_voter else "a non-voter"
    print_answer(answer, f"{peer} is {role}", is_json=options.is_json)


@peers_command.command("drain", short_help="Move a member's content to other members.")
@click.argument("peer", metavar="ID|NAME")
@click.option("--cancel", is_flag=True, help="Let the member take new pins again.")
@STALL_TIMEOUT
@api_options
def peers_drain(options: Options, *, peer: str, cancel: bool, stall_timeout: float | None) -> None:
    """Move the content of the member with this ID or name to other members.

    The member takes no new pins from now on, and keeps each copy until its new holders store it.
    Exit code 0 means that the member may be removed. If this command is interrupted, run it again
    on any member.

    --cancel moves nothing back, and moves that have begun are completed.
    """
    with options.client() as client:
        peer_id = _find_member(client, peer)
        path = f"/raft/drain/{peer_id}"
        if cancel:
            client.change("DELETE", path)
            answer = {"id": peer_id, "draining": False}
            print_answer(answer, f"{peer} takes new pins again", is_json=options.is_json)
            return
        unfinished = (
            f"do not remove {peer} yet. Run this command again to continue, or with --cancel"
        )
        current_invocation().advice = f"The drain may be unfinished: {unfinished}"
        last = run_rounds(client, "POST", path, options, stall_s=stall_timeout)
        _warn_of_leftovers(client, peer_id)
    if last["warning"]:
        warn(last["warning"])
    if not last["is_done"]:
        left = f"{count_of(last['unfinished'])} left"
        raise NodeError(f"{with_missing_room(left, last.get('missing_bytes', 0))}: {unfinished}")
    if not options.is_json:
        click.echo(f"{peer} is drained and may be removed: raft-node peers rm {peer_id}")


def _warn_of_leftovers(client: JSONClient, peer: str) -> None:
    with suppress(NodeError):  # The result of the drain is known all the same.
        overview = find_overview(client)
        for member in overview["members"] if overview else ():
            if member["id"] == peer and (count := member.get("leftovers")):
                warn(
                    f"the member has {count_of(count, 'leftover')} outside of the pinset. To move them, "
                    "run `raft-node pin leftovers --adopt` there, and drain it again"
                )


@peers_command.command("rm", short_help="Remove a peer, whether it runs or not.")
@click.argument("peer", metavar="ID|NAME")
@api_options
def peers_rm(options: Options, *, peer: str) -> None:
    """Remove the peer with this ID or name from the cluster, whether it runs or not.

    Run `raft-node peers drain` first. This command says how many pins no other member stores, but
    removes the peer all the same. It refuses to remove a voter if the other voters would have no
    working majority: remove those that are down first.

    The peer's folder is not changed. The peer can be added again, with this folder or an empty one.
    If the leader is removed, another peer becomes the leader.
    """
    with options.client() as client:
        peer = _find_member(client, peer)
        counted = _count_pins_without(client, peer)
        client.change("DELETE", f"/peers/{peer}")
    is_exact = counted.get("is_complete", False)
    elsewhere = counted.get("allocated_elsewhere", 0)
    count = counted.get("without_copy", 0) - elsewhere
    answer = {"id": peer, "removed": True, "pins_without_holder": count if is_exact else None}
    print_answer(answer, f"{peer} is removed", is_json=options.is_json)
    advice = (
        "Keep the removed peer and its IPFS daemon running, and run `raft-node pin repair --wait`. If "
        "no block arrives, add the peer again with `raft-node peers add`, and drain it first"
    )
    if count:
        warn(f"{'' if is_exact else 'at least '}{count_of(count)} left without a holder. {advice}")
    elif not is_exact:
        warn(f"could not count the pins that are left without a holder. {advice}")
    elif not options.is_json:
        click.echo("0 pins left without a holder", err=True)
    if elsewhere:
        warn(
            f"no copy is confirmed of {count_of(elsewhere)} of other holders. Keep the removed peer's "
            "IPFS daemon if it may be their source; see `raft-node pin status --filter error,queued`"
        )


def _count_pins_without(client: JSONClient, peer: str) -> Line:
    """Count the pins that no member but ``peer`` stores, as far as that is possible in time."""
    limit_s = min(COUNT_S, client.timeout_s)
    deadline = time.monotonic() + limit_s
    counted: Line = {}
    steps = read_round(client, "GET", f"/raft/drain/{peer}", timeout_s=limit_s)
    with suppress(NodeError), closing(steps):
        while time.monotonic() < deadline and not counted.get("is_complete"):
            counted = next(steps)
    return counted


@click.group("leader")
def leader_command() -> None:
    """Transfer leadership to another peer."""


@leader_command.command("transfer", short_help="Make another peer the leader.")
@click.argument("peer", metavar="[ID|NAME]", default="")
@api_options
def leader_transfer(options: Options, *, peer: str) -> None:
    """Make the peer with this ID or name the leader; by default the voter with the longest log.

    Any member can be asked. Under a Go leader, ask the peer that shall lead. Writes are delayed by some
    tens of milliseconds. Exit code 1 if the peer did not become the leader.
    """
    with options.client() as client:
        target = {"to": _find_member(client, peer)} if peer else None
        answer = client.change("POST", "/raft/leader/transfer", target)
    print_answer(answer, f"{answer.get('leader')} is the leader", is_json=options.is_json)


def _describe_members(client: JSONClient) -> list[dict[str, object]]:
    """Return each member's description of itself."""
    return list(client.stream("/peers"))


def _find_member(client: JSONClient, text: str) -> str:
    return find_members(client, [text])[0]


def find_members(client: JSONClient, texts: Sequence[str]) -> list[str]:
    """Return the peer ID for each text, which is an ID or the name of one member.

    Raises:
        click.UsageError: a text is neither, or several members have that name.

    """
    from keys.errors import InvalidPeerID
    from keys.peer_id import PeerID

    members = cache(lambda: _describe_members(client))

    def find(text: str) -> str:
        try:
            return str(PeerID.parse(text))
        except InvalidPeerID:
            found = [str(each["id"]) for each in members() if each.get("peername") == text]
        if len(found) == 1 and text:
            return found[0]
        problem = (
            f"the name of {len(found)} members" if found else "not a peer ID or a member's name"
        )
        raise click.UsageError(f"{text!r} is {problem}; use an ID from `raft-node peers ls`")

    return [find(text) for text in texts]


def _suffrages(client: JSONClient) -> dict[str, str]:
    """Return the suffrage of each member by its ID; nothing if the daemon does not tell."""
    with suppress(NodeError):
        if status := get_status(client):
            return {member["id"]: member["suffrage"] for member in status["members"]}
    return {}


def _with_membership(error: ClusterError, client: JSONClient, peer: str) -> ClusterError:
    """Return ``error``. If the outcome is unknown, add whether ``peer`` is a member now."""
    if error.exit_code is not ExitCode.OUTCOME_UNKNOWN:
        return error
    if not (members := _suffrages(client)):
        return error
    if peer not in members:
        now = "it is not a member now"
    elif members[peer] == "voter":
        now = "it is a voter now"
    elif members[peer] == "nonvoter":
        now = "it is a non-voter"
    else:
        now = "it has no vote. It gets one only if it catches up, and is removed if it does not respond"
    return OutcomeUnknown(f"{error}; {now}: see `raft-node peers ls`", status=error.status)


def _print_peer(peer: dict[str, object], *, is_json: bool) -> None:
    """Print a peer in the format of ipfs-cluster-ctl."""
    if is_json:
        print_json(peer)
        return
    others = len(cast("list[str]", peer.get("cluster_peers") or [])) - 1
    name = escape_controls(str(peer.get("peername", "")))
    head = f"{styled(escape_controls(str(peer['id'])), 'bold')} | {name}"
    if peer.get("error"):
        print_styled(f"{head} | {styled('ERROR', 'red')}: {escape_controls(str(peer['error']))}")
        return
    print_styled(f"{head} | Sees {max(others, 0)} other peers")
    ipfs = cast("dict[str, Any]", peer.get("ipfs") or {})
    title = f"IPFS ERROR: {ipfs['error']}" if ipfs.get("error") else f"IPFS: {ipfs.get('id', '')}"
    for heading, addresses in (
        ("Addresses:", peer.get("addresses")),
        (title, ipfs.get("addresses")),
    ):
        click.echo(f"  > {escape_controls(heading)}")
        for address in cast("list[str]", addresses or []):
            click.echo(f"    - {escape_controls(address)}")
