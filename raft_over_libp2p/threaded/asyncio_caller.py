"""Lets asyncio tasks wait for calls in the thread of a server."""

import asyncio
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import partial
from typing import Any, Concatenate, Self

from raft_over_libp2p.changes import Change
from raft_over_libp2p.errors import ProposalRefused
from raft_over_libp2p.threaded.mailbox import Mailbox
from raft_over_libp2p.threaded.server_thread import (
    ServerThread,
    change_fetcher,
    describe_as,
)


@asynccontextmanager
async def running[ServerT](
    serving: AbstractAsyncContextManager[ServerT],
) -> AsyncIterator[ServerThread[ServerT]]:
    """Run ``serving`` in a thread until the block ends. Raises the errors of its start and of its end."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        raise RuntimeError(
            "this class needs asyncio; in trio, leave Asyncio out of its name"
        ) from None
    thread = ServerThread(serving)
    try:
        await asyncio.wrap_future(thread.started)
        yield thread
    finally:
        await asyncio.wrap_future(thread.stop())


def asyncio_method[**P, T](
    method: Callable[Concatenate[Any, P], Awaitable[T]],
) -> Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]:
    """Return ``method`` of a server as a method of its form for asyncio, which must have ``run``."""

    async def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:  # noqa: ANN401
        result: T = await self.run(lambda server: method(server, *args, **kwargs))
        return result

    describe_as(call, method)
    return call


class AsyncioCaller[ServerT]:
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


class AsyncioChanges[T, Op]:
    """Unlike a generator, this iterator can be used again after a timeout, and loses no change."""

    def __init__(self, thread: ServerThread[Any], *view: Callable[[], T]) -> None:
        self._fetch = partial(thread.start, change_fetcher(*view))
        self._next: asyncio.Future[tuple[Change[T, Op] | None, Exception | None]] | None = None

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Change[T, Op]:
        if self._next is None:
            loop = asyncio.get_running_loop()
            self._next = loop.create_future()
            report = partial(mailbox_of(loop).post, self._next.set_result)
            cancel = self._fetch(lambda *outcome: report(outcome))
            self._cancel_when_dropped = weakref.finalize(self, cancel)
        awaited = self._next
        change, error = await asyncio.shield(awaited)
        if self._next is awaited:  # Another task may have asked for the next change already.
            self._cancel_when_dropped.detach()
            self._next = None
        if change is not None:
            return change
        if error is None or isinstance(error, ProposalRefused):  # the server is shut down
            raise StopAsyncIteration
        raise error


def mailbox_of(loop: asyncio.AbstractEventLoop) -> Mailbox:
    """Return a mailbox whose functions run in ``loop``."""

    def schedule(run: Callable[[], object]) -> None:
        with suppress(RuntimeError):  # The loop is closed, so no caller waits.
            loop.call_soon_threadsafe(run)

    return Mailbox(schedule)


def _set_outcome(
    future: asyncio.Future[object], result: object, error: BaseException | None
) -> None:
    if future.cancelled():
        return
    if error is None:
        future.set_result(result)
    else:
        future.set_exception(error)
