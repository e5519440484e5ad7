"""Adapters for state machines with the deprecated methods ``apply(ops)`` and ``restore(chunks)``."""

from typing import Any

from raft_over_libp2p.deprecation import warn_deprecated
from raft_over_libp2p.errors import LocalProtocolError
from raft_over_libp2p.signatures import signature_of


class RestoringMachine:
    """Presents the method ``restore`` of a state machine or an FSM as ``decode_snapshot``."""

    def __init__(self, machine: Any) -> None:  # noqa: ANN401 - no protocol describes the old form
        self.apply = machine.apply
        self.snapshot = machine.snapshot
        self.decode_snapshot = machine.restore
        self.adopt = machine.adopt


class BatchMachine(RestoringMachine):
    """Also presents ``apply(ops)`` as ``apply(op, now_s)``. Each batch has one operation."""

    def __init__(self, machine: Any) -> None:  # noqa: ANN401
        super().__init__(machine)

        def apply(op: object, _now_s: float) -> object:
            results = machine.apply([op])
            if len(results) != 1:
                raise LocalProtocolError(f"apply returned {len(results)} results for 1 operation")
            return results[0]

        self.apply = apply


def current_fsm(fsm: object) -> Any:  # noqa: ANN401
    """Return ``fsm``, or an adapter if it has ``restore`` instead of ``decode_snapshot``."""
    if not _has_only_restore(fsm):
        return fsm
    warn_deprecated(f"{type(fsm).__name__}.restore", "decode_snapshot")
    return RestoringMachine(fsm)


def current_machine(machine: Any) -> Any:  # noqa: ANN401
    """Return ``machine``, or an adapter if it has the deprecated methods.

    Without ``restore``, an ``apply`` with one parameter is a mistake: it lacks ``now_s``.
    """
    if not _has_only_restore(machine):
        return machine
    try:
        signature_of(machine.apply).bind("ops")
    except TypeError:
        return current_fsm(machine)
    warn_deprecated(
        f"{type(machine).__name__}.apply(ops) with restore",
        "apply(op, now_s), which returns one result, and decode_snapshot",
    )
    return BatchMachine(machine)


def _has_only_restore(machine: object) -> bool:
    decode = getattr(machine, "decode_snapshot", None)
    # A class that derives from StateMachine or FSM inherits the protocol's empty method.
    is_empty = getattr(decode, "__qualname__", "") == "Snapshotable.decode_snapshot"
    return (
        (decode is None or is_empty)
        and not isinstance(machine, type)
        and all(hasattr(machine, name) for name in ("apply", "snapshot", "restore", "adopt"))
    )
