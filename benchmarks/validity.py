"""Checks whether a run counts."""

from collections.abc import Sequence
from typing import Final, NamedTuple

SETTLE_S: Final = 60.0
"""The time that followers get to apply the last writes."""


class InvalidRun(Exception):
    """An operation failed, or the states of the peers differ. The figures do not count."""


class Stuck(InvalidRun):
    """A Kubo has not got a single pin of a load in time."""


class State(NamedTuple):
    """The number of writes that a peer has applied, and a digest of the result."""

    writes: int
    digest: str


def check_states(contender: str, states: Sequence[State], acknowledged: int) -> None:
    """Raise ``InvalidRun`` unless all peers have exactly the acknowledged writes, and equal digests."""
    counts = [state.writes for state in states]
    if set(counts) != {acknowledged}:
        raise InvalidRun(
            f"{contender}: {acknowledged} writes were acknowledged, but the peers have {counts}"
        )
    if len(set(states)) != 1:
        raise InvalidRun(f"{contender}: the states of the peers differ")
