"""The interfaces of state machines and of operation codecs, and the calls to them."""

import inspect
from abc import abstractmethod
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from operator import length_hint
from struct import Struct
from typing import Final, Protocol, final

from raft_over_libp2p import limits
from raft_over_libp2p.errors import LocalProtocolError, RaftError
from raft_over_libp2p.json_state import JSONCodec
from raft_over_libp2p.raft.deprecated_machines import BatchMachine, current_fsm, current_machine
from raft_over_libp2p.raft.machine_claims import Claim
from raft_over_libp2p.raft.pending import check_bytes
from raft_over_libp2p.raft.snapshot_isolation import isolated_snapshot
from raft_over_libp2p.signatures import signature_of
from raft_over_libp2p.types import Index, LogEntry, Term
from raft_over_libp2p.wire.go_time import unix_ns

_SNAPSHOT_MAGIC: Final = b"\xf5rlp/sm\x01"
_SNAPSHOT_HEADER: Final = Struct(">8sd")
"""Precedes the snapshot of a ``StateMachine``: the magic, and the time of the last operation."""


class OpCodec[Op](Protocol):
    """Converts operations to and from the data of log entries."""

    def encode(self, op: Op) -> bytes:
        """Return ``op`` as bytes. Every server, of every version, must decode them to an equal one."""
        ...

    def decode(self, data: bytes) -> Op:
        """Return the operation in ``data`` as a new object.

        Raises:
            ValueError: ``data`` is not an operation.

        """
        ...


class Snapshotable[Image](Protocol):
    """The part of a state machine that writes and reads snapshots.

    ``snapshot`` and ``adopt`` run on the trio thread. They must not block, and should take well
    below 50 ms. ``decode_snapshot``, and the iterator that ``snapshot`` returns, run in another thread
    while operations are applied, so they must not access anything that ``apply`` modifies. An
    immutable state guarantees that. If ``snapshot`` is a generator, or its iterator refers to a
    mutable part of the state machine, the server reads all chunks at once and waits meanwhile.
    """

    def snapshot(self) -> Iterator[bytes]:
        """Return the current state in chunks of at least 64 KiB, except the last one.

        Raises:
            ValueError: the current state cannot be stored; no snapshot is taken.

        """
        ...

    def decode_snapshot(self, chunks: Iterable[bytes]) -> Image:
        """Decode the ``chunks`` of a snapshot and return the state, without adopting it.

        Raises:
            ValueError: the chunks are not a snapshot.

        """
        ...

    def adopt(self, image: Image) -> None:
        """Replace the whole state with ``image``, which ``decode_snapshot`` returned."""
        ...


class StateMachine[Op, Result, Image](Snapshotable[Image], Protocol):
    """A deterministic state machine (Raft paper, section 2).

    The same operations in the same order must produce the same state and the same results on every
    server. So ``apply`` must not use a clock, random numbers or other external input.
    ``testing.check_state_machine`` checks this. ``JSONState`` provides all methods but ``apply``.
    """

    def apply(self, op: Op, now_s: float, /) -> Result:
        """Apply ``op`` and return its result. This runs on the trio thread, and must not block.

        ``now_s`` is the time at which the leader appended the operation, in seconds since 1970. It is
        the same on every server, and never decreases, even if the next leader's clock is behind.

        If the operation is invalid, return a result that says so. An exception stops this server,
        and then every other server that applies the operation.
        """
        ...


class FSM[Result, Image](Snapshotable[Image], Protocol):
    """A deterministic state machine that receives log entries (hashicorp/raft ``BatchingFSM``).

    Use :class:`StateMachine` unless you need batches, the index, the term or the extensions of
    entries, or snapshots that Go peers can read.
    """

    def apply(self, entries: Sequence[LogEntry]) -> Sequence[Result]:
        """Apply ``entries``, all of type COMMAND, in order and return one result for each.

        The same rules apply as for :meth:`StateMachine.apply`.
        """
        ...


