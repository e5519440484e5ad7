"""A pin that Kubo has lost counts again only after a verification, whichever path restores it."""

from __future__ import annotations

from unittest.mock import patch

import pytest
import trio

from tests.content_simulation.cluster import Cluster
from tests.content_simulation.kubo import KuboPin
from tests.content_simulation.stage import File, pin, scenario
from tests.content_simulation.test_fetching import counted, pin_at_once, provide

_REPORTED = ("recover one", "recover all", "count")
_UNREPORTED = ("restart of Kubo", "restart of the peer", "pin again")


@pytest.mark.parametrize(
    ("way", "is_operators"),
    [(way, True) for way in _REPORTED] + [(way, False) for way in _UNREPORTED],
)
@scenario(scrub_interval_s=0)
async def test_lost_pins_with_altered_blocks_are_healed(
    cluster: Cluster, way: str, is_operators: bool
) -> None:
    (good, bad), files = cluster.machines, [File("one"), File("two")]
    for file in files:
        good.kubo.add_blocks(file.blocks)
        bad.kubo.add_blocks(file.blocks)
        if is_operators:
            bad.kubo.set_pin(file.cid, KuboPin("recursive", "mine"))
        await pin(good, file.cid, good, bad)
    await trio.sleep(10)

    for file in files:
        del bad.kubo.pins[file.cid]
        bad.kubo.blocks[next(iter(file.leaves))] = b"altered"
        if way == "recover one":
            await good.request(f"POST /pins/{file.text}/recover")
        elif way == "pin again":
            await pin(good, file.cid, good, bad, options="name=again")
    if way == "recover all":
        await good.request("POST /pins/recover")
    elif way == "restart of Kubo":
        bad.kubo.restart()
    elif way == "restart of the peer":
        bad.crash(1)
    await trio.sleep(90 if way == "count" else 30)

    for file in files:
        [status] = (await good.request(f"GET /pins/{file.text}")).objects
        assert "pinned" == status["peer_map"][str(bad.peer)]["status"]
        cluster.journal.check(file.is_on(bad), "copies heal", f"{bad} counts an altered copy")


@scenario(kubo_s=0.0002, scrub_interval_s=0)
async def test_new_pins_are_not_verified_although_their_first_batch_fails(cluster: Cluster) -> None:
    cids, holder = provide(cluster, 20), cluster.machines[1]

    # The reads that find the sizes of the new pins must come later.
    with counted(holder) as calls, patch("node.tracker.copy_sizes.QUIET_S", 20):
        await pin_at_once(holder, cids)
        await trio.sleep(5)

    assert (set(cids), 0) == (holder.kubo.pins.keys(), calls["block/get"])
