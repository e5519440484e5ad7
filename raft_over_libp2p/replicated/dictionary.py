"""A replicated dictionary."""

from typing import Any

from raft_over_libp2p.json_state import JSONState, Operation


class Put(Operation):
    """Set the value of ``key``. Returns the previous value, or None."""

    key: str
    value: Any


class Delete(Operation):
    """Remove ``key``. Returns its value, or None."""

    key: str


class CompareAndSet(Operation):
    """Set the value of ``key`` if it is ``expected``, and return whether it was.

    A missing key has the value None.
    """

    key: str
    expected: Any
    value: Any


class Dictionary(JSONState):
    """Maps strings to JSON values. Do not modify a value that you have read."""

    data: dict[str, Any] = {}

    def apply(self, op: Put | Delete | CompareAndSet, _now_s: float) -> Any:
        previous = self.data.get(op.key)
        match op:
            case Put():
                self.data[op.key] = op.value
                return previous
            case Delete():
                return self.data.pop(op.key, None)
            case CompareAndSet():
                if previous == op.expected:
                    self.data[op.key] = op.value
                return previous == op.expected