class PersistentFSM[Result, Image](FSM[Result, Image], Protocol):
    """An :class:`FSM` that stores its state by itself, so that a start need not read a snapshot.

    The iterator that ``snapshot`` returns must not depend on later entries. The server does not check that.
    """

    applied_index: Index
    """At the start: the last entry that the state includes. That entry must be the last of the newest
    snapshot, or a later one in the log."""

    @abstractmethod
    def reached(self, index: Index, term: Term) -> None:
        """Learn that the state includes the log up to this entry, after a batch or a snapshot."""
        ...

    @abstractmethod
    def has_room(self) -> bool:
        """Tell whether the server may apply more entries now. If not, it asks again soon.

        Raises:
            DiskFull: the server stops taking entries until there is room.

        """
        ...

    def prepare(self, commands: Sequence[LogEntry]) -> int:
        """Return how many of the next ``commands`` can be applied now, without a wait for the disk.

        If none can, :meth:`has_room` must return False until one can.
        """
        return len(commands)


def encode_op[Op](codec: OpCodec[Op], op: Op) -> bytes:
    """Encode ``op``, and check that the codec can decode the result.

    In the log, an entry that cannot be decoded would stop every server.

    Raises:
        LocalProtocolError: ``codec`` does not return bytes, or cannot decode them.

    """
    if isinstance(op, bytes) and isinstance(codec, BytesCodec):
        return op
    data = codec.encode(op)
    check_bytes("an encoded operation", data)
    if len(data) > limits.MAX_ENTRY_DATA_BYTES:
        return data  # to be refused for its size; decoding it would only hold up the trio thread
    try:
        codec.decode(data)
    except Exception as error:
        raise LocalProtocolError(
            f"nothing was proposed: the codec cannot decode this operation after encoding it ({error})"
        ) from error
    return data


@final
class BytesCodec:
    """The codec for operations of type ``bytes``."""

    def encode(self, op: bytes) -> bytes:
        return op

    def decode(self, data: bytes) -> bytes:
        return data


class GuardedFSM[Result, Image]:
    """Keeps other servers away from an application's ``FSM``, and isolates its snapshots."""

    def __init__(self, fsm: FSM[Result, Image]) -> None:
        self._original = fsm
        self._fsm: FSM[Result, Image] = current_fsm(fsm)
        self._claim = Claim(fsm)

    def apply(self, entries: Sequence[LogEntry]) -> Sequence[Result]:
        self._claim.before_apply()
        return self._fsm.apply(entries)

    def snapshot(self) -> Iterator[bytes]:
        return isolated_snapshot(self._fsm.snapshot, self._original)

    def decode_snapshot(self, chunks: Iterable[bytes]) -> Image:
        return self._fsm.decode_snapshot(chunks)

    def adopt(self, image: Image) -> None:
        self._claim.before_adopt()
        self._fsm.adopt(image)


