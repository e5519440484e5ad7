"""What the client of an IPFS daemon learns about it, and what its supervisor acts on."""

import math
from typing import Final

import trio

from node import limits
from node.work.notice import Notice

TOO_SLOW: Final = f"the IPFS daemon did not answer within {limits.IPFS_PROBE_S:g} s"


class Health:
    """The state of one daemon, which its client and its supervisor share.

    The supervisor sees only whether the process runs. A Kubo that hangs, or that refuses all pins, would
    never be restarted. So the client notes here what its commands show.
    """

    def __init__(self) -> None:
        self.needs_restart = False
        """Whether the daemon refuses all pins and unpins until its next start, even with free space."""
        self.started = Notice[[]]()
        """Sent when the supervisor has started the daemon."""
        self.planned_stops = 0
        """How often the supervisor has stopped the daemon for a reason that no read can have caused."""
        self.failure = ""
        """Why the latest check has failed; empty if it has succeeded."""
        self._unanswered_since = math.inf

    @property
    def error(self) -> str:
        """Why the latest check has failed or is overdue; empty otherwise."""
        is_overdue = trio.current_time() - self._unanswered_since > limits.IPFS_PROBE_S
        return self.failure or (TOO_SLOW if is_overdue else "")

    def begin_check(self) -> None:
        """Note that the daemon is asked. If the check is cancelled, it stays unanswered."""
        self._unanswered_since = min(self._unanswered_since, trio.current_time())

    def end_check(self, error: Exception | None) -> None:
        """Note the result of a check."""
        self.failure = str(error or "")
        if error is None:
            self._unanswered_since = math.inf
