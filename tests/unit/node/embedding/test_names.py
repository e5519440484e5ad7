"""The names of a pin on a real peer: in its process, and through its HTTP API."""

import pytest

from node import BlockingClusterPeer, ClusterClient, InvalidRequest, NotDone, NotFound
from tests.support.node.embedded_peers import ANY_PORT, cid, local

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def peer(tmp_path_factory):
    with BlockingClusterPeer.open(tmp_path_factory.mktemp("peer"), **local(api=ANY_PORT)) as peer:
        yield peer


@pytest.fixture(params=["peer", "client"])
def cluster(request, peer):
    with ClusterClient(peer.api_url) as client:
        yield peer if request.param == "peer" else client
    assert [] == list(peer.pins())


def names(cluster) -> list[str]:
    return [hit.pin.name for hit in cluster.search(name_prefix="job").hits]


def test_content_goes_with_its_last_name(cluster) -> None:
    cluster.pin(cid(1), name="job-a")
    cluster.pin(cid(1), name="job-b", expire_in_s=3600)
    assert cluster.pin(cid(1), name="job-c").expire_at is None

    with pytest.raises(NotDone, match='"job-a", "job-b", "job-c"'):
        cluster.unpin(cid(1))
    with pytest.raises(NotFound, match='under the name "job-d"'):
        cluster.unpin(cid(1), name="job-d")
    with pytest.raises(InvalidRequest):
        cluster.unpin(cid(1), name="job-a", force=True)
    removed = cluster.unpin(cid(1), name="job-b", wait=True, timeout_s=20)
    assert ("job-b", True, ["job-a", "job-c"]) == (
        removed.name,
        bool(removed.expire_at),
        names(cluster),
    )
    for name in names(cluster):
        cluster.unpin(cid(1), name=name)


def test_lists_keep_names_and_bring_removed_ones_back(cluster) -> None:
    for name, keeps in ("job-a", False), ("job-b", False), ("job-c", True):
        assert all(each.is_done for each in cluster.pin_many([cid(1)], name=name, keep_names=keeps))
    [refused] = cluster.unpin_many([cid(1)])
    assert ("not-done", ["job-a", "job-b", "job-c"]) == (refused.outcome, names(cluster))

    removed = [cluster.unpin(cid(1), name="job-a"), cluster.unpin(cid(1), force=True)]
    assert all(each.is_done for each in cluster.pin_many(removed))

    assert ["job-a", "job-b", "job-c"] == names(cluster)
    assert all(each.is_done for each in cluster.unpin_many(cluster.search_all(name_prefix="job")))


def test_result_of_a_pin_stands_for_only_its_name(cluster) -> None:
    first = cluster.pin(cid(1), name="job-a")
    second = cluster.pin(cid(1), name="job-b", expire_in_s=3600)
    assert (("job-b", True), "job-a") == (
        (second.name, bool(second.expire_at)),
        cluster.get(cid(1)).name,
    )

    with pytest.raises(NotDone, match="has the names"):
        cluster.unpin(cluster.get(cid(1)))
    cluster.unpin(first)
    with pytest.raises(NotFound):
        cluster.unpin(first)

    assert (["not-done"], ["job-b"]) == (
        [each.outcome for each in cluster.unpin_many([first])],
        names(cluster),
    )
    cluster.unpin(second)


def test_call_without_a_name_takes_over_no_expiry_and_sets_none(cluster) -> None:
    cluster.pin(cid(1), name="job-a", expire_in_s=3600)

    with pytest.raises(NotDone, match="has no name"):
        cluster.pin(cid(1), expire_in_s=60)
    [refused] = cluster.pin_many([cid(1)], replication=-1)
    [done] = cluster.pin_many([cid(1)])

    assert (False, True, None) == (refused.is_done, done.is_done, cluster.get(cid(1)).expire_at)
    cluster.unpin(cid(1), force=True)
