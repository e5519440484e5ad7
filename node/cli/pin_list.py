"""Adds or removes a list of pins, in requests with some hundred pins each.

All lines are checked before the first one is sent. However the command ends, it says how to continue.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from http import HTTPStatus
from itertools import groupby, islice
from tempfile import TemporaryFile
from typing import TYPE_CHECKING, BinaryIO, Final, NamedTuple, cast
from urllib.parse import quote

import click

from node import limits
from node.api.errors import ClusterError, NotDone, OutcomeUnknown
from node.api.pin_query import EXPIRE_IN, PinFields, query_of
from node.cli.console import new_console, print_json, progress_bar
from node.cli.options import Options
from node.client.answers import Unreachable, failure_in_list
from node.client.daemons import pin_path
from node.errors import ExitCode, NodeError
from node.escaping import escape_controls

if TYPE_CHECKING:
    from node.client.json_client import JSONClient


SKIP = click.option(
    "--skip",
    type=click.IntRange(min=0),
    default=0,
    metavar="N",
    help="Skip the first N lines of the list.",
)
_RETRIED: Final = frozenset({ExitCode.OUTCOME_UNKNOWN, ExitCode.NO_LEADER})
"""Outcomes after which a pin is sent again, which is harmless."""
_NO_LISTS: Final = frozenset({404, 405})
"""Answers of a Go peer, which accepts one pin at a time."""
_NOT_PINNED: Final = "not part of the pinset"


class _Line(NamedTuple):
    number: int
    pin: PinFields


def change_list(
    client: JSONClient,
    method: str,
    file: BinaryIO,
    fields: PinFields,
    *,
    skip: int,
    options: Options,
) -> None:
    """Add (POST) or remove (DELETE) the pins in ``file``.

    ``fields`` are the options of pins that do not have their own.

    Raises:
        NodeError: a line is malformed, so nothing was sent; or some pins were refused.

    """
    if not file.seekable():
        file = _copy_of(file)
    with new_console(stderr=True).status("checking the list"):
        total = sum(line.number > skip for line in _read(file, fields, _check))
    file.seek(0)
    lines = (line for line in _read(file, fields) if line.number > skip)
    position, refused = skip, 0
    try:
        with progress_bar(total) as advance:
            while batch := list(islice(lines, limits.MAX_CLIENT_LIST_PINS)):
                pins = [line.pin for line in batch]
                refused += send(client, method, pins, is_json=options.is_json)
                position = batch[-1].number
                advance(len(batch))
    except BaseException:
        command = _command_to_continue(position, options)
        click.echo(f"stopped after line {position}; to continue: {command}", err=True)
        raise
    done = "added" if method == "POST" else "removed"
    if refused:
        raise NodeError(f"{refused} of {total} pins were not {done}")
    if not options.is_json:
        click.echo(f"{total} {done}")


def _copy_of(file: BinaryIO) -> BinaryIO:
    """Return the content of a pipe as a temporary file, which can be read twice."""
    try:
        copy = cast("BinaryIO", TemporaryFile())  # noqa: SIM115 - open until the process ends
        shutil.copyfileobj(file, copy)
        copy.seek(0)
    except OSError as error:
        raise NodeError(
            f"cannot copy the list to TMPDIR: {error}. Nothing was changed. Give the list as a file, "
            "or set TMPDIR to a folder with more space."
        ) from error
    return copy


def _read(
    file: BinaryIO, fields: PinFields, check: Callable[[PinFields], None] | None = None
) -> Iterator[_Line]:
    """Yield the pins in ``file``; ``check`` raises ValueError if one is malformed."""
    number = 0
    while raw := file.readline(limits.MAX_CLIENT_LINE_BYTES + 1):
        number += 1
        try:
            pin = _parse(raw)
            if pin is not None and check is not None:
                check(pin)
        except (ValueError, RecursionError) as error:
            problem = f"line {number}: {error}. Nothing was changed."
            raise NodeError(problem, ExitCode.USAGE) from error
        if pin is not None:
            defaults = _without(fields, EXPIRE_IN) if "expire_at" in pin else fields
            yield _Line(number, {**defaults, **_without(pin, EXPIRE_IN)})


def _without(pin: PinFields, field: str) -> PinFields:
    return {name: value for name, value in pin.items() if name != field}


def _parse(raw: bytes) -> PinFields | None:
    """Return the pin in one line, or None for an empty line; raises ValueError."""
    if len(raw) > limits.MAX_CLIENT_LINE_BYTES:
        raise ValueError(f"it is longer than {limits.MAX_CLIENT_LINE_BYTES} bytes")
    if b"\0" in raw:
        raise ValueError(
            "it is not text. Pins from a backup: `raft-node snapshot inspect --pins FILE > LIST`"
        )
    text = raw.decode().strip()
    if "\r" in text and not text.startswith("{"):
        raise ValueError("it contains a carriage return; save the list with LF or CRLF line ends")
    if text.startswith("{"):
        pin: PinFields = json.loads(text)
        return pin
    cid, _, name = text.partition(" ")
    if not cid:
        return None
    return {"cid": cid, "name": name.strip()} if name else {"cid": cid}


def _check(pin: PinFields) -> None:
    from pinstate.pin_json import pin_from_json

    if not pin_from_json(pin).cid:
        raise ValueError("the pin has no cid")


def send(
    client: JSONClient, method: str, pins: Sequence[PinFields], *, is_json: bool = False
) -> int:
    """Change ``pins`` with one request, report those that were refused, and return their number.

    Raises:
        NodeError: all pins were refused, or the outcome of some is unknown.

    """
    refused = 0
    for pin, error in _outcomes(client, method, pins):
        problem = "" if error is None else str(error)
        if method == "DELETE" and _NOT_PINNED in problem:
            problem = ""
        if is_json:
            print_json({"cid": pin["cid"], "error": problem})
        if problem:
            refused += 1
            click.echo(escape_controls(f"{pin['cid']}: {problem}"), err=True)
    if refused == len(pins):
        raise NodeError(f"the last {refused} pins were all refused")
    return refused


def _outcomes(
    client: JSONClient, method: str, pins: Sequence[PinFields]
) -> Iterator[tuple[PinFields, ClusterError | None]]:
    """Yield the final outcome of each pin. After a change of the leader, send some pins again."""
    deadline = time.monotonic() + client.timeout_s
    while pins:
        retried = []
        for pin, error in zip(pins, _results(client, method, pins), strict=False):
            if error is None or error.exit_code not in _RETRIED:
                yield pin, error
            elif time.monotonic() > deadline:
                raise error
            else:
                retried.append(pin)
        if retried:
            time.sleep(limits.CLIENT_RETRY_S)
        pins = retried


def _results(
    client: JSONClient, method: str, pins: Sequence[PinFields]
) -> Iterator[ClusterError | None]:
    """Send ``pins`` once and yield the error of each pin, or None."""
    for lifetime, group in groupby(pins, lambda pin: pin.get(EXPIRE_IN)):
        yield from _request(client, method, list(group), query_of({EXPIRE_IN: lifetime}))


def _request(
    client: JSONClient, method: str, pins: Sequence[PinFields], query: dict[str, str]
) -> Iterator[ClusterError | None]:
    body = b"".join(json.dumps(_without(pin, EXPIRE_IN)).encode() + b"\n" for pin in pins)
    count = 0
    try:
        for result in client.stream("/pins", query, method=method, content=body):
            count += 1
            yield failure_in_list(result)
    except ClusterError as error:
        if error.status not in _NO_LISTS:
            raise
        for pin in pins:
            yield _change_one(client, method, pin)
        return
    if count < len(pins):
        raise OutcomeUnknown(f"{client.url} answered {count} of {len(pins)} pins")


def _change_one(client: JSONClient, method: str, pin: PinFields) -> ClusterError | None:
    try:
        if method == "POST":
            _add_at_go_peer(client, pin)
        else:
            client.change(method, pin_path(pin["cid"]))
    except Unreachable:
        raise
    except ClusterError as error:
        return error
    return None


def _add_at_go_peer(client: JSONClient, pin: PinFields) -> None:
    """Add ``pin`` by the rules of ``POST /pins``. Go's own request replaces the type and all options."""
    if not pin.get("type") and (stored := _find(client, pin["cid"])):
        if pin.get("metadata"):
            pin = pin | {"metadata": (stored["metadata"] or {}) | pin["metadata"]}
        pin = (_without(stored, "expire_at") if EXPIRE_IN in pin else stored) | pin
        if pin == stored:
            return
    if (pin.get("type") or "pin") != "pin":
        problem = "only pins of type pin can be added; this one is a part of a sharded pin"
        raise NotDone(problem)
    client.change("POST", pin_path(pin["cid"]), query_of(pin))


def _find(client: JSONClient, cid: str) -> PinFields | None:
    try:
        return client.get(f"/allocations/{quote(cid, safe='')}")
    except ClusterError as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise
    return None


def _command_to_continue(position: int, options: Options) -> str:
    """Return this command line with another ``--skip``, and without the password."""
    words = ["raft-node", *click.get_current_context().obj]
    if options.basic_auth:
        words = [word.replace(options.basic_auth, "USER:PASS") for word in words]
    return f"{re.sub(' --skip[ =][0-9]+', '', shlex.join(words))} --skip {position}"
