"""The moves of a rebalance, for random clusters and for single rules."""

from collections import Counter
from dataclasses import dataclass, field
from itertools import count
from random import Random

import pytest

from node.content.placement.allocation import Rank
from node.content.placement.balance import TOLERANCE, Balance
from node.content.placement.metric_store import Metric
from node.content.placement.planner import Candidates
from node.space.room import Copy, Room
from pinstate.pin import Pin
from tests.support.node.cluster_fakes import OWN

A, B, C, D = b"a", b"b", b"c", b"d"


@dataclass
class Cluster:
    limits: dict[bytes, int]
    pins: list[tuple[int, list[bytes]]]
    groups: dict[bytes, str] = field(default_factory=dict)
    free: dict[bytes, int] = field(default_factory=dict)
    hidden: dict[bytes, int] = field(default_factory=dict)
    rank: Rank | None = None

    def loads(self) -> Counter[bytes]:
        return sum((Counter(dict.fromkeys(held, size)) for size, held in self.pins), Counter())

    def rebalance(self) -> int:
        """Return the moved bytes."""
        groups = {
            member: Metric(
                name="",
                peer=OWN,
                value=self.groups.get(member, ""),
                expires=0,
                is_partitionable=True,
            )
            for member in self.limits
        }
        metrics = {"tag:group": groups}
        candidates = Candidates(set(self.limits), metrics, self.rank, metrics)
        self.balance = Balance(self.limits, self.loads(), candidates, Room(self.free), self.hidden)
        before, is_direct = [set(held) for _, held in self.pins], True
        for passes in count():
            assert passes < 16
            moves = 0
            for (size, held), old in zip(self.pins, before, strict=True):
                copy = Copy(size, b"", is_recursive=False)
                for source, target in self.balance.options(held, size, Pin, is_direct=is_direct):
                    if self.balance.move(source, target, copy, needs_room=target not in old):
                        held[:], moves = [*(m for m in held if m != source), target], moves + 1
                        break
            if not (moves or is_direct):
                break
            is_direct = bool(moves)
        pairs = zip(self.pins, before, strict=True)
        return sum(size * len(set(held) - old) for (size, held), old in pairs)


def pins_on(holders: bytes, pins: int, size: int = 10) -> list[tuple[int, list[bytes]]]:
    return [(size, [bytes([letter]) for letter in holders]) for _ in range(pins)]


@pytest.mark.parametrize("seed", range(60))
def test_members_end_near_their_shares_with_few_moves_and_then_nothing_moves(seed: int) -> None:
    rng = Random(seed)
    limits = {bytes([n]): rng.randint(10**6, 2 * 10**6) for n in range(rng.randint(5, 8))}
    old, copies = list(limits)[: -rng.randint(1, 2)], rng.randint(1, 2)
    sizes = [round(rng.lognormvariate(5, 1)) + 1 for _ in range(rng.choice([8, 60, 300]))]
    cluster = Cluster(limits, [(size, rng.sample(old, copies)) for size in sizes])
    shares = {m: copies * sum(sizes) * n / sum(limits.values()) for m, n in limits.items()}
    excess = sum(max(0, load - shares[m]) for m, load in cluster.loads().items())

    moved = cluster.rebalance()

    for member, share in shares.items():
        assert abs(cluster.loads()[member] - share) <= max(TOLERANCE * share, *sizes)
    assert moved <= excess + 2 * max(sizes)
    assert all(copies == len(set(held)) for _, held in cluster.pins)
    assert 0 == cluster.rebalance()


def test_members_within_a_tenth_of_their_shares_keep_their_pins() -> None:
    assert 0 == Cluster({A: 1, B: 1}, pins_on(b"a", 109) + pins_on(b"b", 91)).rebalance()


def test_others_become_even_if_one_member_cannot_get_its_share() -> None:
    cluster = Cluster({A: 100, B: 100, C: 10_000}, pins_on(b"ac", 100))
    cluster.rebalance()
    assert (1000, True) == (cluster.loads()[C], 470 <= cluster.loads()[B] <= 500)
    assert 0 == cluster.rebalance()


def test_no_copy_joins_the_group_of_the_other_copy() -> None:
    groups = {A: "east", B: "west", C: "east"}
    cluster = Cluster(dict.fromkeys(groups, 1), pins_on(b"ab", 100), groups)
    cluster.rebalance()
    assert (1000, True) == (cluster.loads()[B], cluster.loads()[C] >= 470)


def test_allocator_chooses_among_the_members_with_too_little() -> None:
    def rank(_pin: Pin, _holders: list[bytes], others: list[bytes]) -> list[bytes]:
        return [each for each in others if each != B]

    cluster = Cluster(dict.fromkeys([A, B, C], 1), pins_on(b"a", 90), rank=rank)
    cluster.rebalance()
    assert {A, C} == cluster.loads().keys()


def test_member_with_garbage_gets_only_what_fits_and_the_rest_is_missing() -> None:
    cluster = Cluster({A: 1000, B: 1000}, pins_on(b"a", 100), free={B: 205})
    assert (200, 295) == (cluster.rebalance(), cluster.balance.missing_bytes)


def test_room_is_missing_once_if_a_run_fills_a_member_that_has_its_share() -> None:
    def rank(_pin: Pin, _holders: list[bytes], others: list[bytes]) -> list[bytes]:
        return [each for each in others if each != C]

    limits = {A: 1000, B: 1000, C: 2000}
    cluster = Cluster(limits, pins_on(b"a", 10, size=100), free={B: 330}, rank=rank)
    assert (300, 70) == (cluster.rebalance(), cluster.balance.missing_bytes)

    cluster.free = {B: 30}  # The operator's own pins take the rest, so no collection helps.
    assert (0, 0) == (cluster.rebalance(), cluster.balance.missing_bytes)


def test_no_room_is_missing_for_a_pin_that_exceeds_the_limit_of_an_empty_member() -> None:
    cluster = Cluster({A: 10_000, B: 100}, pins_on(b"a", 80, size=120), free={B: 100})
    assert (0, 0) == (cluster.rebalance(), cluster.balance.missing_bytes)


@pytest.mark.slow
def test_run_that_misses_no_room_leaves_nothing_for_a_second_run() -> None:
    """The new holders have all blocks as garbage, so the moves leave their free space as it was."""
    for seed in range(300):
        rng = Random(seed)
        limits = {member: rng.randint(1500, 4000) for member in (A, B, C, D)}
        pins = [(rng.randint(20, 300), [A, C][: rng.randint(1, 2)]) for _ in range(10)]
        cluster = Cluster(limits, pins, groups={member: rng.choice("xy") for member in limits})
        cluster.free = {member: rng.randint(300, 1000) for member in (B, D)}
        cluster.rebalance()
        assert cluster.balance.missing_bytes or not cluster.rebalance(), seed


def test_pins_of_unknown_size_keep_copies_away_but_move_none() -> None:
    pins = pins_on(b"a", 50) + pins_on(b"b", 10)
    assert 0 == Cluster({A: 1000, B: 1000}, pins, hidden={B: 900}).rebalance()


def test_full_member_does_not_fall_so_low_that_it_needs_pins_after_its_collection() -> None:
    pins = pins_on(b"a", 1, size=1) + pins_on(b"a", 12, size=500)
    cluster = Cluster({A: 5_500, B: 300_000}, pins, free={A: 0})
    cluster.rebalance()
    assert (500, 0) == (cluster.loads()[A], cluster.balance.missing_bytes)
    cluster.free = {}
    assert 0 == cluster.rebalance()
