"""The methods of a cluster for threads, and for programs without an event loop."""

from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from functools import update_wrapper
from inspect import signature
from typing import Any, Concatenate

from node.api.cluster import Cluster


def _blocking[**P, T](
    method: Callable[Concatenate[Any, P], Awaitable[T]],
) -> Callable[Concatenate[BlockingCluster, P], T]:
    """Return an async ``method`` of ``Cluster`` as a method of ``BlockingCluster``."""

    def call(self: BlockingCluster, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self._run(lambda cluster: method(cluster, *args, **kwargs))

    update_wrapper(call, method, assigned=("__name__", "__doc__"))
    return call


def _iterating[**P, T](
    method: Callable[Concatenate[Any, P], AsyncGenerator[T]],
) -> Callable[Concatenate[BlockingCluster, P], Generator[T]]:
    """Return a ``method`` of ``Cluster`` that yields items as a method of ``BlockingCluster``."""

    def call(self: BlockingCluster, /, *args: P.args, **kwargs: P.kwargs) -> Generator[T]:
        return self._iterate(lambda cluster: method(cluster, *args, **kwargs))

    update_wrapper(call, method, assigned=("__name__", "__doc__"))
    given = signature(method)
    result = given.return_annotation.replace("AsyncGenerator", "Generator").replace("]", ", None]")
    vars(call)["__signature__"] = given.replace(return_annotation=result)
    return call


class BlockingCluster(ABC):
    """The methods of :class:`Cluster`, with the same arguments, results and errors. They block."""

    pin = _blocking(Cluster.pin)
    add = _blocking(Cluster.add)
    unpin = _blocking(Cluster.unpin)
    pin_many = _iterating(Cluster.pin_many)
    unpin_many = _iterating(Cluster.unpin_many)
    get = _blocking(Cluster.get)
    pins = _iterating(Cluster.pins)
    search = _blocking(Cluster.search)
    read = _blocking(Cluster.read)
    open_file = _blocking(Cluster.open_file)
    download = _blocking(Cluster.download)
    ls = _blocking(Cluster.ls)
    search_all = _iterating(Cluster.search_all)
    status = _blocking(Cluster.status)
    peers = _blocking(Cluster.peers)
    usage = _blocking(Cluster.usage)
    add_peer = _blocking(Cluster.add_peer)
    remove_peer = _blocking(Cluster.remove_peer)
    promote_peer = _blocking(Cluster.promote_peer)
    demote_peer = _blocking(Cluster.demote_peer)
    transfer_leadership = _blocking(Cluster.transfer_leadership)
    drain = _blocking(Cluster.drain)
    cancel_drain = _blocking(Cluster.cancel_drain)
    repair = _blocking(Cluster.repair)
    rebalance = _blocking(Cluster.rebalance)
    verify = _blocking(Cluster.verify)
    watch = _iterating(Cluster.watch)

    @abstractmethod
    def _run[T](self, call: Callable[[Cluster], Awaitable[T]]) -> T:
        """Pass the :class:`Cluster` to ``call``, and return its result or raise its error."""

    @abstractmethod
    def _iterate[T](self, start: Callable[[Cluster], AsyncGenerator[T]]) -> Generator[T]:
        """Pass the :class:`Cluster` to ``start`` and yield its items. Close its generator at the end."""
