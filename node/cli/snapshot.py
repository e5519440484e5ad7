"""``raft-node snapshot``: save, check and restore a backup of the cluster."""

from __future__ import annotations

import shutil
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import redirect_stdout
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING

import click

from node import limits
from node.api.errors import ClusterError
from node.cli.console import new_console, print_fields, print_json, progress_bar, warn
from node.cli.export_target import export_target, is_same_stream, write_errors
from node.cli.folder_owner import owned
from node.cli.options import Options, api_options, folder_options
from node.cli.recovery import members_in_json, progress_lines, storage_errors
from node.errors import NodeError

if TYPE_CHECKING:
    from node.client.json_client import JSONClient
    from node.maintenance.recover import SnapshotContents


@click.group("snapshot")
def snapshot_command() -> None:
    """Save, check and restore a backup of the cluster."""


@snapshot_command.command("save", short_help="Save the pinset and the members to a file.")
@click.argument("file", metavar="FILE|-", type=click.Path(readable=False, allow_dash=True))
@click.option("--stale", is_flag=True, help="Accept that the latest writes are missing.")
@api_options
def save_command(options: Options, *, file: str, stale: bool) -> None:
    """Save the pinset and the list of members to FILE, which is replaced.

    The snapshot contains every write that was acknowledged before. Without a leader, use --stale to
    save this peer's own copy.

    FILE may be a link, a pipe, or - for standard output. A pipe gets the backup after it was verified in
    a temporary file in TMPDIR.

    FILE contains neither the pinned content, nor the peers' private keys and the cluster's secret.
    """
    with options.client() as client, export_target(file, reader_wait_s=client.timeout_s) as target:
        report = sys.stderr if is_same_stream(target, sys.stdout) else sys.stdout
        if isinstance(target, Path):
            contents = _save(client, target, is_stale=stale)
        elif target.isatty():
            raise click.UsageError("a backup is no text for a terminal; give a file, or use a pipe")
        else:
            with tempfile.TemporaryDirectory(prefix="raft-node-") as folder:
                copy = Path(folder, "backup.tar")
                contents = _save(client, copy, is_stale=stale)
                verified = copy.open("rb")
            # The copy has no name by now, so a kill during a slow write leaves nothing behind.
            with verified, write_errors(file):
                shutil.copyfileobj(verified, target)
    with redirect_stdout(report):
        _print_contents(contents, options, {"saved": "standard output" if file == "-" else file})


def _save(client: JSONClient, file: Path, *, is_stale: bool) -> SnapshotContents:
    from node.maintenance.recover import inspect

    with (
        storage_errors(disk_full=""),
        progress_lines(),
        new_console().status("the peer is writing its snapshot") as status,
    ):
        try:
            _download(client, file, status.stop, is_stale=is_stale)
        except ClusterError as error:
            if is_stale or error.status != HTTPStatus.SERVICE_UNAVAILABLE:
                raise
            message = f"{error}. Use --stale to save this peer's own copy of the pins."
            raise NodeError(message, error.exit_code) from error
        status.update("verifying the file")
        status.start()
        return inspect(file)


def _download(
    client: JSONClient, file: Path, started: Callable[[], None], *, is_stale: bool
) -> None:
    from node.maintenance.snapshot_file import write_snapshot_file

    query = {
        "consistency": "local" if is_stale else "linearizable",
        "timeout": f"{client.timeout_s:f}s",
    }
    with client.download("/raft/snapshot", query, timeout_s=limits.SNAPSHOT_S) as (size, parts):
        started()
        write_snapshot_file(file, _with_progress(size, parts), size)


def _with_progress(size: int, parts: Iterator[bytes]) -> Iterator[bytes]:
    with progress_bar(size, is_bytes=True) as advance:
        for part in parts:
            yield part
            advance(len(part))


@snapshot_command.command("inspect")
@click.argument("snapshot", metavar="FILE", type=click.Path(path_type=Path))
@click.option("--pins", is_flag=True, help="List the pins, one in JSON per line.")
@folder_options
def inspect_command(options: Options, *, snapshot: Path, pins: bool) -> None:
    """Verify the checksums of FILE, and show what it contains.

    FILE can also be a folder of raft/snapshots. `raft-node pin import` reads the list of --pins.
    """
    from node.maintenance.recover import inspect, saved_pins
    from pinstate.pin_json import pin_to_json

    with storage_errors(), progress_lines():
        if pins:
            for pin in saved_pins(snapshot):
                print_json(pin_to_json(pin))
            return
        contents = inspect(snapshot)
    _print_contents(contents, options, {"checksum": "correct"})


def _print_contents(contents: SnapshotContents, options: Options, fields: dict[str, str]) -> None:
    from datetime import UTC, datetime

    snapshot = contents.snapshot
    taken_ms = int(contents.snapshot_id.rpartition("-")[2])
    taken_at = datetime.fromtimestamp(taken_ms // 1000, UTC).isoformat().replace("+00:00", "Z")
    if options.is_json:
        print_json(
            {
                "id": contents.snapshot_id,
                "peer": contents.saved_by or None,
                "taken_at": taken_at,
                "index": snapshot.index,
                "term": snapshot.term,
                "members": members_in_json(snapshot.configuration),
                "pins": contents.pins,
                "size_bytes": contents.size_bytes,
            }
        )
        return
    fields |= {
        "taken": f"{taken_at}, up to entry {snapshot.index} of term {snapshot.term}",
        "pins": f"{contents.pins}, in {contents.size_bytes} bytes",
    }
    if contents.saved_by:
        fields["saved by"] = contents.saved_by
    for number, server in enumerate(snapshot.configuration.servers, start=1):
        fields[f"member {number}"] = f"{server.id} {server.suffrage.name.lower()}"
    print_fields(fields)


@snapshot_command.command("restore")
@click.argument("snapshot", metavar="FILE", type=click.Path(path_type=Path))
@folder_options
def restore_command(options: Options, *, snapshot: Path) -> None:
    """Start a new cluster with the pins in FILE.

    Use this if the data of all peers is lost, or to copy a cluster. If one peer still has its data,
    use `raft-node recover-cluster` instead, which also keeps the log.

    FILE is from `raft-node snapshot save`, or a folder such as
    raft/snapshots/2-1731-1763890000000 of a Python or Go peer. Create the new peer's folder with
    `raft-node init` first. This peer becomes the only member. Add other peers as usual.
    Then run `raft-node pin repair`, because the pins are still allocated to the old members.

    Do not add peers that still have Raft data of the old cluster: their pins could differ. Empty
    their folders first.
    """
    from node.maintenance.recover import restore

    with storage_errors(), progress_lines():
        peer = restore(owned(options.folder()), snapshot)
    if peer.pins_with_expiry:
        warn(
            f"{peer.pins_with_expiry} of the pins expire at the time in the backup, even if they were "
            "extended after it. `raft-node snapshot inspect --pins` lists the times"
        )
    if options.is_json:
        print_json(
            {
                "id": peer.peer_id,
                "data_folder": peer.data_folder,
                "index": peer.snapshot.index,
                "term": peer.snapshot.term,
                "pins": peer.pins,
            }
        )
        return
    print_fields(
        {
            "peer ID": peer.peer_id,
            "state": f"{peer.pins} pins, up to entry {peer.snapshot.index}",
            "cluster": "new, with this peer as its only member",
            "next": "raft-node daemon" + (f" -c {options.config}" if options.config else ""),
            "then": "add the other peers, and run `raft-node pin repair` to give the pins new holders",
        }
    )
