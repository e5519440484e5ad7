"""``raft-node pin repair``: bring pins up to their replication factor."""

import click

from node.api.rounds import with_missing_room
from node.cli.console import print_fields
from node.cli.options import Options, api_options
from node.cli.rounds import STALL_TIMEOUT, count_of, run_rounds
from node.errors import NodeError


@click.command("repair", short_help="Bring pins up to their replication factor.")
@click.option("--dry-run", "-n", is_flag=True, help="Show what would be done, and change nothing.")
@click.option("--wait", "-w", is_flag=True, help="Return when the holders store the content.")
@STALL_TIMEOUT
@api_options
def repair_command(
    options: Options, *, dry_run: bool, wait: bool, stall_timeout: float | None
) -> None:
    """Give more holders to pins that have fewer copies than their replication factor.

    Run this after a restore, after a member was lost, and after members were added. A holder that
    lacks the content is asked to fetch it. It is replaced if it does not answer, is full, was
    removed, or cannot heal a damaged copy. If there are too few members, a pin gets as many holders as
    possible. Copies that share a group are spread over the groups that have room.

    Exit code 1 if a pin cannot get its minimum number of holders. Only with --wait does exit code 0
    mean that the content is stored.
    """
    if dry_run and wait:
        raise click.UsageError("--dry-run changes nothing, so there is nothing to --wait for")
    method = "GET" if dry_run else "POST"
    with options.client() as client:
        last = run_rounds(
            client, method, "/raft/repair", options, stall_s=stall_timeout if wait else 0
        )
    left = last["unfinished"]
    if not options.is_json:
        fields = {
            "would reallocate" if dry_run else "reallocated": count_of(last["changed"]),
            "enough copies": count_of(last["total"] - left),
            "too few copies": count_of(left - last["without_copy"]),
            "no confirmed copy": count_of(last["without_copy"]),
        }
        if last["waiting"] and not wait:
            fields["next"] = "raft-node pin repair --wait"
        print_fields(fields)
    if failed := left if wait else last["stuck"]:
        text = f"{count_of(failed)} cannot be fully repaired now, for the reasons above"
        raise NodeError(with_missing_room(text, last.get("missing_bytes", 0)))
