"""`pin_many` and `unpin_many` on a real peer: in its process, and through its HTTP API."""

from __future__ import annotations

import itertools
import json
import pickle
import threading
from collections.abc import Iterator
from contextlib import closing

import pytest

from node import (
    BlockingCluster,
    BlockingClusterPeer,
    ClusterClient,
    InvalidRequest,
    NotFound,
    limits,
)
from pinstate.pin import Pin, PinMode, PinType
from tests.node.embedding.peers import ANY_PORT, cid, local

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def peer(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BlockingClusterPeer]:
    with BlockingClusterPeer.open(tmp_path_factory.mktemp("peer"), **local(api=ANY_PORT)) as peer:
        yield peer


@pytest.fixture(params=["peer", "client"])
def cluster(request: pytest.FixtureRequest, peer: BlockingClusterPeer) -> Iterator[BlockingCluster]:
    with ClusterClient(peer.api_url) as client:
        yield peer if request.param == "peer" else client
    assert all(outcome.is_done for outcome in peer.unpin_many(peer.pins()))


def test_bad_items_do_not_hide_the_others(cluster: BlockingCluster) -> None:
    items = [
        "zzz",
        cid(1),
        None,
        Pin.of(cid(2), name="n" * 10_000),
        Pin.of(cid(3), metadata={"k": "v" * 100_000}),
        Pin.of(cid(4), replication_factor_min=2, replication_factor_max=2),
        Pin.of(cid(5)).replace(type=PinType.SHARD),
        Pin.of(cid(6), metadata={"k": 1}),
        f"/ipfs/{cid(7)}/needs-kubo",
        f"/ipfs/{cid(8)}",
    ]

    outcomes = list(cluster.pin_many(items))

    texts = ["zzz", cid(1), "None", *map(cid, range(2, 7)), *items[-2:]]
    assert texts == [each.cid for each in outcomes]
    assert ["not-done", "done", *["not-done"] * 7, "done"] == [each.outcome for each in outcomes]
    assert {cid(1), cid(8)} == {pin.cid_text for pin in cluster.pins()}
    assert isinstance(outcomes[0].error, InvalidRequest)
    copy = pickle.loads(pickle.dumps(outcomes[0]))  # noqa: S301 - our own bytes
    assert "is not a CID" in json.dumps(copy.to_json())


def test_pins_have_their_own_options_and_the_common_ones(cluster: BlockingCluster) -> None:
    own = Pin.of(cid(2), name="own", metadata={"b": "2"}, mode=PinMode.DIRECT)
    own = own.replace(replication_factor_min=2, replication_factor_max=3)
    common = {"name": "all", "metadata": {"a": "1"}, "replication": 1, "expire_in_s": 3600}

    assert all(outcome.is_done for outcome in cluster.pin_many([cid(1), own], **common))

    pins = [cluster.get(cid(1)), cluster.get(cid(2))]
    assert [
        ("all", {"a": "1"}, PinMode.RECURSIVE, 1, True),
        ("own", {"a": "1", "b": "2"}, PinMode.DIRECT, 1, True),
    ] == [
        (p.name, dict(p.metadata), p.mode, p.replication_factor_max, bool(p.expire_at))
        for p in pins
    ]


def test_repeated_cid_ends_with_its_last_name_and_keeps_other_options(
    cluster: BlockingCluster,
) -> None:
    cluster.pin(cid(1), metadata={"kept": "yes"})
    items = [*(Pin.of(cid(1), name=str(number)) for number in range(5)), cid(1), cid(1)]

    assert [True] * 7 == [outcome.is_done for outcome in cluster.pin_many(items)]

    pin = cluster.get(cid(1))
    assert ("4", {"kept": "yes"}) == (pin.name, dict(pin.metadata))


def test_unpin_many_tells_which_cids_were_not_pinned(cluster: BlockingCluster) -> None:
    removed, absent = cluster.unpin_many([cluster.pin(cid(1)), cid(2)])

    assert (True, "not-done", NotFound) == (removed.is_done, absent.outcome, type(absent.error))
    assert [] == list(cluster.pins())


def test_endless_generator_is_read_outside_of_the_peers_thread_and_only_as_needed(
    cluster: BlockingCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "MAX_CLIENT_LIST_PINS", 10)
    readers = []

    def endless() -> Iterator[str]:
        for number in itertools.count():
            readers.append(threading.current_thread())
            yield cid(number)

    with closing(cluster.pin_many(endless())) as outcomes:
        assert all(outcome.is_done for outcome in itertools.islice(outcomes, 15))

    assert "raft" not in {thread.name for thread in readers}
    assert 15 <= len(readers) == len(list(cluster.pins())) < 25
