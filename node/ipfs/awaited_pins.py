"""Remembers the uploads of Go members whose blocks are on the IPFS daemon, but whose pins have not come yet.

Go sends an upload to each holder in one stream, and keeps no copy. It waits until all streams have ended,
which takes minutes if a holder hangs. It then commits the pin and reports success, even if only one holder
has taken the blocks. So that holder must not collect its garbage before the commit. Invariants:

1. An upload is noted before its sender learns that the blocks are stored.
2. It is awaited until this peer applies a pin of one of its possible roots, or for ``AWAITED_S``.
3. Memory is bounded. Uploads that do not fit are awaited for the whole time.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

import trio

from keys.peer_id import PeerID

AWAITED_S: Final = 900.0
"""The wait needs an end, because no pin follows an aborted upload, or one with ``no-pin``."""
MAX_UPLOADS: Final = 256


class Upload(NamedTuple):
    """A stream of blocks that this peer has stored completely."""

    sender: PeerID
    possible_roots: Sequence[bytes]
    ended_at: float


class AwaitedPins:
    """The uploads that wait for their pins on one IPFS daemon."""

    def __init__(self) -> None:
        self._uploads: list[Upload] = []

    def uploads(self) -> list[Upload]:
        """Return the awaited uploads, the oldest first."""
        since = trio.current_time() - AWAITED_S
        return [upload for upload in self._uploads if upload.ended_at > since]

    def note_upload(self, sender: PeerID, possible_roots: Sequence[bytes]) -> None:
        """Note that all blocks of an upload are stored."""
        kept = self.uploads()
        if len(kept) >= MAX_UPLOADS:  # One entry without a root replaces all of this sender.
            kept, possible_roots = [upload for upload in kept if upload.sender != sender], ()
        self._uploads = [*kept, Upload(sender, possible_roots, trio.current_time())]

    def note_pins(self, cids: Iterable[bytes]) -> None:
        """Note that this peer has applied log entries that pin ``cids``."""
        if self._uploads:
            pinned = set(cids)
            self._uploads = [u for u in self.uploads() if pinned.isdisjoint(u.possible_roots)]
