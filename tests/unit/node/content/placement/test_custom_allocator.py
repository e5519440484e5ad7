"""A program's allocator orders the candidates, and cannot break the rules of allocation."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from keys import Identity
from node.content.placement.allocation import NotEnoughPeers, choose_allocations
from node.content.placement.custom_allocator import CustomAllocator
from node.content.placement.metric_store import Metric
from tests.support.node.tracker_rig import pin

PEERS = {name: Identity(name.encode() * 32).peer_id for name in "abc"}
NAMES = {peer: name for name, peer in PEERS.items()}
FREE = {
    peer: Metric(name="freespace", peer=peer, value=str(free), weight=free, expires=0)
    for peer, free in zip(PEERS.values(), (30, 20, 10), strict=True)
}


def holders(allocator, count: int, *, current: str = "", named: str = "") -> str:
    def hashes(names: str) -> tuple[bytes, ...]:
        return tuple(PEERS[name].multihash for name in names)

    monitor = SimpleNamespace(names=lambda: ["freespace"], latest=lambda _: FREE)
    wanted = pin(
        1,
        replication_factor_min=count,
        replication_factor_max=count,
        user_allocations=hashes(named),
    )
    metrics = {"freespace": {peer.multihash: metric for peer, metric in FREE.items()}}
    rank = CustomAllocator(allocator, monitor, NAMES.get).rank
    chosen = choose_allocations(wanted, hashes(current), metrics, rank=rank)
    return "".join(name for each in chosen for name in PEERS if PEERS[name].multihash == each)


def fullest_first(_pin, candidates):
    return sorted(candidates, key=lambda each: each.free_bytes)


def test_allocator_gets_the_default_order_and_may_change_it() -> None:
    assert "ab" == holders(lambda _, candidates: candidates, 2)
    assert "cb" == holders(fullest_first, 2)


def test_current_and_named_holders_stay_whatever_the_allocator_returns() -> None:
    def others_only(_pin, candidates):
        return fullest_first(_pin, [each for each in candidates if not each.is_holder])

    assert "ac" == holders(others_only, 2, current="a")
    assert "bc" == holders(fullest_first, 2, named="b")


@pytest.mark.parametrize(
    ("allocator", "told"),
    [
        (lambda _, found: [found[0]] * 3, "accepted only 1 of 3"),
        (lambda _, found: [each.peer_id for each in found], "must return some of the candidates"),
        (lambda _, found: [replace(found[0], peer_id="x")], "must return some of the candidates"),
        (lambda _, __: None, "the allocator failed: TypeError"),
        (lambda _, found: [found[0].tags["rack"]], "the allocator failed: KeyError: 'rack'"),
    ],
)
def test_pin_is_refused_if_the_allocator_fails(allocator, told: str) -> None:
    with pytest.raises(NotEnoughPeers, match=told):
        holders(allocator, 2)


@pytest.mark.parametrize("allocator", [lambda *_: 1 / 0, lambda *_: ["no candidate"]])
def test_failing_allocator_is_one_warning(allocator, caplog) -> None:
    rank = CustomAllocator(allocator, SimpleNamespace(names=list), NAMES.get).rank

    for _ in range(3):
        with pytest.raises(NotEnoughPeers) as raised:
            rank(pin(1), [], [PEERS["a"].multihash])

    assert [str(raised.value)] == [r.message for r in caplog.records if r.levelname == "WARNING"]
