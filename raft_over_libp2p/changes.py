"""Subscriptions to the operations that a server applies."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol, Self

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.errors import ProposalRefused


@dataclass(frozen=True, slots=True)
class Change[StateT, OpT]:
    """A new state, and the operations that led to it."""

    state: StateT
    """The state after ``ops``."""
    ops: Sequence[OpT] | None
    """The operations since the previous change, in order. None if they are not known: start again
    from ``state``."""
    results: Sequence[Any] = ()
    """What a state machine returned for each of ``ops``. Empty for an ``OpLog``."""


class Replay(Protocol):
    """Tells whether a server has got its state back after a restart or a join (``raft.replay``)."""

    @property
    def is_over(self) -> bool: ...

    async def wait(self) -> None:
        """Return when the replay is over. Raises ``ProposalRefused`` if the server shuts down before."""


class Changes[StateT, OpT]:
    """An async iterator over changes of the state. The first one is the current state.

    After a restart or a join, the first change waits until the server has replayed its old log, or is in
    sync. That may need a leader. A new cluster of several founders needs one, too, because a founder
    that has lost all its files cannot tell that its cluster exists.

    A subscriber never delays Raft. Operations of several batches are joined until the subscriber
    asks for them. After more than 4096 of them or 16 MiB, and after a snapshot or a rollback, it gets
    only the newest state. The iteration ends when the server shuts down. To unsubscribe, drop the
    iterator.
    """

    def __init__(
        self,
        view: Callable[[], StateT],
        state_changed: Callable[[], Awaitable[None]],
        replay: Replay | None = None,
    ) -> None:
        self._replay = replay
        """None once the first change was taken."""
        self._view = view
        self._state_changed = state_changed
        self._ops: list[OpT] | None = None
        self._results: list[Any] = []
        self._size_bytes = 0

    def add(
        self, ops: Sequence[OpT] | None, results: Sequence[Any] = (), size_bytes: int = 0
    ) -> None:
        """Record that ``ops`` were applied; None means that the state was replaced.

        :meta private:
        """
        self._size_bytes += size_bytes
        if (
            ops is None
            or self._ops is None
            or len(self._ops) + len(ops) > limits.MAX_CHANGE_OPS
            or self._size_bytes > limits.MAX_CHANGE_BYTES
        ):
            self._ops, self._results = None, []
        else:
            self._ops += ops
            self._results += results

    def including_replay(self) -> Self:
        """Let the first change come at once. Its state may then lack most of what the server had.

        :meta private:
        """
        self._replay = None
        return self

    def take(self) -> Change[StateT, OpT] | None:
        """Return the change since the last one without waiting, or None if there is none yet."""
        if self._ops == [] or (self._replay is not None and not self._replay.is_over):
            return None
        self._replay = None
        ops = None if self._ops is None else tuple(self._ops)
        change = Change(self._view(), ops, tuple(self._results))
        self._ops, self._results, self._size_bytes = [], [], 0
        return change

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Change[StateT, OpT]:
        await trio.lowlevel.checkpoint()
        if self._replay is not None:
            try:
                await self._replay.wait()
            except ProposalRefused:  # the server is shut down
                raise StopAsyncIteration from None
        while (change := self.take()) is None:
            try:
                await self._state_changed()
            except ProposalRefused:  # the server is shut down
                if self._ops == []:
                    raise StopAsyncIteration from None
        return change
