"""The relayed pairs and the fault tolerance, also against a search of all cases."""

from itertools import combinations
from random import Random

import pytest

from node.consensus import topology
from node.consensus.topology import Topology, relayed_pairs
from node.rpc.methods import PEER_REPORT
from node.rpc.peer_report import MAX_CIRCUITS, PeerReport, RelayReport, encode_report
from raft_over_libp2p.errors import MalformedMessage
from tests.support.node.circuits import relay_report_of


def reported(members, direct, relays, rng):
    """Return the topology that the members report if only the pairs ``direct`` can dial each other."""
    circuits = {}
    for a, b in combinations(members, 2):
        if {a, b} not in direct and (
            able := [r for r in relays if {a, r} in direct and {b, r} in direct]
        ):
            circuits[a, b] = rng.choice(able)
    links = {
        a: {b: {a, b} in direct or (min(a, b), max(a, b)) in circuits for b in members if b != a}
        for a in members
    }
    reports = {m: relay_report_of(m, circuits, is_enabled=m in relays) for m in members}
    return Topology(members, links, reports)


def true_tolerance(members, voters, direct, relays):
    def survives(lost):
        def reaches(a, b):
            through = ({a, r} in direct and {b, r} in direct for r in set(relays) - lost)
            return a == b or {a, b} in direct or any(through)

        left = set(voters) - lost
        return any(sum(reaches(a, b) for b in left) > len(voters) / 2 for a in left)

    count = 0
    while all(survives(set(lost)) for lost in combinations(members, count + 1)):
        count += 1
    return count


@pytest.mark.slow
@pytest.mark.parametrize("may_search", [True, False])
def test_tolerance_is_exact_and_never_too_high_without_the_search(may_search, monkeypatch):
    if not may_search:
        monkeypatch.setattr(topology, "_MAX_STEPS", 0)
    seen = set()
    for seed in range(1000):
        rng = Random(seed)
        members = "abcdefghi"[: rng.randint(1, 9)]
        voters = rng.sample(members, rng.randint(1, len(members)))
        relays, density = rng.sample(members, rng.randint(0, len(members))), rng.uniform(0.3, 1)
        direct = {frozenset(pair) for pair in combinations(members, 2) if rng.random() < density}

        found = reported(members, direct, relays, rng).tolerance(voters, len(voters) // 2 + 1)

        true = true_tolerance(members, voters, direct, relays)
        assert found == true if may_search else found <= true, seed
        seen.add(found)
    assert seen >= {0, 1, 2, 3}


@pytest.mark.parametrize(("public", "tolerance"), [(1, 0), (3, 2), (31, 15)])
def test_large_cluster_survives_the_loss_of_all_relays_but_one(public, tolerance):
    members = [f"{n:02}" for n in range(31)]
    relays = members[:public]
    direct = {frozenset((relay, each)) for relay in relays for each in members if each != relay}

    assert tolerance == reported(members, direct, relays, Random(0)).tolerance(members, 16)


def test_report_of_the_relay_counts_only_for_members_without_their_own():
    hub = RelayReport(carried=(("a", "b"), ("c", "b"), ("b", "stranger"), ("b", "b")))

    assert {("b", "c"): "h"} == relayed_pairs("abch", {"h": hub, "a": RelayReport()})


def test_report_carries_a_limited_number_of_circuits():
    def sent(relay):
        report = PeerReport(has_ipfs=False, is_disk_full=False, leader=None, relay=relay)
        return PEER_REPORT.reply.decode(encode_report(report)).relay

    relay = RelayReport(is_enabled=True, relayed={"a": "h"}, carried=(("b", "c"),))
    assert (relay, None) == (sent(relay), sent(None))
    for too_large in (
        RelayReport(carried=(("a", "b"),) * (MAX_CIRCUITS + 1)),
        RelayReport(relayed={str(n): "h" for n in range(MAX_CIRCUITS + 1)}),
        RelayReport(relayed={"a": "h" * 129}),
    ):
        with pytest.raises(MalformedMessage):
            sent(too_large)


@pytest.mark.parametrize(("down", "tolerance"), [("", 1), ("r", 0)])
def test_relay_that_is_down_connects_nobody(down, tolerance):
    reports = {member: relay_report_of(member, {("a", "b"): "r"}) for member in "ab"}

    assert tolerance == Topology("abcr", {}, reports, down).tolerance("abc", 2)
