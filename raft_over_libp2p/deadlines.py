"""Turns a deadline on trio's clock into a timeout."""

import trio


def time_left_s(deadline: float) -> float:
    """Return the seconds until ``deadline``, or 0 once it has passed.

    Any wait can end after its deadline, and trio raises ``ValueError`` for a negative timeout. In a
    background task, that error would stop the peer.
    """
    return max(deadline - trio.current_time(), 0.0)
