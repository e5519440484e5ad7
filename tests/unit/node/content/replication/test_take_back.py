"""A returning member takes a pin back from another holder only if the returning member's copy is good."""

from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from keys.peer_id import PeerID
from node.errors import IPFSError
from node.rpc.causes import causes_in
from node.tracker.verification import DAMAGED, UNHEALABLE
from pinstate.pin import PinMode
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD
from tests.unit.node.content.replication.rounds_rig import CID, member_with, pin_on

MOVED = pin_on(OTHER, THIRD)
USUAL = {
    "mode": PinMode.RECURSIVE,
    "damage": "",
    "groups": {OWN: "west", OTHER: "east", THIRD: "east"},
    "is_draining": False,
    "has_missed_drain": False,
    "drains_meanwhile": False,
    "is_repair_on": True,
    "is_stale": False,
    "unknown_members": (),
    "present_s": 10,
    "since_dispute_s": 1e6,
    "is_disputed": False,
}


async def decide(**changes: object) -> tuple[list[PeerID], bool]:
    """Let ``OWN`` decide about ``MOVED``. Return the holders, and whether ``OWN`` keeps its copy."""
    facts, member = SimpleNamespace(**USUAL | changes), member_with(MOVED)

    async def has_missed_drain(_members: object) -> bool:
        cordon.is_draining |= facts.drains_meanwhile
        return facts.has_missed_drain

    member.monitor.groups = lambda name: {
        peer: replace(member.monitor.latest(name)[peer], value=group, is_partitionable=True)
        for peer, group in facts.groups.items()
    }
    member.ipfs.pin_mode = AsyncMock(side_effect=[facts.mode])
    cordon = SimpleNamespace(is_draining=facts.is_draining, has_missed_drain=has_missed_drain)
    content = member.content(
        allocate_by=("tag:group",),
        cordon=cordon,
        absences=SimpleNamespace(**vars(facts), moved_in_absence=list, cede=lambda _cid: None),
        owned_pins=SimpleNamespace(
            damage=SimpleNamespace(
                error_of=lambda _cid: facts.damage, causes_of=lambda _cid: causes_in(facts.damage)
            )
        ),
    )
    content.counter.counts_of_others = AsyncMock(return_value=[facts])

    kept = await content.take_back.decide([MOVED])

    return list(map(PeerID, member.consensus.pins.get(CID).allocations)), CID in kept


@pytest.mark.parametrize("present_s", [10, 1e6])
async def test_displaced_holder_stays_allocated_behind_the_returning_member(
    autojump_clock, present_s
) -> None:
    assert ([OTHER, OWN, THIRD], True) == await decide(present_s=present_s)


@pytest.mark.parametrize(
    "changes",
    [
        {"mode": None},
        {"mode": PinMode.DIRECT},
        {"mode": IPFSError("blocked")},
        {"damage": f"{UNHEALABLE}: a block"},
        {"damage": DAMAGED, "present_s": 1e6},
        {"is_draining": True},
        {"has_missed_drain": True},
        {"is_repair_on": False, "present_s": 1e6},
        {"groups": dict.fromkeys([OWN, OTHER, THIRD], "east")},
        {"groups": {}, "present_s": 1e6},
    ],
    ids="-".join,
)
async def test_returning_member_that_cannot_hold_a_pin_displaces_no_holder(
    autojump_clock, changes
) -> None:
    assert ([OTHER, THIRD], False) == await decide(**changes)


@pytest.mark.parametrize(
    "changes",
    [
        {"damage": DAMAGED},
        {"groups": {}},
        {"groups": {OWN: "west"}},
        {"is_repair_on": False},
        {"is_stale": True},
        {"unknown_members": [str(OWN)]},
        {"present_s": 0},
        {"is_disputed": True},
        {"drains_meanwhile": True},
    ],
    ids="-".join,
)
async def test_returning_member_keeps_its_copy_while_it_cannot_decide(
    autojump_clock, changes
) -> None:
    assert ([OTHER, THIRD], True) == await decide(**changes)
