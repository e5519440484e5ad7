"""``Raft`` for threads, and for programs without an event loop."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, Concatenate, Generic, ParamSpec, TypeVar, overload

from raft_over_libp2p.changes import Change
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.errors import ProposalRefused
from raft_over_libp2p.limits import CALL_TIMEOUT_S
from raft_over_libp2p.raft.raft import Raft
from raft_over_libp2p.raft.state_machine import OpCodec, StateMachine
from raft_over_libp2p.raft.status import RaftStatus
from raft_over_libp2p.threaded.server_thread import (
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
) -> Callable[Concatenate[BlockingRaft[Any, Any], P], T]:
    """Return ``method`` of ``Raft`` as a method of ``BlockingRaft``."""

    def call(self: BlockingRaft[Any, Any], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self.run(lambda raft: method(raft, *args, **kwargs))

    describe_as(call, method)
    return call


class BlockingRaft(ServerHandle, Generic[Op, Result]):
    """A server for any number of threads. Its methods have the arguments and errors of :class:`Raft`.

    The server and its state machine run in a thread of their own. Access the state machine only in the
    functions that you pass to :meth:`read`, :meth:`changes` and :meth:`run`, and return copies.
    """

    @staticmethod
    @contextmanager
    def serve(
        host: Host,
        folder: str | os.PathLike[str],
        state_machine: StateMachine[T, R, Any],
        codec: OpCodec[T] | None = None,
        *,
        founders: Iterable[object] = (),
        config: RaftConfig | None = None,
    ) -> Iterator[BlockingRaft[T, R]]:
        """Run a server until the block ends, like :meth:`Raft.serve`.

        ``host`` must be a context manager, which is entered in the server's thread. If the server
        fails, all calls are refused with the reason, and the end of the block raises the error.
        """
        thread = ServerThread(
            Raft.serve(host, folder, state_machine, codec, founders=founders, config=config)
        )
        try:
            thread.started.result()
            yield BlockingRaft(thread)
        finally:
            thread.stop().result()

    @overload
    def run(self, call: Callable[[Raft[Op, Result]], Awaitable[T]]) -> T: ...
    @overload
    def run(self, call: Callable[[Raft[Op, Result]], T]) -> T: ...
    def run(self, call: Callable[[Raft[Op, Result]], object]) -> object:
        """Pass the :class:`Raft` to ``call`` in the server's thread. ``call`` may be async, in trio."""
        return self._thread.run(call)

    def propose(self, op: Op, *, timeout_s: float = CALL_TIMEOUT_S) -> Result:
        """Apply ``op`` at most once, and return its result; see :meth:`Raft.propose`."""
        result: Result = self.run(lambda raft: raft.propose(op, timeout_s=timeout_s))
        return result

    def read(self, view: Callable[[], T], *, timeout_s: float = CALL_TIMEOUT_S) -> T:
        """Call ``view`` when the state is up to date; see :meth:`Raft.read`."""
        value: T = self.run(lambda raft: raft.read(view, timeout_s=timeout_s))
        return value

    def changes(self, view: Callable[[], T]) -> Iterator[Change[T, Op]]:
        """Iterate over the applied operations; see :meth:`Raft.changes`."""
        fetch = change_fetcher(view)
        with suppress(ProposalRefused):  # the server is shut down
            while (change := self.run(fetch)) is not None:
                yield change

    def status(self) -> RaftStatus:
        """Return the status of this server and of its connections to peers."""
        return self.run(Raft.status)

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
