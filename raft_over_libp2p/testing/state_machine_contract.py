"""Check whether a state machine and its codec fulfil the contract in ``raft.state_machine``.

::

    def test_my_counter() -> None:
        check_state_machine(Counter, [1, 5, -3, 5])

Pass operations of every kind, including invalid and repeated ones. The checks find only the faults that
these operations reach.
"""

import gc
import random
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from types import FrameType
from typing import Any, Final

from raft_over_libp2p import limits
from raft_over_libp2p.json_state import JSONCodec
from raft_over_libp2p.raft.deprecated_machines import BatchMachine, current_machine
from raft_over_libp2p.raft.state_machine import OpCodec, StateMachine
from raft_over_libp2p.testing.contract import ContractBroken, check_equal
from raft_over_libp2p.testing.hash_seeds import check_hash_seeds

_CUTS: Final = 64
"""Number of places between the operations at which a snapshot is taken."""
_START_S: Final = 1_700_000_000.0
"""The time of the first operation."""
_DAMAGES: Final = 64
"""Number of bit flips and truncations to try."""
_OTHER_FORMS: Final = (
    b"", b"\x00", b"\xff", b"null", b"0", b'"text"', b"[]", b"[0]", b"{}", b'{"key":[]}',
    b"\xc0", b"\x90", b"\x80", b"\x81\xa3key\xc0",
)  # fmt: skip
"""Valid JSON and msgpack values that are not valid operations or snapshots."""
_CLOCK: Final = "use the time that apply receives"
_ELSEWHERE: Final = "let the caller put the value into the operation"
_ADVICE: Final = {
    **{
        f"time.{clock}{unit}": _CLOCK
        for clock in ("time", "monotonic", "perf_counter", "clock_gettime")
        for unit in ("", "_ns")
    },
    **dict.fromkeys(("datetime.now", "datetime.utcnow", "datetime.today", "date.today"), _CLOCK),
    **dict.fromkeys(("random", "posix.urandom", "posix.getpid", "_socket.gethostname"), _ELSEWHERE),
}
"""By the name of the built-in function."""


def check_state_machine[Op, Result, Image](
    make: Callable[[], StateMachine[Op, Result, Image]],
    ops: Sequence[Op],
    *,
    codec: OpCodec[Op] | None = None,
    seed: int = 0,
    interval_s: float = 1.0,
    in_other_processes: bool = True,
) -> None:
    """Check that the state machines of ``make`` are deterministic, and that their snapshots are complete.

    The checks find calls of clocks and random generators, dependence on the hashes of strings, and
    snapshots that lose a part of the state, such as the order of a dict. They compare states by their
    snapshots, so the same operations must lead to identical snapshots.

    Args:
        make: creates a state machine; usually its class.
        ops: the operations to apply, in order.
        codec: is checked, too; by default ``JSONCodec``.
        seed: determines the random choices.
        interval_s: the time between two operations, as ``apply`` sees it.
        in_other_processes: whether to check string hashing, which imports your module four times.

    Raises:
        ContractBroken: a check failed.

    """
    machine = current_machine(make())
    is_deprecated = isinstance(machine, BatchMachine)
    if is_deprecated and codec is None:
        codec = _Positions()
    else:
        codec = codec or JSONCodec(machine.apply)
        check_codec(codec, ops, seed=seed)
    timed = [(codec.encode(op), _START_S + n * interval_s) for n, op in enumerate(ops)]
    rng = random.Random(seed)  # noqa: S311 - must be reproducible
    contract = _Contract(lambda: current_machine(make()), codec, timed, rng)
    contract.check_determinism()
    if in_other_processes and not is_deprecated:
        check_hash_seeds(make, codec, timed)
    for cut in rng.sample(range(len(ops) + 1), min(len(ops) + 1, _CUTS)):
        contract.check_restore(cut)
        contract.check_snapshot_isolation(cut)
    contract.check_damaged_snapshots()


def check_codec[Op](codec: OpCodec[Op], ops: Sequence[Op], *, seed: int = 0) -> None:
    """Check that ``codec`` decodes each operation to an equal one, and rejects invalid data.

    Invalid data must raise a ``ValueError``.

    Raises:
        ContractBroken: a check failed.

    """
    rng = random.Random(seed)  # noqa: S311
    for op in ops:
        data = codec.encode(op)
        if len(data) > limits.MAX_ENTRY_DATA_BYTES:
            raise ContractBroken(
                f"{op!r} has {len(data)} bytes, more than the limit of {limits.MAX_ENTRY_DATA_BYTES}"
            )
        back = codec.decode(data)
        if back != op:
            raise ContractBroken(f"{op!r} was decoded as {back!r}")
        if codec.encode(op) != data:
            raise ContractBroken(f"{op!r} was encoded to different bytes the second time")
        for damaged in _damaged(data, rng):
            _only_value_errors(f"decode({damaged!r})", partial(codec.decode, damaged))


class _Positions[Op]:
    """Encodes operations as their positions, because ``apply(ops)`` has no default codec."""

    def __init__(self) -> None:
        self._ops: list[Op] = []

    def encode(self, op: Op) -> bytes:
        self._ops.append(op)
        return b"%d" % (len(self._ops) - 1)

    def decode(self, data: bytes) -> Op:
        return self._ops[int(data)]


