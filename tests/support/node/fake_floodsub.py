"""A fake of ``node.swarm.floodsub``, and what tests of metrics need besides it."""

import math
from dataclasses import replace
from typing import Any

import trio

from keys.peer_id import PeerID
from node.config.settings import MetricsConfig
from pinstate.pin import NANOSECONDS_PER_S

START = 1_800_000_000 * NANOSECONDS_PER_S


class FakeFloodsub:
    """Keeps what is published. A test puts messages of other members into ``deliver``."""

    def __init__(self) -> None:
        channel = trio.open_memory_channel[tuple[PeerID, bytes]](math.inf)
        self._received, self.messages = channel
        self.published: list[bytes] = []
        self.next_subscriber = trio.Event()

    def publish(self, data: bytes) -> None:
        self.published.append(data)

    def deliver(self, publisher: PeerID, data: bytes) -> None:
        self._received.send_nowait((publisher, data))

    def add_subscriber(self) -> None:
        self.next_subscriber.set()
        self.next_subscriber = trio.Event()


def wall_clock() -> int:
    """Return the time of trio's clock as ``time.time_ns`` would."""
    return START + int(trio.current_time() * NANOSECONDS_PER_S)


def metrics_config(**changes: Any) -> MetricsConfig:
    """Return the default settings with ``changes``."""
    default = MetricsConfig(
        ping_interval_s=15,
        check_interval_s=15,
        disk_metric_ttl_s=30,
        disk_metric_type="freespace",
        pinqueue_metric_ttl_s=30,
        pinqueue_weight_bucket_size=100_000,
        tags_metric_ttl_s=30,
        tags={"group": "default"},
        allocate_by=("tag:group", "freespace"),
    )
    return replace(default, **changes)
