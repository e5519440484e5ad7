"""Records what a command may have changed, so that its exit code is true if it ends early.

Invariants:

1. A write is recorded before it begins, because Ctrl-C can arrive between any two instructions.
2. The record is taken back only if the write is certainly not done.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import StrEnum
from typing import TYPE_CHECKING

import click

if TYPE_CHECKING:
    from httpx import Request

    from node.client.daemons import Call


class Effect(StrEnum):
    """What is known about a command's writes, in words for the user."""

    NONE = "nothing was changed"
    CUT_UPLOAD = "the upload is incomplete, so nothing is pinned"
    DAEMON = "the daemon does not run"
    SENT = "a change was sent, and may be done, partly done or not done"
    CONFIRMED = "each change that the daemon has confirmed is done, and the rest was not sent"
    WAITING = "the change is done, and only the wait has ended"
    FILES = "the files may be written, partly written or unchanged"


@dataclass(slots=True)
class Invocation:
    """One run of the command line. It is the ``obj`` of click's context."""

    arguments: list[str] = field(default_factory=list)
    effect: Effect = Effect.NONE
    advice: str = "Run the command again to finish"

    @property
    def may_have_changed(self) -> bool:
        return self.effect not in {Effect.NONE, Effect.CUT_UPLOAD, Effect.DAEMON}

    def describe(self) -> str:
        """Return what is known, and how the user finds out the rest."""
        return f"{self.effect}. {self.advice}" if self.may_have_changed else self.effect

    @contextmanager
    def sending(self, call: Call, request: Request) -> Iterator[None]:
        """Record the outcome of a change, which the block sends to one daemon."""
        from node.api.errors import NotDone

        before, events = (self.effect, self.advice), list[str]()
        request.extensions["trace"] = lambda event, _details: events.append(event)
        if call.path.startswith(("/pins", "/add", "/raft/add", "/raft/adopt", "/raft/keep-")):
            self.advice = "Check with `raft-node pin ls` or `raft-node pin status`"
        elif call.path.startswith(("/peers", "/raft/voters", "/raft/leader")):
            self.advice = "Check with `raft-node status` before you repeat the command"
        self.effect = Effect.SENT
        try:
            yield
        except BaseException as error:
            is_sent = any("send_request_headers" in event for event in events)
            # Only an HTTP status refuses the whole request. Another NotDone may follow finished lines.
            if not is_sent or (isinstance(error, NotDone) and error.status):
                self.effect, self.advice = before
            elif not (isinstance(call.body, bytes | None) or call.body.has_ended):
                self.effect = Effect.CUT_UPLOAD if before[0] is Effect.NONE else before[0]
            raise
        # A streamed answer confirms nothing as a whole, because each line may have an unknown outcome.
        if call.pause_s is None and before[0] is not Effect.SENT:
            self.effect = Effect.CONFIRMED


def current_invocation() -> Invocation:
    """Return the record of the running command."""
    context = click.get_current_context(silent=True)
    return context.ensure_object(Invocation) if context else Invocation()
