"""``peers rm`` keeps the only voter that connects the others."""

from __future__ import annotations

from contextlib import nullcontext
from types import SimpleNamespace

import pytest
import trio

from keys.peer_id import PeerID
from node.http.rest.peers import PeerHandlers
from raft_over_libp2p.errors import ChangeConflict
from tests.node.fakes import FakeDuties
from tests.node.world import PEERS, three_peers

HUB, ONE, TWO = PEERS


@pytest.mark.parametrize(
    ("peer", "apart_for_s", "is_refused"), [(HUB, 60, True), (HUB, 0.5, False), (ONE, 60, False)]
)
async def test_a_removal_is_refused_if_the_other_voters_cannot_connect(
    autojump_clock: trio.abc.Clock, peer: PeerID, apart_for_s: float, is_refused: bool
) -> None:
    async with three_peers() as world:
        consensus, connect_at = world.peers[TWO], trio.current_time() + apart_for_s

        async def gather() -> dict[str, list[list[str]]]:
            return {"unconnected": [[str(ONE), str(TWO)]] * (trio.current_time() < connect_at)}

        backend = SimpleNamespace(
            consensus=consensus,
            directory=None,
            leadership=None,
            duties=FakeDuties(),
            overview=SimpleNamespace(gather=gather),
            config=SimpleNamespace(operation_timeout_s=30),
        )

        with pytest.raises(ChangeConflict, match="cannot connect") if is_refused else nullcontext():
            await PeerHandlers(backend).remove(peer, timeout_s=30)

        await trio.sleep(5)
        assert is_refused == (peer in consensus.peers())
