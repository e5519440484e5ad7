"""``raft-node state``: export, replace or reset the pinset of a stopped peer."""

from __future__ import annotations

import sys
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

import click

from node import limits
from node.cli.console import print_fields, print_json, warn
from node.cli.export_target import export_target, write_errors
from node.cli.folder_owner import as_owner, owned
from node.cli.list_options import dialect_of, dialect_options
from node.cli.options import Options, folder_option, folder_options
from node.cli.recovery import progress_lines, storage_errors

if TYPE_CHECKING:
    from node.maintenance.imported_pins import PinTally

_FORCE = click.option("--force", "-f", is_flag=True, help="Do not ask for confirmation.")
_FACTOR = click.IntRange(-1, 2**31 - 1)
RUN_AGAIN = "No Raft data is lost. Fix the cause, then run the same command again."


@click.group("state")
def state_command() -> None:
    """Export, replace or reset the pinset of a stopped peer.

    These commands delete no Raft data, and unpin no content. For a running cluster, use
    `raft-node snapshot save` and `raft-node pin import`.
    """


@state_command.command("export", short_help="Write the pins of a stopped peer.")
@click.option(
    "--file",
    "-f",
    type=click.Path(dir_okay=False, readable=False, allow_dash=True),
    default="-",
    metavar="FILE",
    help="Replace FILE when the export is complete. It may also be a link or a pipe [-, standard output].",
)
@folder_option
def export_command(options: Options, *, file: str) -> None:
    """Write the pins of a stopped Python or Go peer, one in JSON per line.

    The export has the newest snapshot and all entries of the log, committed or not. Both this program
    and ipfs-cluster-service can import it.
    """
    from node.maintenance.state_export import stored_pins
    from node.maintenance.whole_file import write_whole_file

    folder = options.folder()
    with storage_errors(), progress_lines(), ExitStack() as held:
        target = held.enter_context(
            export_target(file, reader_wait_s=limits.MAX_OPERATION_TIMEOUT_S)
        )
        with as_owner(folder, only_reads=True):  # The export itself belongs to the caller.
            stored = held.enter_context(stored_pins(folder))
        with write_errors(file):
            if isinstance(target, Path):
                write_whole_file(target, stored.lines())
            else:
                target.writelines(stored.lines())
        count = len(stored.pinset)
    if not stored.is_certain:
        warn(
            "the export lacks the writes that this peer has missed, and may include last writes that "
            "were never committed"
        )
    click.echo(f"exported {count} pins", err=True)


def _peer_ids(_context: click.Context, _option: click.Parameter, text: str) -> tuple[bytes, ...]:
    from keys.errors import InvalidPeerID
    from keys.peer_id import PeerID

    try:
        peers = [PeerID.parse(part.strip()) for part in text.split(",") if part.strip()]
    except InvalidPeerID as error:
        raise click.BadParameter(
            f"{error}. A stopped peer knows no names of members, so give peer IDs"
        ) from error
    return tuple(dict.fromkeys(peer.multihash for peer in peers))


@state_command.command("import")
@click.argument("file", metavar="[FILE]", type=click.File("rb"), default="-")
@_FORCE
@click.option("--replication", type=_FACTOR, default=0, metavar="N", help="Sets --rmin and --rmax.")
@click.option(
    "--replication-min",
    "--rmin",
    type=_FACTOR,
    default=0,
    metavar="N",
    help="Give all pins this minimum of holders; -1 means all members.",
)
@click.option(
    "--replication-max",
    "--rmax",
    type=_FACTOR,
    default=0,
    metavar="N",
    help="Give all pins this maximum of holders.",
)
@click.option(
    "--allocations",
    "--allocs",
    default="",
    callback=_peer_ids,
    metavar="IDS",
    help="Allocate all pins to these peer IDs, separated by commas.",
)
@dialect_options
@folder_options
def import_command(
    options: Options,
    *,
    file: BinaryIO,
    force: bool,
    replication: int,
    replication_min: int,
    replication_max: int,
    allocations: tuple[bytes, ...],
    **flags: object,
) -> None:
    """Start a new cluster with the pins in FILE or on standard input.

    FILE is from `state export` of this program or of ipfs-cluster-service. It is checked before anything
    is changed. The old Raft data is kept as a backup. Content that FILE lacks stays pinned, as leftovers.

    This peer becomes the only member, so import on one peer only. On each of the others, run
    `raft-node state cleanup`, and then `raft-node daemon --bootstrap ADDRESS`.
    """
    from node.maintenance.export_files import ExportFile, Overrides
    from node.maintenance.state_reset import import_pins

    if not (force or options.force):
        if file is sys.stdin.buffer and not file.isatty():
            raise click.UsageError("standard input has the pins, so confirm with --force")
        _confirm(options, "starts a new cluster, with the imported pins in place of its own")
    overrides = Overrides(
        replication_min=replication or replication_min,
        replication_max=replication or replication_max,
        allocations=allocations,
    )
    export = ExportFile(file, warn, overrides, dialect_of(flags))
    with storage_errors(disk_full=RUN_AGAIN, disk_failed=RUN_AGAIN), progress_lines():
        reset, tally = import_pins(owned(options.folder()), export)
    warn_about_pins(tally)
    if reset.remembers_cluster:
        warn(
            "the other peers are no members of the new cluster. Do not import on them: each import "
            "starts a cluster of its own"
        )
    backup = str(reset.backup) if reset.backup else None
    if options.is_json:
        print_json({"id": reset.peer_id, "pins": tally.pins, "backup": backup})
        return
    print_fields(
        {
            "peer ID": reset.peer_id,
            "state": f"{tally.pins} pins",
            "cluster": "new, with this peer as its only member",
            "backup": backup or "none; the peer had no Raft data",
            "next": options.folder().command("daemon"),
            "then": "on each other peer: `raft-node state cleanup`, and `raft-node daemon --bootstrap "
            "ADDRESS` with this peer's address",
        }
    )


