"""A pin that Kubo has lost counts again only after a verification, whichever path restores it."""

from unittest.mock import patch

import pytest
import trio

from tests.simulation.content import fault_scripts
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.fetching import counted, pin_at_once, provide
from tests.simulation.content.stage import scenario

_REPORTED = ("recover one", "recover all", "count")
_UNREPORTED = ("restart of Kubo", "restart of the peer", "pin again")


@pytest.mark.parametrize(
    ("way", "is_operators"),
    [(way, True) for way in _REPORTED] + [(way, False) for way in _UNREPORTED],
)
def test_lost_pins_with_altered_blocks_are_healed(way: str, is_operators: bool) -> None:
    fault_scripts.lost_pins_with_altered_blocks_are_healed(way=way, is_operators=is_operators)


@scenario(kubo_s=0.0002, scrub_interval_s=0)
async def test_new_pins_are_not_verified_although_their_first_batch_fails(cluster: Cluster) -> None:
    cids, holder = provide(cluster, 20), cluster.machines[1]

    # The reads that find the sizes of the new pins must come later.
    with counted(holder) as calls, patch("node.tracker.copy_sizes.QUIET_S", 20):
        await pin_at_once(holder, cids)
        await trio.sleep(5)

    assert (set(cids), 0) == (holder.kubo.pins.keys(), calls["block/get"])
