"""A relay lets a Go member's own dial come first, and leaves a Go caller time for its handshakes."""

from contextlib import aclosing, asynccontextmanager
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from node.peers.go_dials import HEAD_START_S, let_go_dial_first
from node.rpc.peer_description import PeerDescription, encode_description
from raft_over_libp2p.host.circuit_wire import STOP_PROTOCOL
from raft_over_libp2p.wire import greeting
from tests.support.node.cluster_fakes import OTHER, THIRD

_GO = {STOP_PROTOCOL}
_PYTHON = {STOP_PROTOCOL, greeting.PROTOCOL_ID}


@pytest.mark.parametrize(
    ("caller", "hidden", "target", "dial_s", "expected"),
    [
        (_PYTHON, (OTHER,), _PYTHON, 0.1, (False, 0, False)),
        (_GO, (), _PYTHON, 0.1, (False, HEAD_START_S, False)),
        (_GO, (OTHER,), _GO, 0.1, (True, 0.1, True)),
        (_GO, (OTHER,), _GO, 9, (False, 2, True)),
        (_GO, (OTHER,), _GO, 11, (False, 2, False)),
        (_PYTHON, (OTHER, THIRD), _GO, 9, (False, 0, True)),
        (_GO, (OTHER, THIRD), _GO, 9, (False, 0, True)),
        (_GO, (), _GO, 1.5, (True, 1.5, True)),
        (_PYTHON, (), _GO, 1.5, (True, 1.5, True)),
        (_GO, (), _GO, 9, (False, 2, True)),
    ],
)
async def test_circuit_waits_for_the_dial_of_a_go_member_unless_both_ends_are_behind_nat(
    autojump_clock: object,
    caller: set[str],
    target: set[str],
    dial_s: float,
    expected: tuple,
    hidden: tuple,
) -> None:
    has_dialled = trio.Event()

    async def replies():
        await trio.sleep(dial_s)
        has_dialled.set()
        yield encode_description(PeerDescription(id=str(OTHER)))

    @asynccontextmanager
    async def stream(*_, timeout_s):
        async with aclosing(replies()) as described:
            yield described

    relay, streams = (
        SimpleNamespace(),
        SimpleNamespace(protocols={OTHER: caller, THIRD: target}.get),
    )
    swarm = SimpleNamespace(relay=relay, is_behind_nat=hidden.__contains__)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(let_go_dial_first, swarm, streams, SimpleNamespace(stream=stream), 10)
        await trio.testing.wait_all_tasks_blocked()
        needs_none = await relay.connects_itself(str(OTHER), str(THIRD))
        waited_s = trio.current_time()
        await trio.sleep(100)
        nursery.cancel_scope.cancel()

    assert expected == (needs_none, waited_s, has_dialled.is_set())
    assert relay.connects_itself is None
