"""Runs the rounds of a drain, a repair or a rebalance on the daemon, and shows their progress."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Generator, Mapping
from contextlib import closing
from typing import TYPE_CHECKING, Final

import click

from node.api.rounds import BATCH_S, STALL_S, Line, Rounds, checked_lines
from node.api.without_loop import iterate_now
from node.cli.console import new_console, print_json
from node.cli.options import Options, time_option
from node.cli.status import time_for_pinset_s
from node.escaping import escape_controls

if TYPE_CHECKING:
    from node.client.json_client import JSONClient

EXPLAIN_AFTER_S: Final = 5.0
"""How long no pin finishes before a command says why."""
LOG_EVERY_S: Final = 5.0
"""The least time between two lines about the progress of a round, where no spinner can be shown."""

STALL_TIMEOUT = time_option(
    "--stall-timeout", text="Stop waiting if no pin finishes for this time [10m]."
)


def count_of(count: int, noun: str = "pin") -> str:
    """Return "1 pin" or "2 pins"."""
    return f"{count} {noun}{'' if count == 1 else 's'}"


def read_round(
    client: JSONClient,
    method: str,
    path: str,
    *,
    content: bytes | None = None,
    timeout_s: float = BATCH_S,
) -> Generator[Line]:
    """Yield the progress of one round; raises NodeError unless the round is completed."""

    async def read() -> AsyncGenerator[Line]:
        with closing(
            client.stream(path, method=method, content=content, timeout_s=timeout_s)
        ) as lines:
            for line in lines:
                yield line

    return iterate_now(checked_lines(read()))


def run_rounds(
    client: JSONClient,
    method: str,
    path: str,
    options: Options,
    *,
    stall_s: float | None,
    describe: Callable[[Line], str] | None = None,
) -> Line:
    """Run rounds until no pin is waiting, or none finished for ``stall_s``. Return the last one.

    ``describe`` puts the progress of a long round into words, which are also printed without a terminal.
    """
    timeout_s = BATCH_S + time_for_pinset_s(client)  # A round begins with a survey of all pins.

    async def read(query: Mapping[str, str]) -> AsyncGenerator[Line]:
        lines = client.stream(path, query, method=method, timeout_s=timeout_s)
        console, logged, logged_at = new_console(), "", clock.now()
        with closing(lines), console.status("checking the pins") as status:
            for line in lines:
                yield line
                text = (describe or _checked)(line)
                status.update(text)
                is_due = text != logged and clock.now() >= logged_at + LOG_EVERY_S
                if describe and is_due and not (console.is_terminal or line["is_complete"]):
                    click.echo(text, err=True)
                    logged, logged_at = text, clock.now()

    clock, explained = client.daemons.transport, None
    rounds = Rounds(read, client.timeout_s, clock.now, clock.sleep)
    running = rounds.run(STALL_S if stall_s is None else stall_s, is_dry_run=method == "GET")
    with closing(iterate_now(running)) as steps:
        for progress, has_advanced, stalled_s, is_last in steps:
            if not progress["is_complete"]:
                continue
            if options.is_json:
                print_json(progress)
            if has_advanced and not is_last:
                total = count_of(progress["total"])
                click.echo(f"waiting for {progress['unfinished']} of {total}", err=True)
            elif (is_last or stalled_s >= EXPLAIN_AFTER_S) and progress["reasons"] != explained:
                explained = progress["reasons"]
                _explain(progress)
    return progress


def _checked(line: Line) -> str:
    return f"checked {line['checked']} of {count_of(line['total'])}"


def _explain(progress: Line) -> None:
    for reason, unfinished in progress["reasons"].items():
        click.echo(escape_controls(f"{count_of(unfinished['count'])}: {reason}"), err=True)
        for cid, status in unfinished["examples"].items():
            click.echo(escape_controls(f"  {cid}  {status}".rstrip()), err=True)
