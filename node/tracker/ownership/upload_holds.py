"""Tells which pins uploads need, although the pinset may lack them. ``upload_pins`` makes those pins."""

from collections import Counter
from dataclasses import dataclass, field

import trio

from node.tracker.ownership.pin_record import Entry


@dataclass(slots=True)
class UploadHolds:
    """The tracker removes no pin that an upload holds. Times are on trio's clock."""

    running: Counter[bytes] = field(default_factory=Counter)
    """The number of uploads of each CID."""
    in_doubt_until: dict[bytes, float] = field(default_factory=dict)
    """Until when the pin waits for a commit whose outcome is unknown."""
    earlier_until: float = 0
    """Until when the pins of uploads from before the start wait for their commits."""

    def keeps(self, cid: bytes, entry: Entry | None) -> bool:
        """Tell whether an upload needs the pin of ``cid``, which has ``entry`` in the record."""
        until = self.in_doubt_until.get(cid, self.earlier_until)
        return cid in self.running or bool(
            entry and entry.is_upload and trio.current_time() < until
        )
