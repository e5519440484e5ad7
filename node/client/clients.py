"""``ClusterClient`` and ``AsyncClusterClient``."""

from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from typing import Self

from node import limits
from node.api.blocking import BlockingCluster
from node.api.cluster import Cluster
from node.api.without_loop import iterate_now, run_now
from node.client.async_transport import AsyncTransport
from node.client.http_cluster import Certificate, HTTPCluster
from node.client.transport import BlockingTransport


class ClusterClient(BlockingCluster):
    """A client of a running cluster, for any number of threads. A context manager.

    A call goes to the next address if a daemon is down or has no leader. A change that may have been
    made is not sent again. The exceptions are ``pin_many``, ``unpin_many``, ``drain``, ``repair`` and
    ``rebalance``, which repeat it for up to ``timeout_s``, because that is harmless.

    Args:
        addresses: The HTTP APIs of Python or Go daemons of one cluster, as URLs, ``host:port`` or
            multiaddrs such as ``/unix/run/cluster.sock``. The default is
            ``127.0.0.1:9094``.
        basic_auth: User and password.
        certificate: The file with the only certificate to trust, or an ``ssl.SSLContext``. All
            addresses then use HTTPS. By default, an ``https`` URL needs a certificate of an authority
            that certifi, the system or ``SSL_CERT_FILE`` lists.
        timeout_s: The default for each call, and the time for which ``watch`` tries to reconnect.

    """

    def __init__(
        self,
        *addresses: str,
        basic_auth: tuple[str, str] | None = None,
        certificate: Certificate | None = None,
        timeout_s: float = limits.CLUSTER_CALL_S,
    ) -> None:
        self._cluster = HTTPCluster(
            BlockingTransport, addresses, basic_auth, certificate, timeout_s
        )

    def close(self) -> None:
        """Close the connections. Later calls raise NotDone."""
        run_now(self._cluster.aclose())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _run[T](self, call: Callable[[Cluster], Awaitable[T]]) -> T:
        return run_now(call(self._cluster))

    def _iterate[T](self, start: Callable[[Cluster], AsyncGenerator[T]]) -> Generator[T]:
        return iterate_now(start(self._cluster))


class AsyncClusterClient(HTTPCluster):
    """:class:`ClusterClient` for asyncio and trio, with the same arguments. An async context manager."""

    def __init__(
        self,
        *addresses: str,
        basic_auth: tuple[str, str] | None = None,
        certificate: Certificate | None = None,
        timeout_s: float = limits.CLUSTER_CALL_S,
    ) -> None:
        super().__init__(AsyncTransport, addresses, basic_auth, certificate, timeout_s)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()
