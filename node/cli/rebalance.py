"""``raft-node pin rebalance``: move copies until the members are evenly filled."""

import click

from node.api.rounds import Line, with_missing_room
from node.api.sizes import NO_LIMIT_BYTES, size_text
from node.cli.console import print_fields, warn
from node.cli.options import Options, api_options
from node.cli.overview import print_fitted, print_notes
from node.cli.rounds import STALL_TIMEOUT, count_of, run_rounds
from node.errors import NodeError


@click.command("rebalance", short_help="Move copies until the members are evenly filled.")
@click.option("--dry-run", "-n", is_flag=True, help="Show what would be done, and change nothing.")
@STALL_TIMEOUT
@api_options
def rebalance_command(options: Options, *, dry_run: bool, stall_timeout: float | None) -> None:
    """Move copies until each member's share of the pinned bytes is near its share of the capacity.

    Run this after a member was added, or after a limit was changed. It first measures the pins whose
    size is not known. A member keeps each copy until the new holder has verified its own. Holders that
    you chose with --allocations may be replaced, too. It does not start while a holder is down.

    The space returns with `raft-node ipfs gc`. It returns by itself with the setting gc_watermark, and
    when a managed Kubo needs it.

    Exit code 1 if pins are stuck, or if lack of room keeps a member from its share. If this command is
    interrupted, run it again on any member.
    """
    method, stall_s = ("GET", 0.0) if dry_run else ("POST", stall_timeout)
    advice = "" if dry_run else ". Run this command again to continue"
    has_waited = False

    def describe(line: Line) -> str:
        nonlocal has_waited
        has_waited |= bool(line["waiting"])
        if line["checked"] < line["total"] or not has_waited:
            return f"checked the sizes of {line['checked']} of {count_of(line['total'])}"
        return f"waiting for {count_of(line['waiting'], 'move')}"

    with options.client() as client:
        last = run_rounds(
            client, method, "/raft/rebalance", options, stall_s=stall_s, describe=describe
        )
    if not options.is_json:
        _print_result(last, is_dry_run=dry_run, has_waited=has_waited)
    if last["warning"]:
        warn(last["warning"])
    if left := last["stuck" if dry_run else "unfinished"]:
        text = with_missing_room(f"{count_of(left)} not moved", last["missing_bytes"])
        raise NodeError(text + advice)
    if last["missing_bytes"]:
        text = with_missing_room("a member cannot get its share", last["missing_bytes"])
        raise NodeError(f"{text}. Run `raft-node ipfs gc` or add a member, and then run this again")


def _print_result(last: Line, *, is_dry_run: bool, has_waited: bool) -> None:
    rows = [
        (
            share["name"],
            size_text(share["limit_bytes"]) if share["limit_bytes"] < NO_LIMIT_BYTES else "none",
            *_fill(share["before_bytes"], share["limit_bytes"]),
            *_fill(share["after_bytes"], share["limit_bytes"]),
        )
        for share in sorted(last["shares"], key=lambda share: share["name"])
    ]
    has_arrived = not last["unfinished"]
    after = "pinned after" if has_arrived else "planned"
    columns = ("member", "limit", "pinned before", "fill", after, "fill")
    print_fitted(columns, rows, right=columns[1:])
    if rows:
        click.echo()
    verb = "would move" if is_dry_run else "moved" if has_arrived else "began to move"
    moved = f"{count_of(last['changed'])}, {size_text(last['changed_bytes'])}"
    has_finished = has_waited and has_arrived and not is_dry_run
    without_new = "only pins that were already on their way" if has_finished else "nothing"
    fields = {verb: moved if last["changed"] else without_new}
    if last["unsized"]:
        fields["unknown size"] = f"{count_of(last['unsized'])}, left in place"
    print_fields(fields)
    if has_finished or (last["changed"] and not is_dry_run):
        by_itself = "by itself with gc_watermark, or when a managed Kubo needs it"
        print_notes([f"the space returns with `raft-node ipfs gc`, or {by_itself}"])


def _fill(pinned_bytes: int, limit_bytes: int) -> tuple[str, str]:
    return size_text(pinned_bytes), f"{pinned_bytes / limit_bytes:.0%}" if limit_bytes else "-"
