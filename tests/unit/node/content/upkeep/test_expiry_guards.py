"""The expiry task keeps a pin that a user has renewed, and a pin that has expired by only one clock."""

from contextlib import aclosing
from unittest.mock import patch

import pytest
import trio

from pinstate.pin import NANOSECONDS_PER_S, Pin
from pinstate.state import PinState
from tests.support.node.cluster_fakes import OWN, Member
from tests.unit.node.content.replication.rounds_rig import member_with
from tests.unit.node.content.upkeep_rig import DAY_S, OWN_ID, nearest_to, task_of

[OURS, *_] = nearest_to(OWN_ID)


async def expired(member: Member) -> list[bytes]:
    with trio.move_on_after(8):
        await task_of(member.answer_statuses().content(), "expiry").run()
    return member.consensus.unpinned


@pytest.mark.parametrize("renewed", ["nothing", "root", "shard"])
async def test_sharded_file_stays_if_it_is_renewed_during_its_expiry(
    autojump_clock, renewed
) -> None:
    member = Member()
    root, dag, first, second = member.store_sharded_file(OURS)
    consensus, old_root = member.consensus, root.replace(expire_at=NANOSECONDS_PER_S)
    consensus.pins = PinState([old_root, dag, first, second])
    find = type(consensus.index).find

    async def find_and_renew(index, search):
        async with aclosing(find(index, search)) as pages:
            async for page in pages:
                if renewed == "root":
                    consensus.unseen = PinState([root, dag, first, second])
                elif renewed == "shard" and not search.expired_at:
                    consensus.unseen = PinState([old_root, dag, first.replace(name="new"), second])
                yield page

    with patch.object(type(consensus.index), "find", find_and_renew):
        assert (4 if renewed == "nothing" else 0) == len(await expired(member))


async def test_lagging_peer_learns_the_voters_before_it_expires_a_pin(autojump_clock) -> None:
    member = member_with(Pin.of(OURS).replace(expire_at=DAY_S * NANOSECONDS_PER_S))
    member.clock_offsets_s[OWN], member.consensus.early_voters = 2 * DAY_S, [OWN]

    assert [] == await expired(member)


async def test_ordinary_pin_expires_without_the_shards_of_the_same_content(autojump_clock) -> None:
    member = Member()
    _, *parts = member.store_sharded_file(OURS)
    member.consensus.pins = PinState([Pin.of(OURS).replace(expire_at=NANOSECONDS_PER_S), *parts])

    assert [OURS] == await expired(member)
