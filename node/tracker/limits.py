"""Sizes and times of the pin tracker."""

from typing import Final

from node import limits
from node.work.backoff import Backoff

STEADY_RETRY: Final = Backoff(limits.IPFS_CHECK_INTERVAL_S, limits.IPFS_CHECK_INTERVAL_S)
"""A constant retry interval, for cheap tasks whose failure blocks all pinning."""
QUEUE_MEMORY_PINS: Final = 8192
"""Operations that each queue keeps in memory. The others wait on disk."""
PARKED_AT_ONCE: Final = 128
"""Operations that a full queue moves to the disk together."""
PAGE_PINS: Final = 256
"""CIDs that are read from a scratch database at once."""
MAX_LISTED_PINS: Final = 250_000
"""With a larger pinset, a comparison asks the IPFS daemon about its pins, because a list costs Kubo 0.5 kB
of memory for each. A smaller pinset is listed, because questions cost Kubo two to three times the time."""
MAX_SINGLY_ASKED_SHARE: Final = 0.05
"""If a larger share of the pinset needs a question for each CID, a list is faster."""
SORTED_RUN_PINS: Final = 16_384
"""Pins of the IPFS daemon that are sorted in memory at once, in about 10 ms."""
SORTED_BLOCK_PINS: Final = 64
"""The part of each run that is in memory during the merge: 30 MB in all for 100 million pins."""
STATUS_PAUSE_S: Final = 0.5
"""The longest pause between two batches of statuses while the IPFS daemon lists its pins."""
BATCH_PINS: Final = 64
"""The maximum number of CIDs in one ``pin/add`` or ``pin/rm``."""
USUAL_BATCH_S: Final = 0.5
"""Batches get smaller if they take longer, for example because the IPFS daemon has a slow disk."""
BATCH_S: Final = 2.0
"""After this time a batch is given up, and its pins go to the workers that make one pin at a time."""
CONCURRENT_FETCHES: Final = 8
"""The number of batches that fetch concurrently. While some wait for missing blocks, the others continue."""
FETCH_S: Final = 1.0
"""The timeout for a batch to fetch its content. The pins that it has not fetched go to the workers."""
VAIN_FETCH_S: Final = 2.0
"""If a batch has fetched no root block at all, new pins skip the shared fetch for this time."""
BURST_S: Final = 0.2
"""A pin that arrives within this time after a batch waits for more pins."""
GATHER_PAUSE_S: Final = 0.04
"""That wait ends when no pin has arrived for this time, or ``GATHER_S`` after the previous batch began."""
GATHER_S: Final = 0.2
BRISK_GAP_S: Final = 0.0125
MAX_SLOWNESS: Final = 2.5
"""If pins arrive further apart than ``BRISK_GAP_S``, both times grow in proportion, up to this factor."""
HURRY_S: Final = 0.5
"""No pin waits for others during this time after somebody has asked about an unfinished pin."""
BURST_MOVED_PINS: Final = 16
BURST_RELEASE_S: Final = 5.0
"""The delay before the holders are asked about a moved pin, if at least ``BURST_MOVED_PINS`` already wait."""
BRISK_S: Final = 2.0
"""That delay also applies if ``BURST_MOVED_PINS`` have stopped waiting within this time."""
