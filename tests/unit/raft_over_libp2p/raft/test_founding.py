"""A founder bootstraps only a new cluster, in whichever order the founders start."""

import pytest

from raft_over_libp2p import ClusterExists, Configuration, DecodingFSM, MemoryStores, ServerID
from raft_over_libp2p.raft.driver import Driver
from raft_over_libp2p.raft.founding import Founding
from raft_over_libp2p.replicated import Counters
from raft_over_libp2p.storage.cluster_store import ClusterRecord
from raft_over_libp2p.testing import MemoryNetwork
from raft_over_libp2p.transport.founders import FounderReport, Stage

A, B, C = map(ServerID, "abc")
BLANK, BOOTSTRAPPED, ACTIVE = Stage


def founder(own: Stage, *others: Stage | FounderReport | str) -> Founding:
    """Return founder A, which gets ``others`` as the answers of B and C."""

    async def ask(peer: ServerID) -> FounderReport | str:
        answer = others[(B, C).index(peer)]
        digest = founding.report().digest
        return FounderReport(answer, digest) if isinstance(answer, Stage) else answer

    founders, fsm = Configuration.of_voters(A, B, C), DecodingFSM(Counters())
    driver = Driver(MemoryStores(A), MemoryNetwork().transport(A), fsm, None, fsm.codec)
    if own is BOOTSTRAPPED:
        driver.bootstrap(founders)
    founding = Founding(driver, founders, ask)
    return founding


@pytest.mark.parametrize(
    ("stages", "next_stage", "may_start"),
    [
        ((BLANK, BLANK, "unreachable"), BLANK, False),
        ((BLANK, BLANK, FounderReport(BLANK, b"other founders")), BLANK, False),
        ((BLANK, BLANK, BOOTSTRAPPED), BOOTSTRAPPED, False),
        ((BLANK, BOOTSTRAPPED, BOOTSTRAPPED), BOOTSTRAPPED, True),
        ((BOOTSTRAPPED, BOOTSTRAPPED, BLANK), BOOTSTRAPPED, False),
        ((BOOTSTRAPPED, BOOTSTRAPPED, "unreachable"), BOOTSTRAPPED, False),
        ((BOOTSTRAPPED, ACTIVE, "unreachable"), BOOTSTRAPPED, True),
    ],
)
async def test_founder_starts_raft_only_when_every_founder_has_a_log(
    stages: tuple[Stage, ...], next_stage: Stage, may_start: bool
) -> None:
    founding = founder(*stages)

    assert (may_start, next_stage) == (await founding.advance(), founding.report().stage)


async def test_blank_founder_refuses_to_bootstrap_beside_an_active_one() -> None:
    founding = founder(BLANK, "unreachable", FounderReport(ACTIVE, b"other members by now"))

    with pytest.raises(ClusterExists, match=r"founder c already has a log.*remove_server\('a'\)"):
        await founding.advance()

    assert BLANK is founding.report().stage


async def test_founder_that_crashed_before_it_wrote_its_record_may_vote() -> None:
    founding = founder(BOOTSTRAPPED, ACTIVE, ACTIVE)
    driver = founding._driver
    driver.folder.cluster.save(ClusterRecord())
    driver.standing.load()

    await founding.advance()

    assert driver.standing.is_caught_up
