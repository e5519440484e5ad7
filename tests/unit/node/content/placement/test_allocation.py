"""Which peers hold a pin, and which member is responsible for it."""

import json
import re
from collections import Counter
from collections.abc import Mapping
from typing import Any

import pytest

from keys.identity import Identity
from keys.peer_id import PeerID
from node.content.placement.allocation import (
    CannotAllocate,
    NotEnoughPeers,
    choose_allocations,
    nearest_peers,
)
from node.content.placement.metric_store import Metric
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from tests.support.paths import VECTORS

RECORDED = VECTORS / "fixtures/ipfs-cluster"
A, B, C, D = (bytes([number]) * 4 for number in range(4))
ANY_PEER = Identity(bytes(32)).peer_id


def _pin(low: int, high: int, *, cid: bytes = b"cid", named: tuple[bytes, ...] = ()) -> Pin:
    return Pin(
        cid=cid, replication_factor_min=low, replication_factor_max=high, user_allocations=named
    )


def _metric(value: object, weight: int = 0, *, is_partitionable: bool = False) -> Metric:
    return Metric(
        name="",
        peer=ANY_PEER,
        value=str(value),
        expires=0,
        weight=weight,
        is_partitionable=is_partitionable,
    )


def _metrics(space: Mapping[bytes, int], groups: Mapping[bytes, str]):
    """Return metrics as Go's ``tag:group`` and ``freespace``."""
    return {
        "tag:group": {peer: _metric(v, is_partitionable=True) for peer, v in groups.items()},
        "freespace": {peer: _metric(size, size) for peer, size in space.items()},
    }


def _free_space(space: Mapping[bytes, int]):
    return _metrics(space, dict.fromkeys(space, "default"))


VECTORS_OF_GO = json.loads((RECORDED / "allocations.json").read_text())
"""Computed by ipfs-cluster 1.1.6's own code."""


def _choose(vector: dict[str, Any]) -> list[str]:
    named = tuple(peer.encode() for peer in vector["user_allocations"])
    chosen = choose_allocations(
        _pin(vector["rmin"], vector["rmax"], named=named),
        [peer.encode() for peer in vector["current_allocations"]],
        _metrics(
            {peer.encode(): size for peer, size in vector["freespace"].items()},
            {peer.encode(): group for peer, group in vector["tag:group"].items()},
        ),
        excluded=[peer.encode() for peer in vector["blacklist"]],
    )
    return [peer.decode() for peer in chosen]


def _merit(vector: dict[str, Any], peers: list[str]) -> tuple[int, int]:
    """Return a higher value for more named holders, and then for fewer holders that share a group."""
    groups = Counter(vector["tag:group"].get(peer) for peer in peers)
    return len(set(peers) & set(vector["user_allocations"])), -sum(n * n for n in groups.values())


def test_allocations_are_those_of_go_unless_it_ignores_a_name_or_a_group() -> None:
    vectors = [vector for vector in VECTORS_OF_GO if "error" not in vector]
    better = 0
    for vector in vectors:
        chosen, is_unchanged = _choose(vector), vector.get("unchanged")
        of_go = vector["current_allocations"] if is_unchanged else vector["kept"] + vector["new"]
        if set(chosen) != set(of_go):
            better += 1
            assert _merit(vector, chosen) > _merit(vector, of_go), vector
        elif is_unchanged or not (vector["kept"] or vector["user_allocations"]):
            assert of_go == chosen, vector
        else:  # Go keeps current peers in any order.
            assert vector["kept"] == sorted(chosen[: vector["kept_number"]]), vector

    assert (100, 13) == (len(vectors), better)


@pytest.mark.parametrize(
    ("count", "current", "named", "expected"),
    [
        pytest.param(2, (), (), (A, C), id="new pin"),
        pytest.param(2, (B,), (), (B, C), id="kept holder"),
        pytest.param(2, (), (B,), (B, C), id="named holder"),
        pytest.param(2, (A, B, D), (), (A, D), id="lower factor"),
        pytest.param(2, (A, C), (D,), (A, D), id="named holder replaces one of its group"),
        pytest.param(2, (A, C), (A, B), (A, B), id="names override groups"),
        pytest.param(1, (A,), (D,), (D,), id="move"),
        pytest.param(1, (D, A), (D,), (D,), id="repeated move"),
        pytest.param(1, (D,), (A, D), (D,), id="more names than holders"),
        pytest.param(1, (A,), (b"down",), (A,), id="named peer takes no pins"),
    ],
)
def test_names_and_groups_count_for_every_holder(count, current, named, expected) -> None:
    metrics = _metrics({A: 4, B: 3, C: 2, D: 1}, {A: "east", B: "east", C: "west", D: "west"})

    assert expected == choose_allocations(_pin(count, count, named=named), current, metrics)


def test_second_level_of_groups_counts_for_a_kept_holder() -> None:
    racks = _metrics({}, {A: "1", B: "1", C: "2"})["tag:group"]
    regions = _free_space({A: 3, B: 2, C: 1})
    metrics = {"region": regions["tag:group"], "rack": racks, "freespace": regions["freespace"]}

    assert (A, C) == choose_allocations(_pin(2, 2), [A], metrics)


def test_errors_are_those_of_go() -> None:
    vectors = [vector for vector in VECTORS_OF_GO if "error" in vector]
    assert 50 == len(vectors)
    for vector in vectors:
        text = re.escape(vector["error"].removesuffix("See logs for more info."))
        with pytest.raises(NotEnoughPeers, match=text):
            _choose(vector)


def test_pin_for_all_peers_has_no_allocations() -> None:
    assert () == choose_allocations(_pin(-1, -1, named=(A,)), [A], _free_space({}))


def test_peer_that_the_user_named_stays_when_others_are_dropped() -> None:
    space = _free_space({A: 1, B: 1, C: 1})

    assert (C,) == choose_allocations(_pin(1, 1, named=(C,)), [A, B, C], space)


def test_pins_are_spread_over_peers_with_equal_free_space() -> None:
    space = _free_space({A: 5, B: 5, C: 5, D: 4})
    pins = [_pin(1, 1, cid=raw_sha256_cid(bytes([number]))) for number in range(120)]

    holders = Counter(choose_allocations(pin, (), space)[0] for pin in pins)

    assert {A, B, C} == set(holders)
    assert min(holders.values()) > 25


def test_error_says_why_there_are_too_few_candidates() -> None:
    with pytest.raises(
        CannotAllocate, match="with a working IPFS daemon that publishes tag:group, f"
    ):
        choose_allocations(_pin(1, 1), [], _metrics({}, {A: "default"}))


def test_responsible_member_is_that_of_go() -> None:
    """Computed by ipfs-cluster 1.1.6's own ``distanceChecker``."""
    vectors = json.loads((RECORDED / "responsible-peers.json").read_text())
    assert 60 == len(vectors)
    for vector in vectors:
        members = [PeerID.parse(t) for t in vector["members"] if t != vector.get("alerted_peer")]
        order = nearest_peers(bytes.fromhex(vector["cid_bytes"]), [p.multihash for p in members])

        assert vector["responsible"] == [str(PeerID.from_bytes(order[0]))], vector
