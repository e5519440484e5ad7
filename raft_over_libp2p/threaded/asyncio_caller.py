"""Lets asyncio tasks wait for calls in the thread of a server."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Generic

from raft_over_libp2p.threaded.mailbox import Mailbox
from raft_over_libp2p.threaded.server_thread import ServerT, ServerThread


class AsyncioCaller(Generic[ServerT]):
    """Calls a server from any event loop. Calls from the loop that created it share their wake-ups."""

    def __init__(self, thread: ServerThread[ServerT]) -> None:
        self._thread = thread
        self._loop = asyncio.get_running_loop()
        self._mailbox = mailbox_of(self._loop)

    async def run(self, call: Callable[[ServerT], object]) -> Any:  # noqa: ANN401 - the result of ``call``
        """Do as ``ServerThread.start``, and wait until the call returns or raises."""
        loop = asyncio.get_running_loop()
        mailbox = self._mailbox if loop is self._loop else mailbox_of(loop)
        future = loop.create_future()
        cancel = self._thread.start(call, partial(mailbox.post, _set_outcome, future))
        try:
            return await future
        except asyncio.CancelledError:
            cancel()
            raise


def mailbox_of(loop: asyncio.AbstractEventLoop) -> Mailbox:
    """Return a mailbox whose functions run in ``loop``."""

    def schedule(run: Callable[[], object]) -> None:
        with suppress(RuntimeError):  # The loop is closed, so no caller waits.
            loop.call_soon_threadsafe(run)

    return Mailbox(schedule)


def _set_outcome(future: asyncio.Future[object], result: object, error: Exception | None) -> None:
    if future.cancelled():
        return
    if error is None:
        future.set_result(result)
    else:
        future.set_exception(error)
