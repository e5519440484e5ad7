"""``raft-node migrate``: convert a peer's folder between ipfs-cluster-service and this program."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

import click

from node.cli.console import print_fields, print_json, warn
from node.cli.folder_owner import owned
from node.cli.from_crdt import from_crdt_command
from node.cli.options import Options, folder_options
from node.cli.recovery import members_in_json, progress_lines, storage_errors
from node.config.file_status import is_dir

if TYPE_CHECKING:
    from node.migration.steps import Direction, Migration
    from node.migration.summary import FolderSummary


_DRY_RUN = click.option(
    "--dry-run", "-n", is_flag=True, help="Show what would be done, and change nothing."
)


@click.group("migrate")
def migrate_command() -> None:
    """Convert the folder of an IPFS Cluster (Go) peer for this program, or back.

    The peer must be stopped. It keeps its ID, its vote and its log. The old data is kept as a backup.
    """


migrate_command.add_command(from_crdt_command)


@migrate_command.command("from-go", short_help="Convert a Go peer for this program.")
@click.argument("folder", type=click.Path(file_okay=False), metavar="FOLDER")
@_DRY_RUN
@folder_options
def from_go_command(options: Options, *, folder: str, dry_run: bool) -> None:
    """Convert the ipfs-cluster-service peer in FOLDER (usually ~/.ipfs-cluster) for this program.

    Converts FOLDER in place, or into the new folder given with -c. It first runs the checks of the daemon,
    with the CLUSTER_* variables that it is given, and asks the IPFS daemon. If the command is interrupted,
    run it again.
    """
    _migrate("from-go", folder, options.config, options, dry_run=dry_run)


@migrate_command.command("to-go", short_help="Convert a peer of this program for Go.")
@click.argument("target", type=click.Path(file_okay=False), metavar="[FOLDER]", required=False)
@_DRY_RUN
@folder_options
def to_go_command(options: Options, *, target: str | None, dry_run: bool) -> None:
    """Convert the peer in the folder given with -c for ipfs-cluster-service.

    Converts the folder in place, or into the new folder FOLDER. It prepares a managed Kubo to run by
    itself, and prints the commands for that. If the command is interrupted, run it again.
    """
    _migrate("to-go", options.config, target, options, dry_run=dry_run)


def _migrate(
    direction: Direction, source: str | None, new: str | None, options: Options, *, dry_run: bool
) -> None:
    import os
    import time
    from pathlib import Path

    from node.cli.go_peer_check import check_go_peer
    from node.config import Folder, load_config
    from node.errors import FolderError
    from node.kubo.handover import plan_handover
    from node.migration.from_go import migrate_from_go
    from node.migration.go_checks import check_settings_for_go
    from node.migration.go_settings import check_variables_for_go
    from node.migration.peer_folder import read_peer_folder
    from node.migration.steps import find_unfinished, resume
    from node.migration.to_go import migrate_to_go
    from raft_over_libp2p.storage.filesystem import RealFileSystem
    from raft_over_libp2p.storage.read_only import ReadOnlyFileSystem

    fs = ReadOnlyFileSystem() if dry_run else RealFileSystem()
    folder = owned(Folder(Path(os.path.realpath(Folder.find(source).path))), only_reads=dry_run)
    if not is_dir(folder.path):
        raise FolderError(f"{folder.path} is not a folder. Nothing was changed.")
    base = str(folder.path)
    target = os.path.realpath(Path(new).expanduser()) if new else None
    if target == base:
        target = None
    started_s = time.monotonic()
    unchanged = "The old data is unchanged."
    with storage_errors(disk_full=unchanged, disk_failed=unchanged), progress_lines():
        if dry_run and (unfinished := find_unfinished(fs, base)) is not None:
            raise FolderError(
                f"{base}: `migrate {unfinished.direction}`, begun at {unfinished.stamp}, is not "
                "finished. Nothing was changed. Run that command without --dry-run to finish it."
            )
        resumed = None if dry_run else resume(fs, base, direction, target)
        if resumed is not None:
            _print_resumed(resumed, options)
            return
        if direction == "to-go" and _print_steps_again(base, target, options):
            return
        warnings, content = check_go_peer(folder, {}) if direction == "from-go" else ([], "")
        peer = read_peer_folder(folder, os.environ)
        stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        if direction == "to-go":
            check_variables_for_go(os.environ)
            config = load_config(folder)
            check_settings_for_go(config, os.environ, f"{target}/raft" if target else peer.raft)
            kubo = plan_handover(config)
            summary, migration = migrate_to_go(
                RealFileSystem(), peer, target, stamp, kubo=kubo, is_rehearsal=dry_run
            )
        else:
            summary, migration = migrate_from_go(fs, peer, target, stamp, is_rehearsal=dry_run)
    took_s = time.monotonic() - started_s
    summary.notes.extend(warnings)
    _print_result(summary, migration, options, content, dry_run=dry_run, took_s=took_s)


def _print_steps_again(base: str, target: str | None, options: Options) -> bool:
    """If an earlier ``to-go`` has handed a managed Kubo over, print its steps, and return True."""
    from node.cli.go_steps import earlier_steps_for_go

    if not (steps := earlier_steps_for_go(base, target)):
        return False
    if options.is_json:
        print_json({"direction": "to-go", "folder": target or base, "next_steps": steps})
    else:
        print_fields({"finished": "this peer was converted before; nothing was changed", **steps})
    return True


def _print_resumed(migration: Migration, options: Options) -> None:
    if options.is_json:
        resumed = {"id": migration.peer_id, "resumed": migration.stamp}
        print_json({**resumed, **_paths(migration), "next_steps": _next_steps(migration)})
        return
    print_fields(
        {
            "peer ID": migration.peer_id,
            "finished": f"the migration begun at {migration.stamp}",
            "backup": migration.backup,
            **_next_steps(migration),
        }
    )


def _print_result(
    summary: FolderSummary,
    migration: Migration,
    options: Options,
    content: str,
    *,
    dry_run: bool,
    took_s: float,
) -> None:
    for note in summary.notes:
        warn(note)
    if options.is_json:
        print_json(_as_json(summary, migration, dry_run=dry_run, took_s=took_s))
        return
    state, pins = summary.state, summary.pins
    snapshot, vote = state.snapshot, state.hard_state.vote
    fields = {
        "peer ID": summary.peer_id,
        "term": f"{state.hard_state.term}, " + (f"voted for {vote}" if vote else "no vote cast"),
        "snapshot": f"{snapshot.snapshot_id}: {snapshot.size_bytes} bytes, {pins.in_snapshot} pins"
        if snapshot
        else "none",
        "log": f"{state.entry_count} entries, {state.first_index} to {state.last_index}, "
        f"{state.entry_bytes} bytes"
        if state.entry_count
        else f"no entries after {state.last_index}",
        "pins": f"{pins.with_log}, if the whole log is committed",
        "raft.db": f"{state.store_bytes} bytes",
    }
    if migration.direction == "from-go":
        fields["content"] = content
        fields["settings"] = (
            "service.json is kept, including the settings of IPFS, metrics and allocation"
        )
    for number, server in enumerate(state.configuration.servers, start=1):
        own = " (this peer)" if server.id == summary.peer_id else ""
        fields[f"member {number}"] = f"{server.id} {server.suffrage.name.lower()}{own}"
    if dry_run:
        steps = [f"build {migration.staged} and verify it", *migration.describe_steps()]
        fields.update({f"step {number}": step for number, step in enumerate(steps, start=1)})
        fields["dry run"] = "nothing was changed"
    else:
        fields["verified"] = "term, vote, snapshot and every entry equal the old data"
        fields["took"] = f"{took_s:.2f} s"
        fields["backup"] = migration.backup
        fields |= _next_steps(migration)
    print_fields(fields)


def _as_json(
    summary: FolderSummary, migration: Migration, *, dry_run: bool, took_s: float
) -> dict[str, object]:
    state, snapshot = summary.state, summary.state.snapshot
    return {
        "id": summary.peer_id,
        "term": state.hard_state.term,
        "vote": state.hard_state.vote,
        "snapshot": snapshot.snapshot_id if snapshot else None,
        "snapshot_bytes": snapshot.size_bytes if snapshot else 0,
        "first_index": state.first_index,
        "last_index": state.last_index,
        "entries": state.entry_count,
        "entry_bytes": state.entry_bytes,
        "store_bytes": state.store_bytes,
        "pins_in_snapshot": summary.pins.in_snapshot,
        "pins": summary.pins.with_log,
        "members": members_in_json(state.configuration),
        "notes": summary.notes,
        "dry_run": dry_run,
        "seconds": round(took_s, 3),
        **_paths(migration),
        "next_steps": {} if dry_run else _next_steps(migration),
    }


def _paths(migration: Migration) -> dict[str, object]:
    return {
        "direction": migration.direction,
        "folder": migration.target or migration.base,
        "backup": migration.backup,
        "steps": migration.describe_steps(),
    }


def _next_steps(migration: Migration) -> dict[str, str]:
    """Return what the operator does after the finished ``migration``, in order."""
    from node.cli.go_steps import steps_for_go

    if migration.direction == "from-go":
        return {"next": f"raft-node daemon -c {shlex.quote(migration.target or migration.base)}"}
    return steps_for_go(migration.base, migration.target)
