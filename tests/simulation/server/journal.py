"""The events of one run, and its first violation."""

import re
from collections import Counter

import base58
import trio

from raft_over_libp2p import ServerID
from tests.simulation.core.violation import Violation

IDS = [ServerID(base58.b58encode(bytes([0x12, 32, *[n] * 32])).decode()) for n in range(1, 10)]
"""The peer IDs of all servers. The journal calls them n1 to n9."""
_ANY_ID = re.compile("|".join(IDS))


def _shorten(text: str) -> str:
    return _ANY_ID.sub(lambda found: f"n{IDS.index(found[0]) + 1}", text)


class Journal:
    def __init__(self, *, has_messages: bool = False) -> None:
        self.has_messages = has_messages
        self.lines: list[str] = []
        self.events: Counter[str] = Counter()
        self.violation: Violation | None = None
        self.scope = trio.CancelScope()
        """Contains the run. A violation cancels it, because a server could catch an exception."""

    def note(self, subject: object, event: str, details: object = "") -> None:
        if not self.scope.cancel_called:
            self.events[event] += 1
            self.lines.append(_shorten(f"{trio.current_time():8.4f} {subject} {event} {details}"))

    def check(self, holds: object, checker: str, message: str) -> None:
        if not holds:
            self.fail(checker, message)

    def fail(self, checker: str, message: str) -> None:
        if not self.scope.cancel_called:
            self.violation = Violation(checker, _shorten(message))
            self.note("VIOLATION", checker, message)
            self.scope.cancel()
