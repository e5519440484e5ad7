"""``Raft`` for threads, and for programs without an event loop."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, overload

from raft_over_libp2p.changes import Change
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.limits import CALL_TIMEOUT_S
from raft_over_libp2p.raft.raft import Raft
from raft_over_libp2p.raft.state_machine import OpCodec, StateMachine
from raft_over_libp2p.raft.status import RaftStatus
from raft_over_libp2p.threaded.server_thread import (
    ServerHandle,
    blocking_method,
    check_host,
    running,
)

if TYPE_CHECKING:
    from raft_over_libp2p.transport.streams import Host


class BlockingRaft[Op, Result](ServerHandle):
    """A server for any number of threads. Its methods have the arguments and errors of :class:`Raft`.

    The server and its state machine run in a thread of their own. Access the state machine only in the
    functions that you pass to :meth:`read`, :meth:`changes` and :meth:`run`, and return copies.
    """

    @staticmethod
    @contextmanager
    def serve[T, R](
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
        check_host(host, is_strict=False)
        serving = Raft.serve(host, folder, state_machine, codec, founders=founders, config=config)
        with running(serving) as thread:
            yield BlockingRaft(thread)

    @overload
    def run[T](self, call: Callable[[Raft[Op, Result]], Awaitable[T]]) -> T: ...
    @overload
    def run[T](self, call: Callable[[Raft[Op, Result]], T]) -> T: ...
    def run(self, call: Callable[[Raft[Op, Result]], object]) -> object:
        """Pass the :class:`Raft` to ``call`` in the server's thread. ``call`` may be async, in trio."""
        return self._thread.run(call)

    def propose(self, op: Op, *, timeout_s: float = CALL_TIMEOUT_S) -> Result:
        """Apply ``op`` at most once, and return its result; see :meth:`Raft.propose`."""
        result: Result = self.run(lambda raft: raft.propose(op, timeout_s=timeout_s))
        return result

    def read[T](self, view: Callable[[], T], *, timeout_s: float = CALL_TIMEOUT_S) -> T:
        """Call ``view`` when the state is up to date; see :meth:`Raft.read`."""
        value: T = self.run(lambda raft: raft.read(view, timeout_s=timeout_s))
        return value

    def changes[T](self, view: Callable[[], T]) -> Iterator[Change[T, Op]]:
        """Iterate over the applied operations; see :meth:`Raft.changes`."""
        return self._thread.changes(view)

    def status(self) -> RaftStatus:
        """Return the status of this server and of its connections to peers."""
        return self.run(Raft.status)

    join = blocking_method(Raft.join)
    add_voter = blocking_method(Raft.add_voter)
    add_nonvoter = blocking_method(Raft.add_nonvoter)
    demote_voter = blocking_method(Raft.demote_voter)
    remove_server = blocking_method(Raft.remove_server)
    leadership_transfer = blocking_method(Raft.leadership_transfer)
    wait_for_leader = blocking_method(Raft.wait_for_leader)
    verify_leader = blocking_method(Raft.verify_leader)
    read_index = blocking_method(Raft.read_index)
    barrier = blocking_method(Raft.barrier)
    snapshot = blocking_method(Raft.snapshot)
    new_request_id = blocking_method(Raft.new_request_id)
    outcome = blocking_method(Raft.outcome)
    shutdown = blocking_method(Raft.shutdown)
