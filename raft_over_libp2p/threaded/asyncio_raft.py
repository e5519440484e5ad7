"""``Raft`` for asyncio."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, overload

from raft_over_libp2p.changes import Change
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.limits import CALL_TIMEOUT_S
from raft_over_libp2p.raft.raft import Raft
from raft_over_libp2p.raft.state_machine import OpCodec, StateMachine
from raft_over_libp2p.raft.status import RaftStatus
from raft_over_libp2p.threaded.asyncio_caller import (
    AsyncioCaller,
    AsyncioChanges,
    asyncio_method,
    running,
)
from raft_over_libp2p.threaded.server_thread import (
    AnyRaft,
    ServerHandle,
    ServerThread,
    check_host,
)

if TYPE_CHECKING:
    from raft_over_libp2p.transport.streams import Host


class AsyncioRaft[Op, Result](ServerHandle):
    """A server for asyncio programs. Its methods have the arguments and errors of :class:`Raft`.

    The server and its state machine run in a thread of their own. Access the state machine only in the
    functions that you pass to :meth:`read`, :meth:`changes` and :meth:`run`, and return copies.
    """

    def __init__(self, thread: ServerThread[AnyRaft]) -> None:
        super().__init__(thread)
        self._caller = AsyncioCaller(thread)

    @staticmethod
    @asynccontextmanager
    async def serve[T, R](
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
        check_host(host, is_strict=False)
        serving = Raft.serve(host, folder, state_machine, codec, founders=founders, config=config)
        async with running(serving) as thread:
            yield AsyncioRaft(thread)

    @overload
    async def run[T](self, call: Callable[[Raft[Op, Result]], Awaitable[T]]) -> T: ...
    @overload
    async def run[T](self, call: Callable[[Raft[Op, Result]], T]) -> T: ...
    async def run(self, call: Callable[[Raft[Op, Result]], object]) -> object:
        """Pass the :class:`Raft` to ``call`` in the server's thread. ``call`` may be async, in trio."""
        return await self._caller.run(call)

    async def propose(self, op: Op, *, timeout_s: float = CALL_TIMEOUT_S) -> Result:
        """Apply ``op`` at most once, and return its result; see :meth:`Raft.propose`."""
        return await self.run(lambda raft: raft.propose(op, timeout_s=timeout_s))

    async def read[T](self, view: Callable[[], T], *, timeout_s: float = CALL_TIMEOUT_S) -> T:
        """Call ``view`` when the state is up to date; see :meth:`Raft.read`."""
        return await self.run(lambda raft: raft.read(view, timeout_s=timeout_s))

    def changes[T](self, view: Callable[[], T]) -> AsyncIterator[Change[T, Op]]:
        """Iterate over the applied operations; see :meth:`Raft.changes`."""
        return AsyncioChanges(self._thread, view)

    async def status(self) -> RaftStatus:
        """Return the status of this server and of its connections to peers."""
        return await self.run(Raft.status)

    join = asyncio_method(Raft.join)
    add_voter = asyncio_method(Raft.add_voter)
    add_nonvoter = asyncio_method(Raft.add_nonvoter)
    demote_voter = asyncio_method(Raft.demote_voter)
    remove_server = asyncio_method(Raft.remove_server)
    leadership_transfer = asyncio_method(Raft.leadership_transfer)
    wait_for_leader = asyncio_method(Raft.wait_for_leader)
    verify_leader = asyncio_method(Raft.verify_leader)
    read_index = asyncio_method(Raft.read_index)
    barrier = asyncio_method(Raft.barrier)
    snapshot = asyncio_method(Raft.snapshot)
    new_request_id = asyncio_method(Raft.new_request_id)
    outcome = asyncio_method(Raft.outcome)
    shutdown = asyncio_method(Raft.shutdown)
