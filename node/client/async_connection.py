"""A connection of httpx that looks up names without the threads of the event loop."""

from __future__ import annotations

from functools import partial
from typing import Any

import anyio
import httpcore
import httpx

from raft_over_libp2p.host.resolver import Resolver, first_connection


class AsyncConnection(httpx.AsyncHTTPTransport):
    """Takes the arguments of httpx's transport after ``resolver``."""

    def __init__(self, resolver: Resolver, **options: Any) -> None:  # noqa: ANN401
        super().__init__(**options)
        if options.get("uds") is None:
            # httpx has no argument for the backend of its pool.
            pool = self._pool
            pool._network_backend = _Backend(resolver, pool._network_backend)  # noqa: SLF001


class _Backend(httpcore.AsyncNetworkBackend):
    """Passes only IP addresses to httpcore's own backend."""

    def __init__(self, resolver: Resolver, backend: httpcore.AsyncNetworkBackend) -> None:
        self._resolver = resolver
        self._backend = backend

    async def connect_tcp(
        self,
        host: str,
        port: int,
        timeout: float | None = None,  # noqa: ASYNC109 - httpcore's interface
        local_address: str | None = None,
        socket_options: Any = None,  # noqa: ANN401
    ) -> httpcore.AsyncNetworkStream:
        connect = partial(
            self._backend.connect_tcp,
            port=port,
            local_address=local_address,
            socket_options=socket_options,
        )
        with anyio.move_on_after(timeout):
            try:
                addresses = await self._resolver.addresses(host)
            except OSError as error:
                raise httpcore.ConnectError(error) from error
            return await first_connection(addresses, connect, httpcore.ConnectError)
        raise httpcore.ConnectTimeout
