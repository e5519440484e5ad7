"""A replicated log of operations on an immutable state, like go-libp2p-consensus.

Applying operations creates a new state, so ``log_head()`` returns a consistent state without
copying or waiting.
"""

from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager
from typing import Any, Protocol, Self
from weakref import WeakSet

from raft_over_libp2p.changes import Changes
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.core.interfaces import Random
from raft_over_libp2p.deprecation import warn_deprecated
from raft_over_libp2p.errors import InconsistentState, NoState, ProposalRefused
from raft_over_libp2p.raft.driver import Driver, run_driver
from raft_over_libp2p.raft.raft import Raft
from raft_over_libp2p.raft.state_machine import BytesCodec, OpCodec, PersistentFSM
from raft_over_libp2p.storage.interface import Stores
from raft_over_libp2p.transport.interface import Transport
from raft_over_libp2p.types import Index, LogEntry


class State[OpT](Protocol):
    """An immutable state that operations are applied to (go-libp2p-consensus ``State``)."""

    def apply(self, ops: Sequence[OpT]) -> Self:
        """Return the state after ``ops`` were applied in order. This must be deterministic.

        Raises:
            ValueError: an operation cannot be applied. ``OpLog`` then applies the operations one by
                one, skips the invalid ones, and marks the state as inconsistent.

        """
        ...

    def merge(self, payload: bytes) -> Self:
        """Return the state after a rollback to ``payload`` (go-libp2p-raft ``stateOp``).

        Raises:
            ValueError: ``payload`` is not a rollback. ``OpLog`` marks the state as inconsistent.

        """
        ...

    def snapshot_chunks(self) -> Iterator[bytes]:
        """Return the encoded state in chunks of at least 64 KiB. Runs in another thread."""
        ...

    def restore(self, chunks: Iterable[bytes]) -> Self:
        """Decode the ``chunks`` of a snapshot and return only their state.

        Raises:
            ValueError: the chunks are not a snapshot.

        """
        ...


class OpFSM[StateT: State[Any], OpT]:
    """Applies entries like go-libp2p-raft's FSM, but decodes each entry to a new object.

    An entry is either an operation or a rollback, which makes the state consistent again. Any other
    entry makes the state inconsistent. Later operations are then applied, but ``log_head`` raises
    an error.
    """

    def __init__(
        self,
        state: StateT,
        codec: OpCodec[OpT],
        applied: Callable[[Sequence[OpT]], None] = lambda _ops: None,
    ) -> None:
        self.state = state
        self._applied = applied
        self._empty = state
        self.has_state = False
        self.inconsistent_since: Index | None = None
        self.subscriptions: WeakSet[Changes[StateT, OpT]] = WeakSet()
        self._codec = codec
        self._prepared: dict[Index, OpT] = {}
        """The operations of the next entries, if they are decoded already."""

    def apply(self, entries: Sequence[LogEntry]) -> Sequence[StateT]:
        decode, prepared = self._codec.decode, self._prepared
        ops: list[OpT] = []
        decoded: list[LogEntry] = []
        for entry in entries:
            try:
                op = prepared.pop(entry.index, None)
                ops.append(decode(entry.data) if op is None else op)
                decoded.append(entry)
            except ValueError:
                self._apply(ops, decoded)
                ops, decoded = [], []
                self._merge(entry)
        self._apply(ops, decoded)
        self.has_state = True
        return [self.state] * len(entries)

    def _apply(self, ops: Sequence[OpT], entries: Sequence[LogEntry]) -> None:
        self._applied(ops)
        try:
            self.state = self.state.apply(ops)
        except ValueError:
            for op, entry in zip(ops, entries, strict=True):
                try:
                    self.state = self.state.apply([op])
                except ValueError:
                    self._mark_inconsistent(entry)
            self._publish(None)
        else:
            if ops:
                self._publish(ops, sum([len(entry.data) for entry in entries]))

    def _merge(self, entry: LogEntry) -> None:
        try:
            self.state = self.state.merge(entry.data)
        except ValueError:
            self._mark_inconsistent(entry)
        else:
            self.inconsistent_since = None
            self._publish(None)

    def _publish(self, ops: Sequence[OpT] | None, size_bytes: int = 0) -> None:
        for changes in self.subscriptions:
            changes.add(ops, size_bytes=size_bytes)

    def _mark_inconsistent(self, entry: LogEntry) -> None:
        if self.inconsistent_since is None:
            self.inconsistent_since = entry.index

    def snapshot(self) -> Iterator[bytes]:
        if self.inconsistent_since is not None:
            raise ValueError("the state is inconsistent")
        return self.state.snapshot_chunks()

    def decode_snapshot(self, chunks: Iterable[bytes]) -> StateT:
        # A snapshot replaces the state, so restore it into the initial one.
        return self._empty.restore(chunks)

    def adopt(self, image: StateT) -> None:
        self.state = image
        self._prepared = {}
        self.has_state = True
        self.inconsistent_since = None
        self._publish(None)


