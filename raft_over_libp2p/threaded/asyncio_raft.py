"""``Raft`` for asyncio."""

from __future__ import annotations

import asyncio
import os
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, Concatenate, Generic, ParamSpec, Self, TypeVar, overload

from raft_over_libp2p.changes import Change
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.errors import ProposalRefused
from raft_over_libp2p.limits import CALL_TIMEOUT_S
from raft_over_libp2p.raft.raft import Raft
from raft_over_libp2p.raft.state_machine import OpCodec, StateMachine
from raft_over_libp2p.raft.status import RaftStatus
from raft_over_libp2p.threaded.asyncio_caller import AsyncioCaller, mailbox_of
from raft_over_libp2p.threaded.server_thread import (
    AnyRaft,
    ServerHandle,
    ServerThread,
    change_fetcher,
    describe_as,
)

if TYPE_CHECKING:
    from raft_over_libp2p.transport.streams import Host

P = ParamSpec("P")
T = TypeVar("T")
R = TypeVar("R")
Op = TypeVar("Op")
Result = TypeVar("Result")


def _in_thread(
    method: Callable[Concatenate[Any, P], Awaitable[T]],
) -> Callable[Concatenate[AsyncioRaft[Any, Any], P], Coroutine[Any, Any, T]]:
    """Return ``method`` of ``Raft`` as a method of ``AsyncioRaft``."""

    async def call(self: AsyncioRaft[Any, Any], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await self.run(lambda raft: method(raft, *args, **kwargs))

    describe_as(call, method)
    return call


class AsyncioRaft(ServerHandle, Generic[Op, Result]):
    """A server for asyncio programs. Its methods have the arguments and errors of :class:`Raft`.

    The server and its state machine run in a thread of their own. Access the state machine only in the
    functions that you pass to :meth:`read`, :meth:`changes` and :meth:`run`, and return copies.
    """

    def __init__(self, thread: ServerThread[AnyRaft]) -> None:
        super().__init__(thread)
        self._caller = AsyncioCaller(thread)

    @staticmethod
    @asynccontextmanager
    async def serve(
        host: Host,
        folder: str | os.PathLike[str],
        state_machine: StateMachine[T, R, Any],
        codec: OpCodec[T] | None = None,
        *,
        founders: Iterable[object] = (),
        config: RaftConfig | None = None,
    ) -> AsyncIterator[AsyncioRaft[T, R]]:
        """Run a server until the block ends, like :meth:`Raft.serve`.

        ``host`` must be a context manager, which is entered in the server's thread. If the server
        fails, all calls are refused with the reason, and the end of the block raises the error.
        """
        thread = ServerThread(
            Raft.serve(host, folder, state_machine, codec, founders=founders, config=config)
        )
        try:
            await asyncio.wrap_future(thread.started)
            yield AsyncioRaft(thread)
        finally:
            await asyncio.wrap_future(thread.stop())

    @overload
    async def run(self, call: Callable[[Raft[Op, Result]], Awaitable[T]]) -> T: ...
    @overload
    async def run(self, call: Callable[[Raft[Op, Result]], T]) -> T: ...
    async def run(self, call: Callable[[Raft[Op, Result]], object]) -> object:
        """Pass the :class:`Raft` to ``call`` in the server's thread. ``call`` may be async, in trio."""
        return await self._caller.run(call)

    async def propose(self, op: Op, *, timeout_s: float = CALL_TIMEOUT_S) -> Result:
        """Apply ``op`` at most once, and return its result; see :meth:`Raft.propose`."""
        return await self.run(lambda raft: raft.propose(op, timeout_s=timeout_s))

    async def read(self, view: Callable[[], T], *, timeout_s: float = CALL_TIMEOUT_S) -> T:
        """Call ``view`` when the state is up to date; see :meth:`Raft.read`."""
        return await self.run(lambda raft: raft.read(view, timeout_s=timeout_s))

    def changes(self, view: Callable[[], T]) -> AsyncIterator[Change[T, Op]]:
        """Iterate over the applied operations; see :meth:`Raft.changes`."""
        return _AsyncioChanges(self._thread, view)

    async def status(self) -> RaftStatus:
        """Return the status of this server and of its connections to peers."""
        return await self.run(Raft.status)

    join = _in_thread(Raft.join)
    add_voter = _in_thread(Raft.add_voter)
    add_nonvoter = _in_thread(Raft.add_nonvoter)
    demote_voter = _in_thread(Raft.demote_voter)
    remove_server = _in_thread(Raft.remove_server)
    leadership_transfer = _in_thread(Raft.leadership_transfer)
    wait_for_leader = _in_thread(Raft.wait_for_leader)
    verify_leader = _in_thread(Raft.verify_leader)
    read_index = _in_thread(Raft.read_index)
    barrier = _in_thread(Raft.barrier)
    snapshot = _in_thread(Raft.snapshot)
    new_request_id = _in_thread(Raft.new_request_id)
    outcome = _in_thread(Raft.outcome)
    shutdown = _in_thread(Raft.shutdown)


class _AsyncioChanges(Generic[T, Op]):
    """Unlike a generator, this iterator can be used again after a timeout, and loses no change."""

    def __init__(self, thread: ServerThread[AnyRaft], view: Callable[[], T]) -> None:
        self._fetch = partial(thread.start, change_fetcher(view))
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
