"""``Raft`` treats a libp2p ``ID`` as its text, although their hashes differ."""

import pytest
from libp2p.peer.id import ID

from raft_over_libp2p import LocalProtocolError, RaftConfig
from tests.simulation.server.journal import IDS
from tests.unit.raft_over_libp2p.gate.clusters import grown

TEXT = IDS[0]
PEER = ID.from_base58(TEXT)


@pytest.mark.parametrize("trusted", [frozenset({PEER}), [TEXT], TEXT])
def test_trusted_peers_become_a_set_of_texts(trusted) -> None:
    assert frozenset({TEXT}) == RaftConfig(trusted_peers=trusted).trusted_peers


@pytest.mark.slow
async def test_member_is_found_by_its_libp2p_id(autojump_clock) -> None:
    async with grown(1) as (cluster, leader):
        other = await cluster.add_server(TEXT)
        await leader.raft.join(PEER)

        assert leader.raft.is_member(PEER)
        with pytest.raises(LocalProtocolError, match="still a member"):
            await other.raft.confirm_removal({PEER})
        assert TEXT == await leader.raft.leadership_transfer(PEER)


@pytest.mark.slow
async def test_multiaddr_is_refused_as_the_id_of_a_new_voter(autojump_clock) -> None:
    async with grown(1) as (_, leader):
        with pytest.raises(LocalProtocolError, match="give it without an address"):
            await leader.raft.add_voter(f"/ip4/127.0.0.1/tcp/9096/p2p/{TEXT}")

        assert (leader.server_id,) == leader.raft.configuration().ids
