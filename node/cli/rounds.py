"""Runs the rounds of a drain or a repair on the daemon, and shows their progress."""

from __future__ import annotations

import math
import time
from collections.abc import Generator, Mapping
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import click

from node import limits
from node.api.errors import ClusterError
from node.cli.console import new_console, print_json
from node.cli.options import Options, time_option
from node.cli.status import time_for_pinset_s
from node.errors import ExitCode, NodeError
from node.escaping import escape_controls

if TYPE_CHECKING:
    from node.client.json_client import JSONClient

Progress: TypeAlias = dict[str, Any]
"""The fields of ``node.content.progress.Progress``."""

STALL_S: Final = 600.0
"""How long a command waits by default while no pin finishes."""
EXPLAIN_AFTER_S: Final = 5.0
"""How long no pin finishes before a command says why."""
BATCH_S: Final = 300.0
"""For the daemon to check one batch of pins, with members that do not answer."""
FIRST_PAUSE_S: Final = 0.25
"""Between the first two rounds. Each further pause is twice as long."""
MAX_PAUSE_S: Final = 5.0
"""A round asks the holders about every pin, so rounds must not follow each other closely."""

STALL_TIMEOUT = time_option(
    "--stall-timeout", text="Stop waiting if no pin finishes for this time [10m]."
)
_RETRIED: Final = frozenset({ExitCode.OUTCOME_UNKNOWN, ExitCode.NO_LEADER})


def count_of(count: int, noun: str = "pin") -> str:
    """Return "1 pin" or "2 pins"."""
    return f"{count} {noun}{'' if count == 1 else 's'}"


def read_round(
    client: JSONClient,
    method: str,
    path: str,
    params: Mapping[str, str] | None = None,
    *,
    content: bytes | None = None,
    timeout_s: float = BATCH_S,
) -> Generator[Progress]:
    """Yield the progress of one round; raises NodeError unless the round is completed."""
    from node.client.answers import failure_in_list

    progress: Progress = {}
    for progress in client.stream(
        path, params, method=method, content=content, timeout_s=timeout_s
    ):
        if failure := failure_in_list(progress):
            raise failure
        yield progress
    if not progress.get("is_complete"):
        raise NodeError(f"the answer from {client.url} is incomplete; run the command again")


def run_rounds(
    client: JSONClient,
    method: str,
    path: str,
    options: Options,
    *,
    stall_s: float | None,
) -> Progress:
    """Run rounds until no pin is waiting, or none finished for ``stall_s``. Return the last one.

    ``changed`` in the result is that of all rounds.
    """
    fewest, since, pause_s = math.inf, time.monotonic(), FIRST_PAUSE_S
    changed, explained = 0, None
    params: dict[str, str] = {}
    timeout_s = BATCH_S + time_for_pinset_s(client)  # A round begins with a survey of all pins.
    while True:
        progress = _run_round(client, method, path, params, timeout_s)
        params = {"retry": "false"}  # Another retry could interrupt a slow fetch.
        progress["changed"] = changed = changed + progress["changed"]
        if options.is_json:
            print_json(progress)
        left = progress["unfinished"]
        has_advanced = left < fewest
        if has_advanced:
            fewest, since = left, time.monotonic()
        stalled_s = time.monotonic() - since
        if not progress["waiting"] or stalled_s >= (STALL_S if stall_s is None else stall_s):
            if progress["reasons"] != explained:
                _explain(progress)
            return progress
        if has_advanced:
            click.echo(f"waiting for {left} of {count_of(progress['total'])}", err=True)
        elif stalled_s >= EXPLAIN_AFTER_S and progress["reasons"] != explained:
            explained = progress["reasons"]
            _explain(progress)
        time.sleep(pause_s)
        pause_s = min(2 * pause_s, MAX_PAUSE_S)


def _run_round(
    client: JSONClient, method: str, path: str, params: Mapping[str, str], timeout_s: float
) -> Progress:
    """Return the end of a round. Start it again after a change of the leader, which is harmless."""
    deadline, furthest = math.inf, 0
    while True:
        try:
            with new_console(stderr=True).status("checking the pins") as status:
                for progress in read_round(client, method, path, params, timeout_s=timeout_s):
                    status.update(f"checked {progress['checked']} of {count_of(progress['total'])}")
                    if progress["checked"] > furthest:  # A long round may see several elections.
                        deadline, furthest = math.inf, progress["checked"]
                return progress
        except ClusterError as error:
            deadline = min(deadline, time.monotonic() + client.timeout_s)
            if error.exit_code not in _RETRIED or time.monotonic() >= deadline:
                raise
            time.sleep(limits.CLIENT_RETRY_S)


def _explain(progress: Progress) -> None:
    for reason, unfinished in progress["reasons"].items():
        click.echo(escape_controls(f"{count_of(unfinished['count'])}: {reason}"), err=True)
        for cid, status in unfinished["examples"].items():
            click.echo(escape_controls(f"  {cid}  {status}".rstrip()), err=True)