def warn_about_pins(tally: PinTally) -> None:
    """Warn about imported pins that have expired or have too few allocations."""
    if tally.expired:
        warn(f"{tally.expired} pins have expired. They will be removed, and their content stays")
    if tally.short_of_holders:
        warn(
            f"{tally.short_of_holders} pins have too few allocations. When all peers have joined, run "
            "`raft-node pin repair`"
        )


@state_command.command("cleanup", short_help="Rename the Raft data to a backup.")
@_FORCE
@click.option(
    "--forget-cluster",
    is_flag=True,
    help="Let the next start found a cluster, although the old one had other members. Use this only "
    "if none of them keeps its data.",
)
@folder_options
def cleanup_command(options: Options, *, force: bool, forget_cluster: bool) -> None:
    """Rename the Raft data to a backup, so that the peer starts without pins and members.

    If the peer was its cluster's only member, its next start is like its first. Otherwise it joins a
    cluster, and founds none. It cannot vote in its old cluster until that has removed it.
    """
    from node.maintenance.state_reset import clean_up
    from node.tracker.ownership.pin_record import recorded_index

    def applied_from_log(name: str) -> int:
        folder = options.folder()
        return max(recorded_index(record, name) for record in (folder.ipfs_pins, folder.store_pins))

    if not (force or options.force):
        _confirm(options, "forgets its pins, its members and its votes")
    with storage_errors(disk_full=RUN_AGAIN, disk_failed=RUN_AGAIN):
        reset = clean_up(
            owned(options.folder()),
            forgets_cluster=forget_cluster,
            applied_from_log=applied_from_log,
        )
    backup = str(reset.backup) if reset.backup else None
    if options.is_json:
        print_json({"id": reset.peer_id, "backup": backup, "must_join": reset.remembers_cluster})
        return
    fields = {"peer ID": reset.peer_id, "backup": backup or "none; the peer had no Raft data"}
    start = options.folder().command("daemon")
    if reset.remembers_cluster:
        fields["first"] = (
            f"if the old cluster goes on, run `raft-node peers rm {reset.peer_id}` there"
        )
        fields["next"] = (
            f"{start} --bootstrap ADDRESS, with the address of a member; with --founders, omit the flag"
        )
        fields["or"] = (
            "if no peer keeps its data, repeat this with --forget-cluster to found a cluster"
        )
    else:
        fields["next"] = start
    fields["to join"] = (
        f"another cluster, run `{options.folder().command('init --force --join ADDRESS')}` before "
        "the daemon starts"
    )
    if backup:
        fields["content"] = (
            "stays in this peer's IPFS daemon. If the peer goes on using that one, "
            f"`{options.folder().command('pin leftovers')}` lists what its new cluster does not pin"
        )
    print_fields(fields)


def _confirm(options: Options, effect: str) -> None:
    folder = options.folder()
    folder.check_initialised()
    click.confirm(f"The peer in {folder.path} {effect}. Continue?", abort=True, err=True)


@state_command.command("crdt", hidden=True, context_settings={"ignore_unknown_options": True})
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED, expose_value=False)
def crdt_command() -> None:
    """Refuse Go's commands for the CRDT store."""
    raise click.UsageError(
        "this program has no CRDT store. Use `ipfs-cluster-service state crdt` for a Go peer, or "
        "`raft-node migrate from-crdt` to convert it."
    )
