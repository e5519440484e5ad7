"""Reads the server-sent events of ``GET /raft/watch``, and resumes a stream that was lost."""

from __future__ import annotations

import json
from collections.abc import AsyncGenerator
from contextlib import aclosing

from node import limits
from node.api.errors import OutcomeUnknown, Unavailable, Unsupported
from node.api.events import Event, EventsMissed, event_from_json
from node.client.answers import CONNECTION_ERRORS, Answer, reason
from node.client.daemons import WATCH_PATH, Call, Daemons


async def watch(daemons: Daemons, timeout_s: float) -> AsyncGenerator[Event, None]:
    """Yield the events of one daemon after another, until none has answered for ``timeout_s``.

    ``EventsMissed`` is yielded only when the next stream has begun. So a program that then reads the
    pins again misses no change.
    """
    clock = daemons.transport
    loss, deadline = "", clock.now() + timeout_s
    while True:
        left_s = max(deadline - clock.now(), limits.WATCH_RECONNECT_S)
        call = Call("GET", WATCH_PATH, timeout_s=left_s, pause_s=limits.WATCH_SILENCE_S)
        has_begun = False
        try:
            async with aclosing(daemons.stream(call, _events)) as events:
                async for event in events:
                    if loss and not has_begun:
                        yield EventsMissed(loss)
                    has_begun = True
                    yield event
        except (Unavailable, Unsupported, OutcomeUnknown) as error:
            if has_begun:
                loss, deadline = str(error), clock.now() + timeout_s
            elif not loss and not isinstance(error, OutcomeUnknown):
                raise
            elif not loss or clock.now() >= deadline:
                raise Unavailable(f"no daemon serves the watch: {error}") from error
        await clock.sleep(limits.WATCH_RECONNECT_S)


async def _events(answer: Answer) -> AsyncGenerator[Event, None]:
    """Yield the events in the body, and raise Unavailable when it ends."""
    name, data = "", bytearray()
    try:
        async with aclosing(answer.lines(limits.MAX_CLIENT_ITEM_BYTES)) as lines:
            async for line in lines:
                field, _, value = line.partition(b":")
                if field == b"event":
                    name = value.decode().strip()
                elif field == b"data":
                    data += value + b"\n"
                    if len(data) > limits.MAX_CLIENT_ITEM_BYTES:
                        raise answer.broken(f"an event from {answer.url} is too large")
                elif not line:
                    if data and (event := event_from_json(name, json.loads(data))):
                        yield event
                    name, data = "", bytearray()
    except (*CONNECTION_ERRORS, ValueError, RecursionError) as error:
        raise answer.broken(f"the events from {answer.url} broke off: {reason(error)}") from error
    raise answer.broken(f"the daemon at {answer.url} ended the watch")
