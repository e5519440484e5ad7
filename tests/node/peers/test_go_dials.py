"""A relay gives the direct dial of a Go member a head start."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio

from node.peers.go_dials import HEAD_START_S, connects_itself
from raft_over_libp2p.host.circuit_wire import STOP_PROTOCOL
from raft_over_libp2p.wire import greeting
from tests.node.cluster_fakes import OTHER, THIRD

_PYTHON = {STOP_PROTOCOL, greeting.PROTOCOL_ID}


@pytest.mark.parametrize(("caller", "delay_s"), [({STOP_PROTOCOL}, HEAD_START_S), (_PYTHON, 0)])
async def test_circuit_to_a_python_member_is_delayed_only_for_a_go_member(
    autojump_clock: object, caller: set[str], delay_s: float
) -> None:
    streams = SimpleNamespace(protocols={OTHER: caller, THIRD: _PYTHON}.get)

    assert not await connects_itself(streams, None, str(OTHER), str(THIRD))
    assert delay_s == trio.current_time()