class _Contract[Op, Result, Image]:
    """The individual checks of a state machine."""

    def __init__(
        self,
        make: Callable[[], StateMachine[Op, Result, Image]],
        codec: OpCodec[Op],
        ops: Sequence[tuple[bytes, float]],
        rng: random.Random,
    ) -> None:
        self._make = make
        self._codec = codec
        self._ops = ops
        self._rng = rng
        machine = make()
        with no_external_input():
            self._results = self._applied(machine, ops)
        self._state = _state(machine)

    def _applied(
        self, machine: StateMachine[Op, Result, Image], ops: Sequence[tuple[bytes, float]]
    ) -> list[Result]:
        return [machine.apply(self._codec.decode(data), now_s) for data, now_s in ops]

    def _cut(self) -> int:
        return self._rng.randint(0, len(self._ops))

    def check_determinism(self) -> None:
        """Apply the operations again, and compare the results and the state."""
        machine = self._make()
        results = self._applied(machine, self._ops)
        check_equal("the same operations returned different results", self._results, results)
        check_equal("the same operations led to a different state", self._state, _state(machine))

    def check_restore(self, cut: int) -> None:
        """Restore a snapshot into a used state machine, and apply the remaining operations."""
        source = self._make()
        self._applied(source, self._ops[:cut])
        kept = _state(source)
        machine = self._make()
        self._applied(machine, self._ops[: self._cut()])
        before = _state(machine)
        try:
            image = machine.decode_snapshot(_chunks(kept, self._rng))
        except Exception as error:
            raise ContractBroken(
                f"restore failed: {error!r}. It must accept chunks of other sizes than snapshot returned"
            ) from error
        check_equal("restore changed the state; only adopt may do that", before, _state(machine))
        machine.adopt(image)
        differs = (
            "the adopted state differs from its snapshot (does a float field hold 0, not 0.0?)"
        )
        check_equal(differs, kept, _state(machine))
        results = self._applied(machine, self._ops[cut:])
        hint = "(does the snapshot lack a field, or the order of a dict?)"
        check_equal(
            f"the restored state returned different results {hint}", self._results[cut:], results
        )
        check_equal(
            f"the restored state developed differently {hint}", self._state, _state(machine)
        )

    def check_snapshot_isolation(self, cut: int) -> None:
        """Apply operations while a snapshot is written. They must not appear in it."""
        machine = self._make()
        self._applied(machine, self._ops[:cut])
        expected = _state(machine)
        chunks = machine.snapshot()
        self._applied(machine, self._ops[cut:])
        check_equal(
            "the snapshot contains operations that were applied later", expected, b"".join(chunks)
        )

    def check_damaged_snapshots(self) -> None:
        """Restore damaged snapshots, which may only raise ``ValueError``."""
        machine = self._make()
        self._applied(machine, self._ops)
        for damaged in _damaged(self._state, self._rng):
            restore = partial(machine.decode_snapshot, _chunks(damaged, self._rng))
            _only_value_errors("restore of a damaged snapshot", restore)
        check_equal("restore changed the state", self._state, _state(machine))


def _state[Op, Result, Image](machine: StateMachine[Op, Result, Image]) -> bytes:
    return b"".join(machine.snapshot())


def _chunks(data: bytes, rng: random.Random) -> Iterator[bytes]:
    """Yield ``data`` in random pieces. Servers read snapshots in chunks of their own size."""
    start = 0
    while start < len(data):
        size = rng.choice([1, 2, 3, 64, len(data)])
        yield data[start : start + size]
        start += size


def _damaged(data: bytes, rng: random.Random) -> Iterator[bytes]:
    """Yield invalid values, such as a faulty disk or another program could produce."""
    yield from _OTHER_FORMS
    yield data + b"\x00"
    for _ in range(_DAMAGES if data else 0):
        place = rng.randrange(len(data))
        yield data[:place]
        yield data[:place] + bytes([data[place] ^ (1 << rng.randrange(8))]) + data[place + 1 :]


def _only_value_errors(what: str, call: Callable[[], object]) -> None:
    try:
        call()
    except ValueError:
        return
    except Exception as error:
        raise ContractBroken(f"{what} raised {error!r}; it may only raise ValueError") from error


@contextmanager
def no_external_input() -> Iterator[None]:
    """Watch the built-in functions that the block calls. Logging may call any of them.

    A ``random.Random`` of the state machine's own is allowed, because its seed can be deterministic.

    Raises:
        ContractBroken: the block called one whose result differs between servers.

    """
    found: list[str] = []
    shared_generator: object = getattr(random.random, "__self__")  # noqa: B009 - not in the stubs

    def watch(frame: FrameType, event: str, function: Any) -> None:  # noqa: ANN401 - any built-in
        if event != "c_call" or frame.f_globals.get("__name__") == "logging":
            return
        name = ".".join(filter(None, (function.__module__, function.__qualname__)))
        name = "random" if function.__self__ is shared_generator else name
        if name in _ADVICE:
            found.append(f"apply called {name} at {_place(frame)}; {_ADVICE[name]}")

    previous, was_collecting = sys.getprofile(), gc.isenabled()
    gc.disable()  # A collection runs code of other libraries, such as a timer of Hypothesis.
    sys.setprofile(watch)
    try:
        yield
    finally:
        sys.setprofile(previous)
        if was_collecting:
            gc.enable()
    if found:
        raise ContractBroken(found[0])


def _place(frame: FrameType) -> str:
    """Return file and line of the innermost caller outside the standard library."""
    while frame.f_back and frame.f_globals.get("__name__") in sys.stdlib_module_names:
        frame = frame.f_back
    return f"{frame.f_code.co_filename}:{frame.f_lineno}"
