"""The ready-made dictionary, counters and locks."""

import math

import pytest

from raft_over_libp2p import JSONCodec, LocalProtocolError
from raft_over_libp2p.raft.state_machine import encode_op
from raft_over_libp2p.replicated import (
    Acquire,
    Add,
    CompareAndSet,
    Delete,
    Lease,
    Locks,
    Put,
    Release,
    Store,
)
from raft_over_libp2p.testing import check_state_machine

# Operations with their results, one per second.
HISTORIES = {
    "put returns the previous value": [(Put("k", [1]), None), (Put("k", 2), [1])],
    "delete removes": [(Put("k", 1), None), (Delete("k"), 1), (Delete("k"), None)],
    "compare and set": [
        (CompareAndSet("k", None, 1), True),
        (CompareAndSet("k", None, 2), False),
        (Delete("k"), 1),
    ],
    "counters are separate": [(Add("a"), 1), (Add("b", 5), 5), (Add("a", -3), -2)],
    "lock excludes others until it expires": [
        (Acquire("l", "ann", 2.0), Lease("ann", 1, 2)),
        (Acquire("l", "bob", 2.0), None),
        (Acquire("l", "bob", 2.0), Lease("bob", 2, 4)),
    ],
    "extension keeps the token, expiry does not": [
        (Acquire("l", "ann", 2.0), Lease("ann", 1, 2)),
        (Acquire("l", "ann", 0.5), Lease("ann", 1, 1.5)),
        (Acquire("l", "ann", 1.0), Lease("ann", 2, 3)),
    ],
    "only the current token releases": [
        (Acquire("l", "ann", 1.0), Lease("ann", 1, 1)),
        (Acquire("l", "bob", 9.0), Lease("bob", 2, 10)),
        (Release("l", 1), None),
        (Release("l", 2), Lease("bob", 2, 10)),
        (Acquire("l", "ann", 1.0), Lease("ann", 3, 5)),
    ],
}


@pytest.mark.parametrize("name", HISTORIES)
def test_replicated_store_returns_the_documented_results(name: str) -> None:
    store, history = Store(), HISTORIES[name]

    assert history == [(op, store.apply(op, now_s)) for now_s, (op, _) in enumerate(history)]


@pytest.mark.slow
def test_replicated_store_keeps_the_contract_of_a_state_machine() -> None:
    check_state_machine(Store, [op for history in HISTORIES.values() for op, _ in history])


@pytest.mark.parametrize("ttl_s", [0, -1, math.inf, math.nan])
def test_lease_needs_a_positive_and_finite_duration(ttl_s: float) -> None:
    with pytest.raises(LocalProtocolError, match="ttl_s"):
        encode_op(JSONCodec(Locks().apply), Acquire("l", "ann", ttl_s))
