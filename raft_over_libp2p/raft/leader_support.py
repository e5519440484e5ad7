"""Remember which features the leader lacks, because it is a Go peer or runs an earlier release.

A term has at most one leader, so the term identifies it. The next leader may run another program, so
a finding counts only in its own term.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final

from raft_over_libp2p.types import NO_TERM, Term

READ_INDEX: Final = "read index"


class LeaderSupport:
    """What the leader of one term was found to lack. Any hashable value can name a feature."""

    def __init__(self) -> None:
        self._term = NO_TERM
        self._missing: set[Hashable] = set()

    def note_missing(self, feature: Hashable, term: Term) -> None:
        """Record that the leader of ``term`` lacks ``feature``.

        The answer of a replaced leader can arrive late. It is ignored, so that it does not erase
        what is known about the current leader.
        """
        if term > self._term:
            self._term, self._missing = term, set()
        if term == self._term:
            self._missing.add(feature)

    def lacks(self, feature: Hashable, term: Term) -> bool:
        """Return whether the leader of ``term`` is known to lack ``feature``."""
        return term == self._term and feature in self._missing
