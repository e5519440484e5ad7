"""A data folder that an earlier version wrote can still be opened.

The version is commit 1bc56ef, before the code was restructured. Its peer had added 20 pins, taken a
snapshot, removed 5 pins, and added 10, when the folder was copied.
"""

from pathlib import Path

import pytest

from keys.identity import Identity
from node.consensus import Consensus
from node.consensus_config import ConsensusConfig
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.transport.memory import MemoryNetwork
from raft_over_libp2p.types import ServerID
from tests.support.node.socket_world import NoAddresses
from tests.support.releases import extract_fixture

DIGEST = "cdc5365dca319f823bee8e0a737ac67be5169b16d69f2a4ca0d247ec94b480a6"
SOON = RaftConfig(heartbeat_timeout_s=0.05, election_timeout_s=0.05, leader_lease_timeout_s=0.05)


@pytest.mark.slow
async def test_peer_continues_from_the_data_folder_of_an_earlier_version(tmp_path: Path) -> None:
    extract_fixture("raft-folder-of-1bc56ef", tmp_path)
    peer = Identity(bytes(32)).peer_id
    transport = MemoryNetwork().transport(ServerID(str(peer)))

    async with Consensus.open_on(
        transport,
        None,
        peer,
        tmp_path / "raft",
        config=ConsensusConfig(raft=SOON),
        addresses=NoAddresses(),
    ) as consensus:
        await consensus.ready(timeout_s=20)
        found = consensus.state().digest()
        await consensus.log_pin(Pin.of(raw_sha256_cid(b"new")))

        assert (DIGEST, 26) == (found, len(consensus.state()))
