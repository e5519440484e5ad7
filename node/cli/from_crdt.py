"""``raft-node migrate from-crdt``: turn a Go peer of a CRDT cluster into a Raft peer."""

from __future__ import annotations

from typing import TYPE_CHECKING, BinaryIO

import click

from node.cli.console import print_fields, print_json, warn
from node.cli.folder_owner import owned
from node.cli.options import Options, folder_options
from node.cli.recovery import progress_lines, storage_errors
from node.cli.state import RUN_AGAIN, warn_about_pins

if TYPE_CHECKING:
    from node.maintenance.from_crdt import Conversion


@click.command("from-crdt", short_help="Convert a Go peer of a CRDT cluster into a Raft peer.")
@click.argument("folder", type=click.Path(file_okay=False), metavar="FOLDER")
@click.argument("files", type=click.File("rb"), metavar="EXPORT...", nargs=-1, required=True)
@click.option(
    "--join",
    multiple=True,
    metavar="ADDR",
    help="Join the cluster of this converted peer, such as /ip4/10.0.0.1/tcp/9096/p2p/12D3Koo...",
)
@click.option("--non-voter", is_flag=True, help="With --join: join without a vote.")
@click.option(
    "--trust-all",
    is_flag=True,
    help="Accept that every peer with the secret can change the pins, although trusted_peers names "
    "only some.",
)
@click.option("--dry-run", "-n", is_flag=True, help="Compare the exports, and change nothing.")
@folder_options
def from_crdt_command(
    options: Options,
    *,
    folder: str,
    files: tuple[BinaryIO, ...],
    join: tuple[str, ...],
    non_voter: bool,
    trust_all: bool,
    dry_run: bool,
) -> None:
    """Convert the stopped CRDT peer in FOLDER, in place. Its CRDT store stays as it is.

    Each EXPORT is a file from `ipfs-cluster-service state export`. On the first peer, give the exports
    of all peers: the new cluster gets every pin that is in one of them. On each other peer, give its own
    export and --join. If the command is interrupted, run it again.
    """
    from node.cli.go_peer_check import check_go_peer
    from node.config import Folder
    from node.maintenance.export_files import ExportFile
    from node.maintenance.from_crdt import Role, convert, raft_settings

    peer = owned(Folder.find(folder), only_reads=dry_run)
    if options.config and options.folder().path.resolve() != peer.path.resolve():
        raise click.UsageError(
            "from-crdt converts FOLDER in place, so -c cannot name another folder"
        )
    if non_voter and not join:
        raise click.UsageError("--non-voter needs --join: the first peer must vote")
    exports = [ExportFile(file, warn) for file in files]
    settings = raft_settings(peer, Role(join=join, is_non_voter=non_voter, trusts_all=trust_all))
    warnings, content = check_go_peer(peer, settings)
    with storage_errors(disk_full=RUN_AGAIN, disk_failed=RUN_AGAIN), progress_lines():
        conversion = convert(peer, settings, exports, is_rehearsal=dry_run)
    tally, names = conversion.tally, [export.name for export in exports]
    if not join:
        warn_about_pins(tally)
        if not tally.pins:
            warn(
                "the exports have no pins. A Go peer that stops with --leave erases its pins. Export "
                "from a peer that has not done so"
            )
        if tally.conflicts or min(tally.listed) < tally.pins:
            warn(
                "the exports differ. The cluster gets the pins of all of them, also a pin that only "
                "some peers had removed. Of two versions of a pin, it gets the later one"
            )
    for note in (*warnings, *conversion.notes):
        warn(note)
    if options.is_json:
        listed = [{"file": n, "pins": count} for n, count in zip(names, tally.listed, strict=True)]
        counts = {"pins": tally.pins, "conflicts": tally.conflicts, "exports": listed}
        print_json({"id": conversion.peer_id, **counts, "dry_run": dry_run})
    else:
        _print_conversion(conversion, names, content, dry_run=dry_run)


def _print_conversion(
    conversion: Conversion, names: list[str], content: str, *, dry_run: bool
) -> None:
    from node.maintenance.from_crdt import COPY_SUFFIX

    tally, config = conversion.tally, conversion.config
    fields: dict[str, str] = {"peer ID": conversion.peer_id}
    for number, (name, count) in enumerate(zip(names, tally.listed, strict=True), start=1):
        lacks = f"; lacks {tally.pins - count} that others have" if count < tally.pins else ""
        fields[f"export {number}"] = f"{name}: {count} pins{lacks}"
    if tally.conflicts:
        fields["conflicts"] = f"{tally.conflicts} times, a pin differs from an earlier export's"
    if config.is_bootstrapped:
        fields["cluster"] = f"new, with {tally.pins} pins and this peer as its first member"
    else:
        fields["cluster"] = "this peer joins at its start, and gets the pins from the leader"
    fields["content"] = content
    if dry_run:
        fields["dry run"] = "nothing was changed"
    else:
        fields["kept"] = (
            f"the CRDT store, and Go's settings in {config.folder.service_json}{COPY_SUFFIX}"
        )
        fields["next"] = f"raft-node daemon -c {config.folder.path}"
        if config.is_bootstrapped:
            fields["then"] = (
                "convert each other peer with --join and the address that the daemon prints"
            )
    print_fields(fields)
