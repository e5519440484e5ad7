"""What the client of the IPFS daemon counts for the metrics port."""

import pytest

from node.errors import IPFSError
from pinstate.pin import PinMode
from tests.support.kubo import stocked
from tests.support.kubo.model import KuboPin
from tests.support.kubo.stocked import stocked_kubo

CIDS = [stocked.cid(number) for number in range(8)]


async def test_count_of_pins_follows_each_kind_of_change(autojump_clock) -> None:
    async with stocked_kubo() as (kubo, ipfs):
        kubo.pins[CIDS[0]] = KuboPin("recursive")
        kubo.missing.add(CIDS[7])
        assert [page async for page in ipfs.pin_pages(PinMode.RECURSIVE)]

        await ipfs.pin(CIDS[1], max_depth=0)
        await ipfs.pin(CIDS[2], max_depth=-1, update=CIDS[0])  # Go counts no pin_add for it.
        await ipfs.pin_present(CIDS[3:5], name="")
        with pytest.raises(IPFSError):
            await ipfs.pin_present([CIDS[5], CIDS[7], CIDS[6]], name="")
        with pytest.raises(IPFSError):
            await ipfs.pin(CIDS[7], max_depth=-1, is_offline=True)
        for cid in (CIDS[1], CIDS[1], CIDS[7]):
            await ipfs.unpin(cid)

        activity = ipfs.activity
        assert 5 == len(kubo.pinned) == activity.pins.total()
        assert (5, 1) == (activity.pin_adds, activity.pin_add_errors)
