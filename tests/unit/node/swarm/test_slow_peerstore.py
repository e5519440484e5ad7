"""A peer with a database writes its peerstore file in a thread, and before that database."""

import threading
from pathlib import Path, PurePosixPath
from types import SimpleNamespace

import pytest
from multiaddr import Multiaddr

from keys.private_file import replace_private_file
from node.consensus.component import Consensus
from node.swarm.addresses import SwarmAddresses
from node.swarm.peerstore import Peerstore
from pinstate.log_op import LogOp
from raft_over_libp2p.errors import OutcomeUnknown
from tests.support.node.world import PEERS, a_world, pin

OWN = PEERS[0]
FIRST, SECOND = (f"/ip4/10.0.0.1/tcp/{port}/p2p/{OWN}" for port in (1, 2))


@pytest.mark.slow
async def test_a_hanging_peerstore_holds_back_the_database_but_not_the_log(
    tmp_path: Path, mock_clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    def hang(path: Path, content: str) -> None:
        assert threading.current_thread() is not threading.main_thread()
        may_write.wait()
        replace_private_file(path, content)

    mock_clock.rate = 1  # Threads do the writing.
    may_write, file = threading.Event(), tmp_path / "peerstore"
    monkeypatch.setattr("node.swarm.peerstore.replace_private_file", hang)
    addresses = SwarmAddresses(SimpleNamespace(peer_id=OWN), Peerstore({}), file)
    async with a_world() as world, Consensus.open_on(
        world.network.transport(str(OWN)), [OWN], OWN, PurePosixPath("/peer/raft"),
        addresses=addresses, fs=world.disks[OWN], database=tmp_path / "pinset",
    ) as peer:  # fmt: skip
        try:
            mock_clock.jump(3)  # to the election
            await peer.ready()
            before = peer.raft.last_index
            await peer.raft.apply(LogOp.add_peer(Multiaddr(FIRST).to_bytes()).encode())
            await peer.log_pin(pin("a"))
            with pytest.raises(OutcomeUnknown):
                await peer.raft.snapshot(timeout_s=0.2)
            assert peer.state().version.database.head.position.index <= before
        finally:
            may_write.set()
        addresses.remember(OWN, Multiaddr(SECOND).to_bytes())  # This one is in no entry.
    assert file.read_text().split() == [SECOND, FIRST]