class DecodingFSM[Op, Result, Image]:
    """Adapts a ``StateMachine`` and its codec to the ``FSM`` interface, and keeps its time."""

    def __init__(
        self, machine: StateMachine[Op, Result, Image], codec: OpCodec[Op] | None = None
    ) -> None:
        self._original = machine
        machine = current_machine(machine)
        _check_interface(machine)
        self.codec: OpCodec[Op] = codec or JSONCodec(machine.apply)
        self._machine = machine
        self._claim = Claim(self._original)
        self._now_s = 0.0

    def apply(self, entries: Sequence[LogEntry]) -> Sequence[Result]:
        self._claim.before_apply()
        decode, apply = self.codec.decode, self._machine.apply
        results = []
        appended_at = b""
        for entry in entries:
            if entry.appended_at != appended_at:  # The entries of a batch have the same time.
                appended_at = entry.appended_at
                self._now_s = max(self._now_s, unix_ns(appended_at) / 1e9)
            try:
                op = decode(entry.data)
            except Exception as error:
                raise LocalProtocolError(
                    f"cannot decode {_describe(entry)}: {error!r}. The server stops before this "
                    "entry. Start a version of the program whose codec supports it"
                ) from error
            try:
                results.append(apply(op, self._now_s))
            except Exception as error:
                raise _not_applied(error, f"{_describe(entry)}, {op!r:.200}") from error
        return results

    def snapshot(self) -> Iterator[bytes]:
        chunks = isolated_snapshot(self._machine.snapshot, self._original)
        if isinstance(self._machine, BatchMachine):
            return chunks  # Its program's older servers expect no header.
        return chain([_SNAPSHOT_HEADER.pack(_SNAPSHOT_MAGIC, self._now_s)], chunks)

    def decode_snapshot(self, chunks: Iterable[bytes]) -> tuple[float, Image]:
        rest = iter(chunks)
        first = next(rest, b"")  # A chunk of the store is never shorter than the header.
        now_s = 0.0  # Earlier versions wrote no header.
        if first.startswith(_SNAPSHOT_MAGIC) and len(first) >= _SNAPSHOT_HEADER.size:
            _, now_s = _SNAPSHOT_HEADER.unpack_from(first)
            first = first[_SNAPSHOT_HEADER.size :]
        return now_s, self._machine.decode_snapshot(chain([first], rest))

    def adopt(self, image: tuple[float, Image]) -> None:
        self._claim.before_adopt()
        self._now_s, state = image
        self._machine.adopt(state)


def _check_interface[Op, Result, Image](machine: StateMachine[Op, Result, Image]) -> None:
    """Raise LocalProtocolError for mistakes that would show only after a commit, or never."""
    if isinstance(machine, type):
        raise LocalProtocolError(f"pass a state machine, not its class: {machine.__name__}()")
    name = type(machine).__name__
    for method in ("apply", "snapshot", "decode_snapshot", "adopt"):
        if not hasattr(machine, method):
            raise LocalProtocolError(
                f"{name} has no method {method}; see StateMachine and JSONState"
            )
        if inspect.iscoroutinefunction(getattr(machine, method)):
            raise LocalProtocolError(f"{name}.{method} must not be async")
    try:
        signature_of(machine.apply).bind("op", "now_s")
    except TypeError:
        raise LocalProtocolError(f"{name} needs the method apply(self, op, now_s)") from None


class _Batch[T](list[T]):
    """A list that records how far it was iterated, without overhead per item."""

    _reader: Iterator[T] | None = None

    def __iter__(self) -> Iterator[T]:
        self._reader = super().__iter__()
        return self._reader

    @property
    def last_read(self) -> int:
        """Position of the last item that the iteration returned; 0 if there was none."""
        if self._reader is None:
            return 0
        return max(len(self) - length_hint(self._reader) - 1, 0)


def apply_batch[Result, Image](
    fsm: FSM[Result, Image], entries: Sequence[LogEntry]
) -> Sequence[Result]:
    """Apply ``entries`` to ``fsm``, and check the results.

    Raises:
        LocalProtocolError: ``apply`` raised an exception, or returned a wrong number of results.
            The server must stop, because its state would differ from those of the other servers.

    """
    batch = _Batch(entries)
    try:
        results = fsm.apply(batch)
    except RaftError:
        raise
    except Exception as error:
        where = _describe(entries[batch.last_read])
        if len(entries) > 1:
            where += (
                f", the last that apply read of entries {entries[0].index} to {entries[-1].index}"
            )
        raise _not_applied(error, where) from error
    if len(results) != len(entries):
        raise LocalProtocolError(
            f"the state machine returned {len(results)} results for {len(entries)} operations; "
            "apply must return one result for each operation"
        )
    return results


def _not_applied(error: Exception, where: str) -> LocalProtocolError:
    return LocalProtocolError(
        f"the state machine raised {error!r} for {where}. Every server stops before this entry. "
        "Start a version of the program whose apply method returns a result for it"
    )


def _describe(entry: LogEntry) -> str:
    """Describe ``entry`` to an operator."""
    return f"entry {entry.index} of term {entry.term} ({len(entry.data)} bytes)"
