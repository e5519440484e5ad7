"""The seeds that use the project's storage code, and the faults of their disks."""

import random
from dataclasses import dataclass

_SHARE = 0.15


@dataclass(frozen=True, slots=True, kw_only=True)
class RealDiskProfile:
    """Probabilities of faults, and the size of new log segments."""

    segment_bytes: int = 1024
    kill_share: float = 0.4
    """Per crash: only the process ends, and its unsynced data is kept."""
    io_fails: float = 0.0
    """Per sync of the log and per snapshot: an operation fails, usually with EIO."""
    dies_at_start: float = 0.0
    """Per start: power fails, and the server starts again."""
    bit_flips: float = 0.0
    """Per start: one bit of a file was flipped while the server was down."""

    @staticmethod
    def draw(seed: int) -> RealDiskProfile | None:
        """Return the profile of ``seed``, or None if its disks are simulated by ``Disk``."""
        dice = random.Random(f"real disk {seed}")
        if dice.random() >= _SHARE:
            return None
        return RealDiskProfile(
            segment_bytes=dice.choice((1024, 1024, 2048, 4096)),
            kill_share=dice.choice((0.0, 0.4, 0.8)),
            io_fails=dice.choice((0.0, 0.002, 0.02)),
            dies_at_start=dice.choice((0.0, 0.2, 0.5)),
            bit_flips=dice.choice((0.0, 0.3)),
        )
