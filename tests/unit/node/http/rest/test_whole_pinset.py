"""Requests that read the whole pinset let other tasks run, and stop when their client leaves."""

from pathlib import Path

import pytest
import trio

from node.http.rest.app import build_app
from pinstate.limits import PAGE_PINS
from tests.support.node.cluster_fakes import THIRD, Member
from tests.support.node.fakes import FakeConsensus, api_config, client_of, fake_backend
from tests.support.node.watched_pins import WatchedPins, numbered_pins
from tests.unit.node.content.replication.rounds_rig import Cordon
from tests.unit.node.http.rest.one_peer import OneReachablePeer


@pytest.mark.slow
@pytest.mark.parametrize(
    "request_line",
    [
        "GET /raft/status?digest=true",
        "GET /raft/check",
        "GET /raft/repair",
        f"GET /raft/drain/{THIRD}",
        f"POST /raft/drain/{THIRD}",
    ],
)
async def test_request_can_be_cancelled_after_a_page(
    autojump_clock, tmp_path: Path, request_line: str
) -> None:
    member, pinset = Member().answer_statuses(), WatchedPins(numbered_pins(4 * PAGE_PINS))
    member.consensus.pins = pinset
    # The reachable peer is the ID that this member has in other tests.
    consensus = FakeConsensus(pinset) if "check" in request_line else member.consensus
    parts = {"content": member.content(cordon=Cordon(member)), "rpc": OneReachablePeer([])}
    app = build_app(fake_backend(consensus, api_config(tmp_path), **parts))

    class Leaves(trio.abc.Instrument):
        def after_task_step(self, task: trio.lowlevel.Task) -> None:
            if pinset.read:
                scope.cancel()

    async with client_of(app) as client:
        with trio.CancelScope() as scope:
            trio.lowlevel.add_instrument(leaves := Leaves())
            await client.request(*request_line.split())
        trio.lowlevel.remove_instrument(leaves)

    assert PAGE_PINS == pinset.read
