"""Asks the daemon why a command has failed, and adds the answer to the error.

Invariants:

1. The questions are short reads that need no leader. Their own failure is never reported.
2. No command acts on the name of a pin, because several pins may share it. The error only shows the CIDs.
3. An exit code changes to "no leader", which means "not done", only if the command has changed nothing.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

import click

from node.api.search_query import SEARCH_PATH, PageInJSON
from node.client.answers import Unanswered
from node.errors import ExitCode, NodeError
from node.escaping import escape_controls
from pinstate.cid import parse_cid

if TYPE_CHECKING:
    from node.client.json_client import JSONClient


_CID_ARGUMENTS: Final = ("cids", "items", "path", "old", "new")
"""The arguments of commands that take CIDs or IPFS paths."""
_SHOWN_PINS: Final = 5
_QUESTION_S: Final = 2.0


def add_advice(
    error: NodeError | click.UsageError,
    arguments: Mapping[str, Any],
    connect: Callable[[], JSONClient],
    *,
    has_changed: bool,
) -> None:
    """Amend ``error`` if the cluster lacks a leader, or if one of ``arguments`` is a name and no CID.

    Raises:
        click.UsageError: an amended copy of such an ``error``, whose own message is final.

    """
    if isinstance(error, Unanswered):
        status = _ask(connect, lambda client: client.get("/raft/status"))
        if status and not status.get("leader"):
            error.args = (
                "timed out: the daemon runs, but it knows no leader; see `raft-node status`",
            )
            error.exit_code = error.exit_code if has_changed else ExitCode.NO_LEADER
        return
    values = filter(None, map(arguments.get, _CID_ARGUMENTS))
    texts = [text for value in values for text in ([value] if isinstance(value, str) else value)]
    if (text := next(filter(_may_be_name, texts), None)) is None:
        return
    found = _ask(connect, lambda client: _pins_named(client, text))
    advice = (
        found or "This command takes a CID. `raft-node pin ls` lists the CIDs with their names."
    )
    if isinstance(error, click.UsageError):
        raise click.UsageError(f"{error.format_message()}\n{advice}") from error
    if found and text == texts[0] and error.exit_code is ExitCode.USAGE:
        error.args = (found,)  # Why a name does not parse as a CID helps nobody.
    else:
        error.args = (f"{error}\n{advice}",)


def _ask[T](connect: Callable[[], JSONClient], question: Callable[[JSONClient], T]) -> T | None:
    """Return None if the daemon is down, or is a Go peer, which lacks these routes."""
    with suppress(NodeError, click.UsageError, OSError), connect() as client:
        return question(replace(client, timeout_s=min(client.timeout_s, _QUESTION_S)))
    return None


def _pins_named(client: JSONClient, text: str) -> str:
    """Describe the newest pins of ``text``, which is a name, or a path below one. Empty if there are none."""
    for name in filter(None, dict.fromkeys([text, _root_of(text)])):
        page = client.get_as(PageInJSON, SEARCH_PATH, {"name": name, "limit": str(_SHOWN_PINS)})
        if page.hits:
            return "\n".join(map(escape_controls, _lines(name, page)))
    return ""


def _may_be_name(text: str) -> bool:
    try:
        parse_cid(_root_of(text))
    except ValueError:
        return text not in {"", "-"} and not text.lstrip("/").startswith(("ipns/", "ipld/"))
    return False


def _root_of(text: str) -> str:
    return text.removeprefix("/ipfs/").removeprefix("./").partition("/")[0]


def _lines(name: str, page: PageInJSON) -> Iterator[str]:
    which = "its CID" if len(page.hits) == 1 else "one of its CIDs (newest first)"
    yield f"{name!r} is not a CID, but the name of a pin. Give {which}:"
    for hit in page.hits:
        yield f"  {hit.pin.get('cid')}  {hit.pin.get('timestamp')}"
    if page.cursor:
        yield f"`raft-node pin ls --name {shlex.quote(name)}` lists all of them."
