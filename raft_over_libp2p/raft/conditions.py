"""Conditions that travel with operations, and that the leader checks without a round trip.

This is only the quick way for conditions that hold (``Raft.propose_if``). If the leader cannot see at once
that they do, it appends nothing. The caller then uses ``Raft.apply_chosen``, which confirms the leader first.

Invariants
----------
- No checkpoint lies between the check and the append. So the operations directly follow the entries that
  the check saw, in every log that contains them (Raft §5.3, log matching). A deposed leader is harmless:
  its entries are never committed.
- A refusal says nothing about the state. Only a confirmed leader may report that a condition failed.
- A leader without recent contact to a majority refuses. Its caller then learns "not done", where an
  entry that is never committed would give it "unknown".
"""

from collections.abc import Callable, Sequence
from typing import Final, TypeAlias

from raft_over_libp2p import limits
from raft_over_libp2p.core.machine import Machine
from raft_over_libp2p.types import Index, LogEntry, LogType

Judge: TypeAlias = Callable[[Sequence[LogEntry], Sequence[bytes], Sequence[bytes]], bool]
"""Takes the commands that are not applied yet, new operations, and a condition for each of these.

It returns whether all conditions certainly hold. It must not block or raise an error."""
CheckConditions: TypeAlias = Callable[[Sequence[bytes], Sequence[bytes], float], bool]
"""Takes operations, their conditions and the time. Returns whether the leader may append them."""

UNDECIDED: Final = "the leader cannot tell at once that the conditions hold"
_MAX_UNAPPLIED_BYTES: Final = 256 * limits.KIB
"""A judge looks at each unapplied entry on the event loop. So it gets at most about a thousand pins."""


def unapplied_commands(core: Machine, applied_index: Index, now: float) -> list[LogEntry] | None:
    """Return the commands after ``applied_index``, or None if this server must not check conditions now."""
    entries = core.cached_after(applied_index, _MAX_UNAPPLIED_BYTES)
    if entries is None or not core.has_recent_quorum(now):
        return None
    return [entry for entry in entries if entry.type is LogType.COMMAND]
