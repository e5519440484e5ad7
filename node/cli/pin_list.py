"""Sends changes of many pins to a peer, and sends them again after a change of the leader."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator, Sequence
from http import HTTPStatus
from typing import TYPE_CHECKING, Final
from urllib.parse import quote

import click

from node import limits
from node.api.errors import ClusterError, NotDone, OutcomeUnknown
from node.api.pin_query import EXPIRE_IN, PinFields, query_of
from node.cli.console import print_json
from node.client.answers import Unreachable, failure_in_list
from node.client.daemons import pin_path
from node.errors import ExitCode, NodeError
from node.escaping import escape_controls

if TYPE_CHECKING:
    from node.client.json_client import JSONClient


_RETRIED: Final = frozenset({ExitCode.OUTCOME_UNKNOWN, ExitCode.NO_LEADER})
"""Outcomes after which a pin is sent again, which is harmless."""
_NO_LISTS: Final = frozenset({404, 405})
"""Answers of a Go peer, which accepts one pin at a time."""
_NOT_PINNED: Final = "not part of the pinset"


def line_of(pin: PinFields) -> bytes:
    """Return ``pin`` as a line in the body of a request."""
    return json.dumps(_without(pin, EXPIRE_IN)).encode() + b"\n"


def _without(pin: PinFields, field: str) -> PinFields:
    return {name: value for name, value in pin.items() if name != field}


def _is_path(pin: PinFields) -> bool:
    return str(pin["cid"]).startswith("/")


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
    for group in _groups(pins):
        if _is_path(group[0]):
            yield _change_one(client, method, group[0])
        else:
            yield from _request(
                client, method, group, query_of({EXPIRE_IN: group[0].get(EXPIRE_IN)})
            )


def _groups(pins: Sequence[PinFields]) -> Iterator[list[PinFields]]:
    """Yield the pins that can share a request, in their order.

    Pins share a request only if they have the same lifetime, because the lifetime is in the URL. An IPFS
    path needs its own request. A peer applies the pins of one request concurrently, so a CID that is
    repeated with different options starts a new request.
    """
    group: list[PinFields] = []
    by_cid: dict[str, PinFields] = {}
    for pin in pins:
        if group and (
            _is_path(pin)
            or _is_path(group[0])
            or pin.get(EXPIRE_IN) != group[0].get(EXPIRE_IN)
            or by_cid.get(pin["cid"], pin) != pin
        ):
            yield group
            group, by_cid = [], {}
        group.append(pin)
        by_cid[pin["cid"]] = pin
    yield group


def _request(
    client: JSONClient, method: str, pins: Sequence[PinFields], query: dict[str, str]
) -> Iterator[ClusterError | None]:
    body = b"".join(map(line_of, pins))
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
        if method == "POST" and not _is_path(pin):
            _add_at_go_peer(client, pin)
        else:
            client.change(method, pin_path(pin["cid"]), query_of(pin))
    except Unreachable:
        raise
    except ClusterError as error:
        return error
    return None


def _add_at_go_peer(client: JSONClient, pin: PinFields) -> None:
    """Add ``pin`` by the rules of ``POST /pins``. Go's own request replaces the type and all options."""
    if not pin.get("type") and (stored := find_pin(client, pin["cid"])):
        if pin.get("metadata"):
            pin = pin | {"metadata": (stored["metadata"] or {}) | pin["metadata"]}
        pin = (_without(stored, "expire_at") if EXPIRE_IN in pin else stored) | pin
        if pin == stored:
            return
    if (pin.get("type") or "pin") != "pin":
        raise NotDone("the CID is a part of a sharded pin, whose options cannot change")
    client.change("POST", pin_path(pin["cid"]), query_of(pin))


def find_pin(client: JSONClient, cid: str, query: dict[str, str] | None = None) -> PinFields | None:
    """Return the stored pin of ``cid``, or None."""
    try:
        return client.get(f"/allocations/{quote(cid, safe='')}", query)
    except ClusterError as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise
    return None
