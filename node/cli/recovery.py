"""``raft-node recover-cluster``: continue after the loss of most voters."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING

import click

from node.cli.console import print_fields, print_json, warn
from node.cli.folder_owner import owned
from node.cli.options import Options, folder_options
from node.escaping import escape_controls

if TYPE_CHECKING:
    from node.maintenance.recover import Recovery
    from raft_over_libp2p.types import Configuration


@click.command("recover-cluster")
@click.argument("peers_json", metavar="PEERS_JSON")
@click.option("--dry-run", "-n", is_flag=True, help="Show what would be done, and change nothing.")
@folder_options
def recover_cluster_command(options: Options, *, peers_json: str, dry_run: bool) -> None:
    """Make the peers in the file PEERS_JSON the only members, without the consent of a majority.

    Use this only if most voters are permanently lost. Acknowledged writes may be lost with them.

    Stop all remaining peers. Run this command in the folder of each one with the same file. Then
    start them in any order. They wait until all voters run, and elect the one with the newest log.
    The file has the format of hashicorp/raft: [{"id": "12D3...", "address": "12D3..."}, ...].
    """
    from node.maintenance.recover import recover

    with storage_errors(), progress_lines():
        folder = owned(options.folder(), only_reads=dry_run)
        recovery = recover(folder, peers_json, is_rehearsal=dry_run)
    _print_recovery(recovery, options, dry_run=dry_run)


def _print_recovery(recovery: Recovery, options: Options, *, dry_run: bool) -> None:
    recovered = recovery.recovered
    snapshot = recovered.snapshot
    for voter in snapshot.configuration.voters:
        if recovered.previous.has(voter) and not recovered.previous.is_voter(voter):
            warn(f'{voter} had no vote and gets one, because the file lacks "non_voter": true')
    if options.is_json:
        print_json(
            {
                "id": recovery.peer_id,
                "data_folder": recovery.data_folder,
                "index": snapshot.index,
                "term": snapshot.term,
                "entries_applied": recovered.entries_applied,
                "previous": list(recovered.previous.ids),
                "members": members_in_json(snapshot.configuration),
                "dry_run": dry_run,
            }
        )
        return
    warn(
        "acknowledged writes are lost if only the lost peers had them, and writes that were never "
        "committed may be included"
    )
    fields = {
        "peer ID": recovery.peer_id,
        "state": f"up to entry {snapshot.index} of term {snapshot.term}, including "
        f"{recovered.entries_applied} entries of the log, committed or not",
    }
    for number, member in enumerate(recovered.previous.ids, start=1):
        fields[f"old member {number}"] = str(member)
    for number, server in enumerate(snapshot.configuration.servers, start=1):
        own = " (this peer)" if server.id == recovery.peer_id else ""
        fields[f"new member {number}"] = f"{server.id} {server.suffrage.name.lower()}{own}"
    if dry_run:
        fields["dry run"] = "nothing was changed"
    else:
        fields["written"] = f"a snapshot in {recovery.data_folder}/snapshots; the log is empty"
        fields["next"] = "run this command on every remaining voter, then start all of them"
        fields["then"] = "run `raft-node pin repair` to replace the lost holders"
    print_fields(fields)


@contextmanager
def progress_lines() -> Iterator[None]:
    """Print the lines that long work on a snapshot or a pinset logs, on standard error."""
    import logging

    class Printer(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            click.echo(escape_controls(record.getMessage()), err=True)

    printer = Printer()
    with ExitStack() as undo:
        for name in ("raft_over_libp2p.storage.progress", "node.pinset.loading"):
            logger = logging.getLogger(name)
            undo.callback(logger.setLevel, logger.level)
            undo.callback(logger.removeHandler, printer)
            logger.setLevel(logging.INFO)
            logger.addHandler(printer)
        yield


@contextmanager
def storage_errors(
    *, disk_full: str = "Nothing was changed.", disk_failed: str = ""
) -> Iterator[None]:
    """Raise each ``StorageError`` of the block as a ``NodeError`` with the right exit code.

    The message after a full or failed disk ends with ``disk_full`` or ``disk_failed``.
    """
    from node.errors import ExitCode, FolderError, NodeError
    from raft_over_libp2p.errors import DiskFull, DurabilityLost, StorageError

    try:
        yield
    except DurabilityLost as error:
        raise NodeError(f"{error} {disk_failed}".strip(), ExitCode.DURABILITY_LOST) from error
    except DiskFull as error:
        raise NodeError(f"{error} {disk_full}") from error
    except StorageError as error:
        raise FolderError(str(error)) from error


def members_in_json(configuration: Configuration) -> list[dict[str, str]]:
    """Return the members for a command's output in JSON."""
    return [{"id": s.id, "suffrage": s.suffrage.name.lower()} for s in configuration.servers]
