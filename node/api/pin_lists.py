"""Changes many pins with few requests, and sends some again after a change of the leader.

Invariants:

1. A pin is done only if a peer said so. It is not done only if none of its attempts may have been applied.
2. A pin is sent again only if there was no leader, or its own outcome is unknown. A second attempt for a
   CID is harmless. An IPNS name may stand for another CID by then, so its unknown outcome is final.
3. The changes of one CID keep their order, because a group ends before the next one is sent.
"""

import json
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import aclosing
from http import HTTPStatus
from typing import Any, Final, NamedTuple, TypeAlias

from node import limits
from node.api.errors import (
    ClusterError,
    NotDone,
    NotFound,
    OutcomeUnknown,
    causes_in_response,
    error_of,
)
from node.api.pin_names import sole_name
from node.api.pin_query import EXPIRE_IN, KEEP_NAMES, KEEP_OPTIONS, PinFields, query_of
from node.errors import Cause, ExitCode

Sender: TypeAlias = Callable[[Sequence[PinFields]], AsyncGenerator[ClusterError | None]]
"""Sends a group once, and yields the error of each pin, or None. A raised error concerns all further pins."""

RETRIED: Final = frozenset({ExitCode.OUTCOME_UNKNOWN, ExitCode.NO_LEADER})
"""A pin is sent again after an error with one of these exit codes, which an election causes."""
KEEP_DATES: Final = "keep-dates"
"""The parameter with which ``POST /pins`` keeps and restores dates. Releases up to 0.5 ignore it."""
ONLY_NAME: Final = "only_name"
"""The field with which a line of ``DELETE /pins`` removes only one name."""
UNCHANGED_PATH: Final = "/raft/unchanged-pins"
"""Removes pins only if they are as listed. It is a route of its own, because a Go daemon or an earlier
release would ignore a condition in ``DELETE /pins``."""
_IN_URL: Final = (EXPIRE_IN, KEEP_NAMES, KEEP_OPTIONS)
"""The fields that apply to a whole request."""


class Sent(NamedTuple):
    """The outcomes of a group."""

    errors: list[ClusterError | None]
    """One for each pin. None stands for done."""
    failure: ClusterError | None
    """Why some pins got no final answer."""


def line_of(pin: PinFields) -> bytes:
    """Return ``pin`` as a line in the body of a request."""
    text = json.dumps({name: pin[name] for name in pin if name not in _IN_URL}, ensure_ascii=False)
    # UTF-8 cannot encode a lone surrogate. ``backslashreplace`` writes the escape that JSON has for it.
    return text.encode(errors="backslashreplace") + b"\n"


def removal_of(cid: str, listed: Mapping[str, object]) -> PinFields:
    """Return the line that removes a ``listed`` pin. If that has one name, only that name goes."""
    name = sole_name(listed)
    return {"cid": cid} if name is None else {"cid": cid, ONLY_NAME: name}


def request_of(method: str, group: Sequence[PinFields]) -> tuple[dict[str, str], bytes]:
    """Return the query and the body of ``POST /pins`` or ``DELETE /pins``."""
    dates = {KEEP_DATES: "true"} if method == "POST" else {}
    return query_of(in_url(group[0])) | dates, b"".join(map(line_of, group))


def in_url(pin: PinFields) -> PinFields:
    """Return the fields of ``pin`` that apply to its whole request."""
    return {name: pin.get(name) for name in _IN_URL}


def is_path(pin: PinFields) -> bool:
    """Tell whether ``pin`` has an IPFS path in place of its CID."""
    return str(pin["cid"]).startswith("/")


def groups(pins: Sequence[PinFields]) -> Iterator[list[PinFields]]:
    """Yield the pins that can share a request, in their order.

    Pins share a request only if they agree in the fields of its URL, such as the lifetime. An IPFS
    path needs its own request. A peer applies the pins of one request concurrently, so a CID that is
    repeated with different options starts a new request.
    """
    group: list[PinFields] = []
    by_cid: dict[str, PinFields] = {}
    for pin in pins:
        if group and (
            is_path(pin)
            or is_path(group[0])
            or in_url(pin) != in_url(group[0])
            or by_cid.get(pin["cid"], pin) != pin
        ):
            yield group
            group, by_cid = [], {}
        group.append(pin)
        by_cid[pin["cid"]] = pin
    if group:
        yield group


def failure_in_list(line: Mapping[str, Any]) -> ClusterError | None:
    """Return the error in one line of a streamed answer, if it has one."""
    if not line.get("error"):
        return None
    outcome, message = line.get("outcome", "not-done"), str(line["error"])
    is_absent = Cause.NOT_IN_PINSET in causes_in_response(message)
    status = HTTPStatus.NOT_FOUND if is_absent else HTTPStatus.OK
    return error_of(status, str(outcome), message)


def is_not_pinned(error: ClusterError) -> bool:
    """Tell whether a removal failed only because the pinset lacks the CID."""
    return isinstance(error, NotFound) and Cause.NOT_IN_PINSET in error.causes


async def change_group(
    send: Sender,
    group: Sequence[PinFields],
    timeout_s: float,
    now: Callable[[], float],
    sleep: Callable[[float], Awaitable[None]],
) -> Sent:
    """Send ``group``, and for ``timeout_s`` send those pins again that an election has hit."""
    deadline = now() + timeout_s
    errors: list[ClusterError | None] = [None] * len(group)
    pending: Sequence[int] = range(len(group))
    while True:
        answers, failure = await _send_once(send, [group[index] for index in pending])
        retried = []
        for index, answer in zip(pending, answers, strict=True):
            errors[index] = _after(errors[index], answer)
            if answer is not None and _may_resend(group[index], answer):
                retried.append(index)
        if failure or not retried:
            return Sent(errors, failure)
        if now() > deadline:
            return Sent(errors, errors[retried[0]])
        await sleep(limits.CLIENT_RETRY_S)
        pending = retried


def _may_resend(pin: PinFields, error: ClusterError) -> bool:
    may_resolve_anew = str(pin["cid"]).startswith("/ipns/")
    return error.exit_code in RETRIED and (isinstance(error, NotDone) or not may_resolve_anew)


async def _send_once(send: Sender, pins: Sequence[PinFields]) -> Sent:
    errors: list[ClusterError | None] = []
    try:
        async with aclosing(send(pins)) as answers:
            async for error in answers:
                errors.append(error)  # noqa: PERF401 - the answers before a failure count
    except ClusterError as failure:
        if unanswered := len(pins) - len(errors):
            return Sent(errors + [failure] * unanswered, failure)
    return Sent(errors, None)


def _after(earlier: ClusterError | None, latest: ClusterError | None) -> ClusterError | None:
    """Return the outcome of all attempts for one pin."""
    if not (isinstance(earlier, OutcomeUnknown) and isinstance(latest, NotDone)):
        return latest
    if is_not_pinned(latest):
        return None  # The pin is gone, as the earlier attempt asked.
    return after_unknown(latest)


def after_unknown(latest: NotDone, exit_code: ExitCode | None = None) -> OutcomeUnknown:
    """Return the error of a change whose earlier attempt has an unknown outcome."""
    message = f"{latest}; an earlier attempt may have been done"
    return OutcomeUnknown(message, exit_code, status=latest.status)
