"""The automatic repair changes the holders of a pin only if some holder has a good copy."""

from unittest.mock import AsyncMock, patch

import pytest
import trio

from keys.peer_id import PeerID
from node.content.counts.repair_queue import Due, RepairQueue
from node.tracker.interface import PinInfo, TrackerStatus
from node.tracker.verification import UNHEALABLE, Finding
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Member
from tests.unit.node.content.replication.rounds_rig import CID, member_with, pin_on
from tests.unit.node.content.upkeep_rig import task_of


async def holders_after(due: Due, member: Member) -> list[PeerID]:
    async def batches(*_: object):
        yield due

    queue = patch.multiple(RepairQueue, has_due=lambda *_: True, due=batches)
    with queue, trio.move_on_after(8):
        await task_of(member.content(), "automatic-repair").run()
    return list(map(PeerID, member.consensus.pins.get(CID).allocations))


@pytest.mark.parametrize(("lacking", "expected"), [((), [OTHER, OWN]), ((OTHER,), [OTHER])])
async def test_overdue_pin_gets_further_holders_only_if_it_has_a_copy(
    autojump_clock, lacking, expected
) -> None:
    member = member_with(pin_on(OTHER, least=2), lacking=lacking)

    assert expected == await holders_after(Due([CID], []), member)


async def test_silent_holder_that_is_not_overdue_keeps_its_place(autojump_clock) -> None:
    member = member_with(pin_on(OWN, OTHER))
    member.monitor.silent.add(OTHER)

    assert [OWN, OTHER] == await holders_after(Due([CID], []), member)


@pytest.mark.parametrize(
    ("finding", "expected"), [(Finding.WHOLE, [OTHER, THIRD, OWN]), (Finding.DAMAGED, [OWN, OTHER])]
)
async def test_unhealable_holder_is_to_leave_only_if_another_copy_is_whole(
    autojump_clock, finding, expected
) -> None:
    member = member_with(pin_on(OWN, OTHER))
    report = PinInfo(cid=CID, status=TrackerStatus.PIN_ERROR, since=1, peer=OWN, error=UNHEALABLE)
    member.tracker.status = AsyncMock(return_value=report)
    member.findings[OTHER, CID] = finding

    assert expected == await holders_after(Due([], [CID]), member)
