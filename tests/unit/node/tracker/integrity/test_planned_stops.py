"""Only a stop of Kubo that a read may have caused counts against the pin that was read."""

import pytest

from node.errors import IPFSUnavailable
from tests.support.node.healing_rig import BLOCKS, ROOT, Kubo, daemon_of, holder


@pytest.mark.parametrize(("is_planned", "deaths"), [(True, 0), (False, 1)])
async def test_planned_restart_during_a_read_is_no_death(
    tmp_path, autojump_clock, is_planned, deaths
) -> None:
    ipfs = daemon_of(kubo := Kubo(0, BLOCKS))
    async with holder(tmp_path, ipfs) as peer:

        async def read() -> None:
            async with peer.tracker.guard.reading(ROOT):
                ipfs.health.planned_stops += is_planned
                kubo.is_up = False
                await ipfs.get_block(ROOT)

        with pytest.raises(IPFSUnavailable):
            await read()

        assert deaths == peer.tracker.damage.deaths.count(ROOT)
