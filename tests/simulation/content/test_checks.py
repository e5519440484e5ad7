"""The checks of statuses accept a true report, and reject the false one that is closest to it."""

from __future__ import annotations

from unittest.mock import patch

import pytest
import trio

from node.ipfs.daemon import IPFSDaemon
from node.tracker.verification import DAMAGED
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.final_checks import check_status
from tests.simulation.content.stage import File, pin, scenario
from tests.simulation.core.violation import Violation


@scenario()
async def test_recovered_pin_without_its_error_is_a_violation(cluster: Cluster) -> None:
    file, holder, timeout_s = File("dead"), cluster.machines[1], cluster.config.ipfs.pin_timeout_s
    await pin(holder, file.cid, holder)
    await trio.sleep(2 * timeout_s)

    await holder.request(f"POST /pins/{file.text}/recover")
    await trio.sleep(1)
    # Only a user's request may hide the error, and no user acts during the final checks.
    with pytest.raises(Violation, match="status is true"):
        await check_status(cluster, holder)
    await trio.sleep(2 * timeout_s)
    await check_status(cluster, holder)

    with patch.object(IPFSDaemon, "why_stalled", return_value=""):
        await holder.request(f"POST /pins/{file.text}/recover")
        await trio.sleep(2 * timeout_s)
        with pytest.raises(Violation, match="status is true"):
            await check_status(cluster, holder)


@scenario()
async def test_an_old_mark_is_no_knowledge_of_new_damage(cluster: Cluster) -> None:
    file, holder, damage = File("frail"), cluster.machines[1], cluster.damage
    holder.kubo.add_blocks(file.blocks)
    await pin(holder, file.cid, holder)
    await trio.sleep(2)
    stored, leaf = cluster.pinset.state.get(file.cid), next(iter(file.leaves))

    async def is_known_after_report(wait_s: float) -> bool:
        await trio.sleep(wait_s)
        report = {"status": "pin_error", "error": DAMAGED}
        damage.check_report(holder, stored, report, trio.current_time())
        return damage.is_known(holder, stored)

    damage.cause(holder, leaf, "missing")
    assert await is_known_after_report(1)

    holder.kubo.blocks[leaf] = file.blocks[leaf]
    await trio.sleep(1)
    damage.cause(holder, leaf, "missing")
    assert not await is_known_after_report(1)
    assert await is_known_after_report(5)
