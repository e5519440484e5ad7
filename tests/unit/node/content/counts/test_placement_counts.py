"""The counts that follow the changes of a pinset equal those of a full scan."""

from collections import Counter
from random import Random

import pytest
import trio

from node.content.counts.pinset_versions import Versions, changed_pins
from node.content.counts.placement_counts import PlacementCounts
from node.content.placement.pin_placement import Placement, placement_in
from pinstate.log_op import LogOp
from pinstate.pin import PinType
from pinstate.pin_protobuf import encode_pin
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Consensus
from tests.support.node.watched_pins import numbered_pins

HOLDERS = [peer.multihash for peer in (OWN, OTHER, THIRD)]
PINS = numbered_pins(30)


def _write(consensus: Consensus, rng: Random) -> None:
    pin = rng.choice(PINS).replace(
        allocations=tuple(rng.sample(HOLDERS, rng.randrange(3))),
        replication_factor_min=rng.choice((-1, 1)),
        replication_factor_max=rng.choice((1, 2)),
        type=rng.choice((PinType.DATA, PinType.META)),
        name=rng.choice("ab"),
    )
    consensus._log(LogOp.unpin(pin) if rng.random() < 0.3 else LogOp.pin(pin), None)
    if rng.random() < 0.02:
        consensus.changes().add(None)


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "most_placements"), [(1, 1000), (2, 12), (3, 2)])
async def test_counts_follow_random_writes(
    autojump_clock, monkeypatch, seed: int, most_placements: int
) -> None:
    monkeypatch.setattr("node.content.counts.placement_counts.MAX_PLACEMENTS", most_placements)
    for name, value in {"MAX_WRITTEN_PINS": 10, "PAGE_PINS": 7, "_LOOKUP_PINS": 3}.items():
        monkeypatch.setattr(f"node.content.counts.pinset_versions.{name}", value)
    rng, consensus, counts = Random(seed), Consensus(), PlacementCounts()
    versions = Versions(consensus)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(versions.run)
        await trio.sleep(1)
        for _ in range(100):
            version, found = versions.now(), Counter[Placement]()
            for batch in counts.count(version):
                found.update(dict(batch))
                if rng.random() < 0.3:
                    _write(consensus, rng)
                    await trio.sleep(rng.choice((0, 2)))
                if rng.random() < 0.01:
                    break  # The count is cancelled.
            else:
                assert Counter(map(placement_in, map(encode_pin, version.state.list()))) == found
            for _ in range(rng.randrange(12)):
                _write(consensus, rng)
            later = versions.now()
            differing = sum(version.state.get(pin.cid) != later.state.get(pin.cid) for pin in PINS)
            assert differing == sum(map(len, changed_pins(version, later)))
        nursery.cancel_scope.cancel()


async def test_member_that_stops_counting_lets_go_of_its_last_pinset(autojump_clock) -> None:
    """The same few pins are written again and again, so the set of written CIDs stays small."""
    rng, consensus, counts = Random(1), Consensus(), PlacementCounts()
    versions, held = Versions(consensus), []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(versions.run)
        await trio.sleep(1)
        list(counts.count(versions.now()))
        for _ in range(3):
            for _ in range(100):
                consensus._log(LogOp.pin(rng.choice(PINS)), None)
            versions.now()
            counts.forget_outdated()
            held.append(len(versions._in_use))
        nursery.cancel_scope.cancel()

    assert held == [1, 1, 0]
