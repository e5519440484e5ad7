"""Remember which features the leader lacks, because it is a Go peer or runs an earlier release.

Invariants
----------
- A term has at most one leader, so the term identifies it. The next leader may run another program, so
  a finding counts only in its own term.
- Only the leader's own answer shows that it lacks a feature. A timeout or a lost connection does not.
- A Python leader that has stopped rejects every protocol, too. So a rejected protocol for forwarding counts
  as missing only if the leader has been in contact since. The read index counts at once: without it, a
  follower only gets in sync more slowly, and a write takes the way that also works under Go.
"""

import math
from collections.abc import Hashable
from typing import Final

from raft_over_libp2p.types import NO_TERM, Term

READ_INDEX: Final = "read index"
"""Only a Go leader lacks it."""
FORWARDING: Final = "forwarding"
"""Any version of the protocol that takes the operations of followers."""
CONDITIONS: Final = "conditions"
"""The version of that protocol which carries conditions."""


class LeaderSupport:
    """What the leader of one term was found to lack. Any hashable value can name a feature."""

    def __init__(self) -> None:
        self._term = NO_TERM
        self._rejected_at: dict[Hashable, float] = {}

    def note_missing(self, feature: Hashable, term: Term, rejected_at: float = -math.inf) -> None:
        """Record that the leader of ``term`` lacks ``feature``.

        Pass ``rejected_at`` if the leader may have stopped instead. The answer of a replaced leader can
        arrive late. It is ignored, so that it does not erase what is known about the current leader.
        """
        if term > self._term:
            self._term, self._rejected_at = term, {}
        if term == self._term:
            self._rejected_at.setdefault(feature, rejected_at)

    def lacks(self, feature: Hashable, term: Term, last_contact: float | None = None) -> bool:
        """Return whether the leader of ``term`` is known to lack ``feature``.

        A finding with a time counts only if the leader's ``last_contact`` is later.
        """
        rejected_at = self._rejected_at.get(feature, math.inf) if term == self._term else math.inf
        return rejected_at == -math.inf or (last_contact is not None and last_contact > rejected_at)
