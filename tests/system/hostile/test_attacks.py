"""A cluster keeps its leader and serves writes while peers with the cluster secret attack it."""

import logging

import pytest

from raft_over_libp2p.errors import RaftError
from tests.simulation.core.rule_faults import STRANGER_LEADS
from tests.support.node.socket_world import hostile_world
from tests.system.hostile.attacks import ATTACKS, leadership_claimed_by_nonmembers

_FLOODS = ("floods", "program")


@pytest.mark.parametrize(
    "kind",
    [pytest.param(kind, marks=pytest.mark.alone if kind in _FLOODS else ()) for kind in ATTACKS],
)
async def test_a_cluster_endures(kind: str, caplog: pytest.LogCaptureFixture) -> None:
    # py-libp2p logs several lines for each reset stream.
    caplog.set_level(logging.CRITICAL, logger="libp2p")
    async with hostile_world() as world:
        for attack in ATTACKS[kind]:
            try:
                await world.endures(attack)
            except BaseException as error:
                error.add_note(f"the attack was {attack.__name__}")
                raise


async def test_an_attack_that_deposes_the_leader_is_noticed() -> None:
    with STRANGER_LEADS.seeded():
        async with hostile_world() as world:
            with pytest.raises((AssertionError, RaftError, ExceptionGroup)):
                await world.endures(leadership_claimed_by_nonmembers)
