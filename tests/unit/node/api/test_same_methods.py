"""All peers and clients have the methods of ``Cluster``."""

import inspect

import pytest

from node import (
    AsyncClusterClient,
    AsyncioClusterPeer,
    BlockingCluster,
    BlockingClusterPeer,
    Cluster,
    ClusterClient,
    ClusterPeer,
)

ASYNC = [ClusterPeer, AsyncioClusterPeer, AsyncClusterClient]
BLOCKING = [BlockingClusterPeer, ClusterClient]
METHODS = [name for name in dir(Cluster) if not name.startswith("_")]


@pytest.mark.parametrize("kind", ASYNC + BLOCKING)
def test_peer_or_client_has_each_method_of_cluster_with_the_same_arguments(kind: type) -> None:
    def arguments(owner: type, name: str) -> list[tuple[object, ...]]:
        parameters = inspect.signature(getattr(owner, name)).parameters.values()
        return [(each.name, each.kind, each.default) for each in parameters]

    assert [] == [name for name in METHODS if not hasattr(kind, name)]
    for name in METHODS:
        assert arguments(Cluster, name) == arguments(kind, name), name


@pytest.mark.parametrize("kind", ASYNC + BLOCKING)
def test_peer_or_client_is_a_concrete_subclass_of_its_interface(kind: type) -> None:
    assert issubclass(kind, Cluster if kind in ASYNC else BlockingCluster)
    assert not inspect.isabstract(kind)


@pytest.mark.parametrize("name", METHODS)
def test_method_of_a_blocking_cluster_is_not_async(name: str) -> None:
    method = getattr(BlockingCluster, name)
    assert not inspect.iscoroutinefunction(method)
    assert not inspect.isasyncgenfunction(method)


@pytest.mark.parametrize("kind", [AsyncioClusterPeer, AsyncClusterClient])
def test_peer_or_client_implements_each_primitive_that_the_trio_peer_does(kind: type) -> None:
    def implemented(owner: type) -> set[str]:
        names = (name for name in dir(Cluster) if inspect.isfunction(getattr(Cluster, name)))
        return {name for name in names if getattr(owner, name) is not getattr(Cluster, name)}

    assert implemented(ClusterPeer.__base__) <= implemented(kind)
