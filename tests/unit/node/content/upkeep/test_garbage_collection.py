"""The verification before a garbage collection. The content simulation tests the other rules."""

from __future__ import annotations

from unittest.mock import AsyncMock

from node.rpc.errors import CallOutcomeUnknown
from pinstate.cid import raw_sha256_cid
from pinstate.limits import PAGE_PINS
from raft_over_libp2p.errors import NoLeader
from tests.support.node.cluster_fakes import OTHER
from tests.unit.node.content.upkeep.verify_rig import member_with, pin_on


async def test_member_that_is_down_is_not_asked_to_verify_each_page(autojump_clock) -> None:
    cids = [raw_sha256_cid(b"%d" % number) for number in range(3 * PAGE_PINS)]
    member = member_with(*(pin_on(OTHER, cid=cid) for cid in cids))
    member.client.call = AsyncMock(side_effect=CallOutcomeUnknown("stream reset"))
    content = member.content()
    content.surveyor.recover = AsyncMock()
    content.surveyor.unusual = AsyncMock(side_effect=NoLeader("the collection ends here"))

    await content.garbage.collect()

    assert 1 == member.client.call.await_count
