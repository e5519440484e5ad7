"""Sends changes of many pins to a peer, and reports those that it refuses."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from node.api.pin_lists import RETRIED, groups, is_not_pinned
from node.api.pin_query import PinFields
from node.api.without_loop import run_now
from node.cli.console import print_json
from node.client import pin_lists
from node.errors import NodeError
from node.escaping import escape_controls

if TYPE_CHECKING:
    from node.client.json_client import JSONClient


def send(
    client: JSONClient, method: str, pins: Sequence[PinFields], *, is_json: bool = False
) -> int:
    """Change ``pins`` with few requests, report those that were refused, and return their number.

    Raises:
        NodeError: all pins were refused, or the outcome of some is unknown.

    """
    requests, refused = pin_lists.ListRequests(client.daemons, method, client.timeout_s), 0
    for group in groups(pins):
        errors, failure = run_now(requests.change(group))
        for pin, error in zip(group, errors, strict=True):
            if failure and error and (error is failure or error.exit_code in RETRIED):
                continue
            is_done = error is None or (method == "DELETE" and is_not_pinned(error))
            problem = "" if is_done else str(error)
            if is_json:
                print_json({"cid": pin["cid"], "error": problem})
            if problem:
                refused += 1
                click.echo(escape_controls(f"{pin['cid']}: {problem}"), err=True)
        if failure:
            raise failure
    if refused == len(pins):
        subject = "pin was" if refused == 1 else f"{refused} pins were all"
        raise NodeError(f"the last {subject} refused")
    return refused


def find_pin(client: JSONClient, cid: str, query: dict[str, str] | None = None) -> PinFields | None:
    """Return the stored pin of ``cid``, or None."""
    return run_now(pin_lists.find_pin(client.daemons, cid, client.timeout_s, query))
