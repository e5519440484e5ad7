"""`pin_many` and `unpin_many` on a real peer: in its process, and through its HTTP API."""

import itertools
import json
import pickle
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
import trio

from node import (
    AsyncClusterClient,
    BlockingCluster,
    BlockingClusterPeer,
    ClusterClient,
    InvalidRequest,
    NotFound,
    Unfinished,
    limits,
)
from node.api.pin_names import names_of
from node.http.rest.pin_import import PinImport
from pinstate.pin import Pin, PinMode, PinType
from tests.support.node.embedded_peers import ANY_PORT, cid, local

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


def test_repeated_cid_gets_its_names_in_order_and_keeps_other_options(
    cluster: BlockingCluster,
) -> None:
    cluster.pin(cid(1), metadata={"kept": "yes"})
    items = [*(Pin.of(cid(1), name=str(number)) for number in range(5)), cid(1), cid(1)]

    assert [True] * 7 == [outcome.is_done for outcome in cluster.pin_many(items)]

    pin = cluster.unpin(cid(1), force=True)
    assert (["", *"01234"], "yes") == (list(names_of(pin)), pin.metadata["kept"])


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


def test_concurrent_lists_take_turns_and_their_wait_is_no_timeout(
    cluster: BlockingCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    running, counts = set(), []

    async def add(_self: PinImport, fields: dict[str, str], _timeout_s: float) -> None:
        running.add(fields["cid"])
        counts.append(len(running))
        await trio.sleep(0.1)
        running.remove(fields["cid"])

    def pin(number: int) -> list[str]:
        return [each.outcome for each in cluster.pin_many([cid(number)], timeout_s=0.2)]

    monkeypatch.setattr(PinImport, "add", add)
    with ThreadPoolExecutor(16) as pool:
        assert [["done"]] * 16 == list(pool.map(pin, range(16)))

    assert max(counts) <= 4


def test_search_all_yields_the_hits_of_all_pages(cluster: BlockingCluster) -> None:
    list(cluster.pin_many(Pin.of(cid(n), name=f"{'ab'[n % 2]}{n}") for n in range(10)))

    hits = cluster.search_all(name_prefix="a", page_size=2)

    assert ["a0", "a2", "a4", "a6", "a8"] == [hit.pin.name for hit in hits]


def test_repair_reports_its_progress_until_the_content_is_stored(cluster: BlockingCluster) -> None:
    list(cluster.pin_many([cid(1), cid(2)], replication=1))
    seen = []

    last = cluster.repair(wait=True, on_progress=seen.append)

    assert (2, True, last) == (last.total, last.is_done, seen[-1])
    assert 0 == cluster.repair(dry_run=True).changed


def test_rebalance_of_one_member_moves_nothing(cluster: BlockingCluster) -> None:
    list(cluster.pin_many([cid(1), cid(2)], replication=1))
    seen = []

    last = cluster.rebalance(on_progress=seen.append)

    assert (2, 0, True, last) == (last.total, last.changed_bytes, last.is_done, seen[-1])
    assert 0 == cluster.rebalance(dry_run=True).changed


def test_usage_of_a_store_has_no_limit_and_no_used_bytes(cluster: BlockingCluster) -> None:
    usage = cluster.usage()

    [member] = usage.members
    assert (cluster.peers()[0].id, None, None) == (member.id, member.limit_bytes, member.used_bytes)
    assert "store" in usage.notes[0]


def test_async_callback_is_awaited_under_trio(peer: BlockingClusterPeer) -> None:
    seen = []

    async def note(progress: object) -> None:
        await trio.lowlevel.checkpoint()
        seen.append(progress)

    async def repair() -> object:
        async with AsyncClusterClient(peer.api_url) as client:
            return await client.repair(dry_run=True, on_progress=note)

    assert trio.run(repair) == seen[-1]


def test_verify_names_a_cid_that_is_not_pinned(cluster: BlockingCluster) -> None:
    seen = []

    result = cluster.verify([cid(1)], on_progress=seen.append)

    assert (1, 1, False) == (result.checked, result.not_pinned, result.is_whole)
    assert [cid(1)] == [pin.cid for pin in result.findings]
    assert result.findings == tuple(pin for progress in seen for pin in progress.findings)
    assert cluster.verify(dry_run=True).is_whole


def test_drain_of_the_only_member_is_unfinished_and_can_be_cancelled(
    cluster: BlockingCluster, peer: BlockingClusterPeer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "MAX_CLIENT_LIST_PINS", 1)
    cluster.pin(cid(1), replication=1, wait=True)

    with pytest.raises(Unfinished, match="do not remove the member yet") as raised:
        cluster.drain(peer.peer_id, stall_timeout_s=0.1)
    [refused] = cluster.pin_many([cid(2)], replication=1, timeout_s=0.2)
    cluster.cancel_drain(peer.peer_id)
    deadline = time.monotonic() + 30  # The member publishes its metrics again in the background.
    for accepted in cluster.pin_many(itertools.repeat(cid(2)), replication=1):
        if accepted.is_done or time.monotonic() > deadline:
            break

    assert (1, False, True) == (raised.value.progress.stuck, refused.is_done, accepted.is_done)
