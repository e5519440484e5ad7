"""Carries requests for room, and news about the garbage, to ``node.space.room_needs``."""

from __future__ import annotations

from collections.abc import Sequence

from node.work.notice import Notice


class RoomRequests:
    """The requests for room on one IPFS daemon."""

    def __init__(self) -> None:
        self.asked = Notice[[int]]()
        """Sent with the missing bytes of each request, before the request is answered."""
        self.offered_bytes = 0.0
        """The most that a collection could free now. Only the collection of a managed Kubo offers any."""
        self.is_changing = False
        """Whether a refusal would come too early, because the garbage or the free space is about to grow."""
        self.removed = Notice[[bytes]]()
        """Sent with each CID that has left the pinset. Its unpin follows later."""
        self.unpinned = Notice[[Sequence[bytes]]]()
        """Sent with the CIDs of each unpin that has ended. A failed unpin may have had an effect, too."""
        self.collecting = Notice[[]]()
        self.collected = Notice[[int]]()
        """Sent with the bytes that a collection of a managed Kubo has kept."""
        self.collection_count = 0
        self.collected.listen(self._count_collection)

    def _count_collection(self, _kept_bytes: int) -> None:
        self.collection_count += 1

    def ask(self, missing_bytes: int) -> bool:
        """Note that the caller lacks ``missing_bytes`` now, and tell whether a collection is on its way.

        After True, the caller waits and asks again. False means that waiting cannot help.
        """
        missing_bytes = max(missing_bytes, 1)
        self.asked.send(missing_bytes)
        return self.is_changing or missing_bytes <= self.offered_bytes
