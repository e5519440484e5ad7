"""The time of the cluster for a command, whose own machine may have a wrong clock."""

from __future__ import annotations

import statistics
import time
from collections.abc import Callable
from functools import cache
from typing import TYPE_CHECKING, TypeAlias

from node import limits
from node.rpc.pin_status import CLOCK_CID
from pinstate.cid import cid_text
from pinstate.pin import NANOSECONDS_PER_S
from pinstate.pin_json import parse_time

if TYPE_CHECKING:
    from node.client.json_client import JSONClient

Clock: TypeAlias = Callable[[], int]
"""Returns the time in nanoseconds since 1970."""


def cluster_clock(client: JSONClient) -> Clock:
    """Return a clock with the median time of the members. Its first call asks them.

    In a tie the earlier time counts, so no pin is taken for expired too early. If some members do not
    answer, this machine's clock counts as one more.
    """

    @cache
    def offset_ns() -> int:
        members = client.get(f"/pins/{cid_text(CLOCK_CID)}")["peer_map"].values()
        told = [each["status"] == "unpinned" and parse_time(each["timestamp"]) for each in members]
        offsets = [each - time.time_ns() for each in told if each]
        offset = statistics.median_low(offsets if told and all(told) else [*offsets, 0])
        return offset if abs(offset) > limits.CLOCK_TOLERANCE_S * NANOSECONDS_PER_S else 0

    return lambda: offset_ns() + time.time_ns()
