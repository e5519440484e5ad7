"""Replicated counters."""

from typing import Annotated

from msgspec import Meta

from raft_over_libp2p.json_state import JSONState, Operation


class Add(Operation):
    """Add ``amount``, which may be negative, to the counter ``name``. Returns the new count."""

    name: str
    amount: Annotated[int, Meta(ge=-(2**63), le=2**63 - 1)] = 1


class Counters(JSONState):
    """Counters by name. Each starts at 0."""

    counts: dict[str, int] = {}

    def apply(self, op: Add, _now_s: float) -> int:
        self.counts[op.name] = self.counts.get(op.name, 0) + op.amount
        return self.counts[op.name]
