"""``raft-node pin leftovers``: the content that an earlier cluster left on a peer's IPFS daemon."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any

import click

from node.api.pin_lists import failure_in_list
from node.api.rounds import BATCH_S
from node.cli.console import print_answer, print_json
from node.cli.options import Options, api_options
from node.cli.rounds import count_of
from node.errors import ExitCode, NodeError
from node.escaping import escape_controls

if TYPE_CHECKING:
    from node.client.json_client import JSONClient


@click.command("leftovers", short_help="List, adopt or remove pins of an earlier cluster.")
@click.argument("cids", nargs=-1, metavar="[CID...]")
@click.option("--adopt", is_flag=True, help="Pin them in this cluster.")
@click.option("--replication", "-r", type=int, metavar="N", help="With --adopt: number of peers.")
@click.option("--remove", is_flag=True, help="Unpin them on the IPFS daemon.")
@click.option("--force", is_flag=True, help="With --remove: do not ask.")
@api_options
def leftovers_command(
    options: Options,
    *,
    cids: tuple[str, ...],
    adopt: bool,
    replication: int | None,
    remove: bool,
    force: bool,
) -> None:
    """List, adopt or remove the leftovers of the contacted peer: all, or the given CIDs.

    A leftover is content that this peer pinned before a restore, before recover-cluster or in another
    cluster, and that is not in the pinset now. It stays on the IPFS daemon until you decide. Each
    peer has its own leftovers.
    """
    if adopt and remove:
        raise click.UsageError("use either --adopt or --remove")
    if replication is not None and not adopt:
        raise click.UsageError("--replication needs --adopt")
    with options.client(is_local=True) as client:
        if adopt:
            params = {"replication": str(replication or "")}
            _print_results(_request(client, "POST", cids, params), "adopted", options)
        elif remove:
            if force or _confirm(client, cids):
                _print_results(_request(client, "DELETE", cids), "removed", options)
        else:
            _print_results(_request(client, "GET", cids), "", options)


def _confirm(client: JSONClient, cids: tuple[str, ...]) -> bool:
    """Ask before a removal, and return whether there is anything to remove."""
    if not sys.stdin.isatty():
        raise click.UsageError(
            "a leftover may be the only copy of its content: add --force, or run this command in a "
            "terminal, where it asks"
        )
    count = len(cids) or sum(1 for _ in _request(client, "GET", ()))
    if not count:
        click.echo("0 leftovers", err=True)
        return False
    question = f"Unpin {count_of(count, 'leftover')}? There may be no other copy"
    return click.confirm(question, abort=True, err=True)


def _request(
    client: JSONClient, method: str, cids: tuple[str, ...], params: Mapping[str, str] | None = None
) -> Iterator[dict[str, Any]]:
    body = json.dumps({"cids": cids} if cids else {"all": True}).encode()
    for line in client.stream(
        "/raft/leftovers", params, method=method, content=body, timeout_s=BATCH_S
    ):
        if line.get("is_complete"):
            return
        yield line
    raise NodeError(
        f"the answer from {client.url} is incomplete; run the command again",
        ExitCode.NOT_DONE if method == "GET" else ExitCode.OUTCOME_UNKNOWN,
    )


def _print_results(lines: Iterator[dict[str, Any]], done: str, options: Options) -> None:
    count, failed, code = 0, 0, ExitCode.NOT_DONE
    for line in lines:
        count += 1
        failure = failure_in_list(line)
        if failure is None:
            print_answer(line, f"{done}  {line['cid']}".lstrip(), is_json=options.is_json)
            continue
        failed += 1
        code = code if code is ExitCode.OUTCOME_UNKNOWN else failure.exit_code
        if options.is_json:
            print_json(line)
        click.echo(escape_controls(f"{line['cid']}: {failure}"), err=True)
    if failed:
        raise NodeError(f"{failed} of {count_of(count, 'CID')} failed", code)
    click.echo(f"{count_of(count, 'leftover')} {done}".rstrip(), err=True)
