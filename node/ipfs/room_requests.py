"""Carries the need for room from uploads, pushes and repairs to the automatic garbage collection."""

from __future__ import annotations

from node.work.notice import Notice


class RoomRequests:
    """The requests for room on one IPFS daemon."""

    def __init__(self) -> None:
        self.asked = Notice[[int]]()
        """Sent with the missing bytes of each request, before the request is answered."""
        self.offered_bytes = 0.0
        """The most that a collection could free now. Only the collection of a managed Kubo offers any."""

    def ask(self, missing_bytes: int) -> bool:
        """Note that the caller lacks ``missing_bytes`` now, and tell whether a collection is on its way.

        After True, the caller waits and asks again. False means that waiting cannot help.
        """
        self.asked.send(missing_bytes)
        return max(missing_bytes, 1) <= self.offered_bytes
