"""``peers rm`` keeps the only voter that connects the others."""

from __future__ import annotations

from contextlib import nullcontext
from types import SimpleNamespace

import pytest
import trio

from keys.identity import Identity
from keys.peer_id import PeerID
from node.http.rest.peers import PeerHandlers
from raft_over_libp2p.errors import ChangeConflict
from raft_over_libp2p.types import Configuration
from tests.node.fakes import FakeDuties
from tests.node.world import PEERS

HUB, ONE, TWO = PEERS
OTHER = Identity(bytes(32)).peer_id


@pytest.mark.parametrize(
    ("voters", "down", "peer", "apart_for_s", "is_refused"),
    [
        (PEERS, None, HUB, 60, True),
        (PEERS, None, HUB, 0.5, False),
        (PEERS, None, ONE, 60, False),
        (PEERS, HUB, HUB, 60, False),
        (PEERS, TWO, HUB, 0, False),
        ([ONE, TWO], None, HUB, 60, False),
        ([*PEERS, OTHER], None, HUB, 60, False),
        ([*PEERS, OTHER], OTHER, HUB, 60, True),
        ([*PEERS, OTHER], OTHER, OTHER, 60, False),
    ],
)
async def test_a_removal_is_refused_if_the_other_voters_cannot_connect(
    autojump_clock: trio.abc.Clock,
    voters: list[PeerID],
    down: PeerID | None,
    peer: PeerID,
    apart_for_s: float,
    is_refused: bool,
) -> None:
    """ONE and TWO cannot connect at first. The leader does not reach TWO then."""
    removed, connect_at = [], trio.current_time() + apart_for_s
    core = SimpleNamespace(configuration=Configuration.of_voters(*map(str, voters)))

    async def gather() -> dict[str, object]:
        is_apart = trio.current_time() < connect_at
        silent = {down, TWO if is_apart else None}
        return {
            "unconnected": [[str(ONE), str(TWO)]] * is_apart,
            "members": [
                {"id": str(each), "is_reachable": each not in silent} for each in {*voters, HUB}
            ],
        }

    async def log_rm_peer(peer: PeerID, *, timeout_s: float) -> None:
        removed.append(peer)

    backend = SimpleNamespace(
        consensus=SimpleNamespace(
            status=lambda: SimpleNamespace(core=core), log_rm_peer=log_rm_peer
        ),
        directory=None,
        leadership=None,
        duties=FakeDuties(),
        overview=SimpleNamespace(gather=gather),
        config=SimpleNamespace(operation_timeout_s=30),
    )

    with pytest.raises(ChangeConflict, match="cannot connect") if is_refused else nullcontext():
        await PeerHandlers(backend).remove(peer, timeout_s=30)

    assert ([] if is_refused else [peer]) == removed
