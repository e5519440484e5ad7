"""``--wait``: runs the waits of ``node.api.waiting``, and shows their progress."""

from __future__ import annotations

import time
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import click

from node import limits
from node.api.pin_query import PinFields
from node.api.results import PinStatus, result_from_json
from node.api.waiting import PART_TYPES, Waiter, describe
from node.api.without_loop import run_now
from node.cli.console import new_console, warn
from node.cli.invocation import Effect, current_invocation
from node.client.daemons import pin_path
from node.errors import ExitCode, NodeError

if TYPE_CHECKING:
    from node.client.json_client import JSONClient


def survey(
    client: JSONClient, path: str, params: dict[str, str], method: str = "GET"
) -> Iterator[dict[str, Any]]:
    """Read a list of statuses. The daemon sends nothing until all members have answered."""
    return client.stream(path, params, method=method, timeout_s=limits.SURVEY_S + client.timeout_s)


def status_of(fields: dict[str, Any]) -> PinStatus:
    """Return the status in an answer of the daemon."""
    try:
        return result_from_json(fields, PinStatus)
    except ValueError as error:
        raise NodeError(f"the daemon's answer is {error}", ExitCode.UNREACHABLE) from error


def progress_of(fields: dict[str, Any]) -> str:
    """Return on how many holders the CID of a status is pinned."""
    return describe(status_of(fields))


def until_pinned(
    client: JSONClient, pin: PinFields, limit: int | None, timeout_s: float | None
) -> dict[str, Any]:
    """Wait until ``limit`` holders store the content, and return the daemon's last answer."""
    _record_wait()
    cid, minimum = pin["cid"], pin.get("replication_factor_min")
    last: dict[str, Any] = {}
    waiter = _waiter(client, last.update)
    with new_console().status(f"{cid}  waiting") as shown:
        run_now(
            waiter.until_pinned(cid, minimum, limit=limit, timeout_s=timeout_s, show=shown.update)
        )
    return last


def sharded_parts(client: JSONClient, items: Sequence[str]) -> set[str]:
    """Return what :func:`until_removed` must know from before the removal of ``items``."""
    return run_now(_waiter(client).sharded_parts(items))


def until_removed(
    client: JSONClient, pins: Sequence[PinFields], parts: set[str], timeout_s: float | None
) -> None:
    """Wait until each member reports that it has unpinned ``pins`` and their ``parts``."""
    _record_wait()
    sharded = {pin["cid"]: pin.get("reference") for pin in pins if pin.get("type") == "meta-pin"}
    run_now(_waiter(client).until_removed([pin["cid"] for pin in pins], sharded, parts, timeout_s))


def _record_wait() -> None:
    """A command waits only after all its changes are done, unless it has sent none yet."""
    if (invocation := current_invocation()).may_have_changed:
        invocation.effect = Effect.WAITING


def _waiter(
    client: JSONClient, on_status: Callable[[dict[str, Any]], None] = lambda _: None
) -> Waiter:
    async def status(cid: str) -> PinStatus:
        on_status(fields := client.get(pin_path(cid)))
        return status_of(fields)

    async def statuses(wanted: str) -> AsyncGenerator[PinStatus]:
        for fields in survey(client, "/pins", {"filter": wanted}):
            yield status_of(fields)

    async def is_sharded(cid: str) -> bool:
        return client.get(f"/allocations/{quote(cid)}").get("type") == "meta-pin"

    async def parts() -> set[str]:
        return {pin["cid"] for pin in client.stream("/allocations", {"filter": PART_TYPES})}

    async def sleep(seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251 - there is no event loop

    return Waiter(
        status=status,
        statuses=statuses,
        is_sharded=is_sharded,
        parts=parts,
        now=time.monotonic,
        sleep=sleep,
        warn=warn,
        explain=lambda text: click.echo(text, err=True),
    )
