"""How long a new peer waits for its pins."""

from collections.abc import Callable
from dataclasses import dataclass

import pytest
import trio

from node.content.replication.peer_restore import STALL_S, wait_for_backlog
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.pin import Pin
from tests.support.node.cluster_fakes import OWN

JOINED_NS = 10
LONG_S = 3 * STALL_S


@dataclass
class Tracker:
    """``blocks_at`` gives the fetched blocks of each unfinished pin at a time."""

    blocks_at: Callable[[float], list[int]]
    made_ns: int = JOINED_NS
    down_until: float = 0.0
    status: TrackerStatus = TrackerStatus.PINNING

    @property
    def outage(self) -> str:
        return "refused" if trio.current_time() < self.down_until else ""

    async def status_all(self, wanted: TrackerStatus):
        status, pin = self.status & wanted, Pin(timestamp=self.made_ns)
        for blocks in self.blocks_at(trio.current_time()) if status else []:
            yield PinInfo(cid=b"", status=status, since=0, peer=OWN, blocks=blocks, pin=pin)


@pytest.mark.parametrize(
    ("tracker", "waited_s", "stalled"),
    [
        pytest.param(Tracker(lambda t: [0] * int(LONG_S - t)), LONG_S, 0, id="many pins"),
        pytest.param(Tracker(lambda t: [int(t)] * (t < LONG_S)), LONG_S, 0, id="one large pin"),
        pytest.param(Tracker(lambda t: [int(t) % 2]), STALL_S + 1, 1, id="retries without content"),
        pytest.param(Tracker(lambda t: [int(t)], made_ns=JOINED_NS + 1), 0, 0, id="later pins"),
        pytest.param(Tracker(lambda _: [0], down_until=LONG_S), LONG_S + STALL_S, 1, id="outage"),
        *(
            pytest.param(Tracker(lambda _: [0], status=status), STALL_S, 1, id=status.name)
            for status in (TrackerStatus.PIN_ERROR, TrackerStatus.CLUSTER_ERROR)
        ),
    ],
)
async def test_wait_for_the_backlog_lasts_while_older_pins_make_progress(
    autojump_clock, tracker: Tracker, waited_s: float, stalled: int
) -> None:
    assert stalled == await wait_for_backlog(tracker, JOINED_NS)
    assert waited_s == trio.current_time()
