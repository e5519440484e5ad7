"""Limit the rate at which a peer opens streams."""


class StreamRate:
    """A token bucket with ``burst`` tokens, which refills by ``per_s`` tokens per second."""

    __slots__ = ("_at", "_burst", "_left", "_per_s")

    def __init__(self, *, per_s: float, burst: int) -> None:
        self._per_s = per_s
        self._burst = burst
        self._left = float(burst)
        self._at = float("-inf")

    def allows(self, now: float) -> bool:
        """Take a token at the time ``now`` (monotonic, in seconds). Return False if there is none."""
        self._left = min(self._burst, self._left + (now - self._at) * self._per_s)
        self._at = now
        if self._left < 1:
            return False
        self._left -= 1
        return True

    def refund(self) -> None:
        """Return a token that :meth:`allows` has taken."""
        self._left += 1  # The next call of ``allows`` cuts this to the burst.

    def is_full(self, now: float) -> bool:
        """Tell whether the bucket is full, so that it can be discarded."""
        return self._left + (now - self._at) * self._per_s >= self._burst