class PersistentOpFSM[StateT: State[Any], OpT](OpFSM[StateT, OpT], PersistentFSM[StateT, StateT]):
    """The base of an ``OpFSM`` that stores its state by itself."""

    def prepare(self, commands: Sequence[LogEntry]) -> int:
        self._prepared = prepared = {}
        for entry in commands:
            try:
                prepared[entry.index] = self._codec.decode(entry.data)
            except ValueError:  # a rollback, or an entry that ``apply`` reports
                break
        count = self.count_ready(list(prepared.values()))
        return count if count < len(prepared) else min(count + 1, len(commands))

    def count_ready(self, ops: Sequence[OpT]) -> int:
        """Return how many of the next ``ops`` can be applied without waiting for disk (see ``prepare``)."""
        return len(ops)


class OpLog[StateT: State[Any], OpT]:
    """A replicated log of operations and the resulting state. Create one with :meth:`open`."""

    @classmethod
    @asynccontextmanager
    async def open(
        cls,
        *,
        folder: Stores,
        transport: Transport,
        state: StateT,
        codec: OpCodec[OpT],
        config: RaftConfig | None = None,
        rng: Random | None = None,
        sync_inline: bool = False,
        applied: Callable[[Sequence[OpT]], None] = lambda _ops: None,
        check: Callable[[bytes], object] | None = None,
    ) -> AsyncIterator[OpLog[StateT, OpT]]:
        """Run a server. Raises the errors of ``Raft.open_fsm``.

        ``state`` is the initial state, which must be the same on every server. ``applied`` is
        called with the operations of each batch before they are applied, also with those that are
        replayed at a start. It must not block or raise exceptions. A leader refuses a forwarded
        operation if ``check`` raises an error for it. By default, ``codec`` decodes and encodes it.
        """
        fsm = OpFSM(state, codec, applied)
        async with Raft.open_fsm(
            folder=folder,
            transport=transport,
            fsm=fsm,
            config=config,
            rng=rng,
            sync_inline=sync_inline,
            check=check or (lambda data: codec.encode(codec.decode(data))),
        ) as raft:
            yield cls(raft, fsm, codec)

    @classmethod
    @asynccontextmanager
    async def open_persistent(
        cls,
        *,
        folder: Stores,
        transport: Transport,
        fsm: PersistentOpFSM[StateT, OpT],
        codec: OpCodec[OpT],
        config: RaftConfig,
        sync_inline: bool,
        check: Callable[[bytes], object],
    ) -> AsyncIterator[OpLog[StateT, OpT]]:
        """As :meth:`open`, with a state machine that has opened its own copy of the state.

        :meta private:
        """
        driver = Driver(
            folder, transport, fsm, config, BytesCodec(),
            sync_inline=sync_inline, check_forwarded=check, persistent=fsm,
        )  # fmt: skip
        async with run_driver(driver):
            yield cls(Raft(driver), fsm, codec)

    def __init__(
        self, raft: Raft[bytes, StateT], fsm: OpFSM[StateT, OpT], codec: OpCodec[OpT]
    ) -> None:
        self.raft = raft
        self._fsm = fsm
        self._codec = codec

    async def commit_op(self, op: OpT, *, timeout_s: float) -> None:
        """Commit ``op`` and apply it on this server (``CommitOp``).

        Raises:
            NotLeader, ProposalRefused: the operation was not applied.
            OutcomeUnknown: the operation may have been applied.

        """
        await self.raft.apply(self._codec.encode(op), timeout_s=timeout_s)

    async def propose(self, op: OpT, *, timeout_s: float) -> None:
        """Commit ``op`` from any member. Raises the errors of ``Raft.propose``."""
        await self.raft.propose(self._codec.encode(op), timeout_s=timeout_s)

    async def commit_ops(self, ops: Sequence[OpT], *, timeout_s: float) -> None:
        """Commit ``ops`` in order. After an error, read the state to find out which were applied."""
        encode = self._codec.encode
        await self.raft.apply_many([encode(op) for op in ops], timeout_s=timeout_s)

    async def commit_chosen(
        self, choose: Callable[[StateT], Sequence[OpT]], *, timeout_s: float
    ) -> None:
        """Commit the operations that ``choose`` returns for the state that they will be applied to.

        Requires the leader. The state includes the entries that are not committed yet; on return they
        are. ``choose`` is called at most once, and must not block. Raises the errors of
        :meth:`commit_ops`.
        """

        def encoded(unapplied: Sequence[LogEntry]) -> list[bytes]:
            ahead = OpFSM(self._fsm.state, self._codec)
            ahead.inconsistent_since = self._fsm.inconsistent_since
            ahead.apply(unapplied)
            if (since := ahead.inconsistent_since) is not None:
                raise ProposalRefused(
                    f"nothing was proposed: the state is not consistent since entry {since}"
                )
            return [self._codec.encode(op) for op in choose(ahead.state)]

        await self.raft.apply_chosen(encoded, timeout_s=timeout_s)

    async def rollback(self, payload: bytes, *, timeout_s: float) -> None:
        """Commit a rollback entry (go-libp2p-consensus ``Rollback``). Requires the leader.

        Every server passes ``payload`` to ``State.merge``, which makes its state consistent again.
        Raises the errors of :meth:`commit_op`.
        """
        await self.raft.apply(payload, timeout_s=timeout_s)

    @property
    def local_state(self) -> StateT:
        """The current state of this server, even if it is inconsistent or the initial one."""
        return self._fsm.state

    def log_head(self) -> StateT:
        """Return the latest committed state that this server has applied (``GetLogHead``).

        Raises:
            NoState: no operation was committed yet.
            InconsistentState: an entry could not be applied.

        """
        since = self._fsm.inconsistent_since
        if since is not None:
            raise InconsistentState(
                f"entry {since} could not be applied, so the state on this node is not consistent; "
                "a rollback or a snapshot makes it consistent again"
            )
        if not self._fsm.has_state:
            raise NoState("there is no state, because no operation was committed yet")
        return self._fsm.state

    async def subscribe(self) -> AsyncIterator[StateT]:
        """Yield the latest state after each change, or after several (``Subscribe``).

        The first state waits as that of :meth:`changes`. Raises ``ProposalRefused`` when the server shuts
        down.
        """
        await self.raft.replay.wait()
        seen: StateT | None = None
        while True:
            if self._fsm.state is not seen and self._fsm.has_state:
                seen = self._fsm.state
                yield seen
            else:
                await self.raft.changed()

    def changes(self) -> Changes[StateT, OpT]:
        """Return an async iterator over the operations that this server applies; see :class:`Changes`."""
        changes: Changes[StateT, OpT] = Changes(
            lambda: self._fsm.state, self.raft.changed, self.raft.replay
        )
        self._fsm.subscriptions.add(changes)
        return changes


def new_fsm[StateT: State[Any], OpT](
    state: StateT,
    codec: OpCodec[OpT],
    applied: Callable[[Sequence[OpT]], None] = lambda _ops: None,
) -> OpFSM[StateT, OpT]:
    """Deprecated: use :class:`OpFSM`."""
    warn_deprecated("new_fsm", "OpFSM")
    return OpFSM(state, codec, applied)
