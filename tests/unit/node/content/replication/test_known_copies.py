"""In a large pinset, a drain or a repair asks only about what a survey has left open."""

from contextlib import aclosing

import pytest

from keys.peer_id import PeerID
from node.content.replication.known_copies import KnownCopies
from node.content.status.status_table import StatusTable
from node.content.status.survey_result import Survey, Surveyed
from node.pinset.scratch_tables import ScratchFailed
from node.tracker.interface import TrackerStatus
from pinstate.state import PinState
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD
from tests.unit.node.content.replication.rounds_rig import CID, member_with, pin_on


async def confirmed(
    *, change: str = "", without: tuple[bytes, ...] = (), **other: object
) -> set[PeerID]:
    """Return the copies of a pin for all members. Each member that is asked says that it lacks the pin."""
    pin = pin_on()
    member = member_with(pin, lacking=(OWN, OTHER, THIRD))
    pins, table = member.content(), StatusTable(None)
    members = [Surveyed(peer=peer, is_proven=True) for peer in (OWN, THIRD)]
    members.append(Surveyed(peer=OTHER, **{"is_proven": True} | other))
    if change == "reported":
        table.add(2, [(CID, TrackerStatus.PINNING, 0, "", 0, False)])

    async def unusual(*, is_fresh: bool) -> Survey:
        assert is_fresh
        if change == "disk full":
            raise ScratchFailed("no space left")
        state = PinState([pin.replace(name="old") if change == "written" else pin])
        return Survey(state=state, members=members, table=table, wanted=None, time=0)

    pins.surveyor.unusual = unusual
    async with aclosing(KnownCopies(member.consensus, pins.holders, pins.surveyor, None)) as known:
        await known.survey(10**7)
        found = await known.of([member.consensus.pins.get(CID)], without=without)
    return set(map(PeerID, found[CID]))


async def test_proven_members_are_not_asked() -> None:
    assert {OWN, OTHER, THIRD} == await confirmed()


@pytest.mark.parametrize(
    "doubt",
    [
        {"is_proven": False},
        {"has_ipfs": False},
        {"failure": "down"},
        {"change": "reported"},
        {"without": (OTHER.multihash,)},
    ],
)
async def test_silence_of_a_doubtful_member_is_no_copy(doubt: dict[str, object]) -> None:
    assert {OWN, THIRD} == await confirmed(**doubt)


@pytest.mark.parametrize("change", ["written", "disk full"])
async def test_all_members_are_asked_about_a_pin_that_was_not_surveyed(change: str) -> None:
    assert set() == await confirmed(change=change)
