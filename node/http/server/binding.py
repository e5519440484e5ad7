"""Opens, describes and closes the listening sockets of an HTTP server."""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self, TypeAlias

from node.config.endpoint import Endpoint, TCPEndpoint, UnixEndpoint, parse_endpoint
from node.http.server import unix_socket
from raft_over_libp2p.host.resolver import Resolver

Address: TypeAlias = tuple[str, int | None]
"""An IP address and a port, or a path and None, as ``server`` in ASGI's scope."""
Hosts: TypeAlias = Mapping[str, str | OSError]
"""The IP address of each multiaddr, or the error of its lookup."""

_BACKLOG: Final = 256


@dataclass(frozen=True, slots=True)
class Binding:
    """A listening socket."""

    socket: socket.socket
    address: Address

    @classmethod
    def listen(cls, endpoint: Endpoint, host: str | OSError | None = None) -> Self:
        """Listen at ``endpoint``, or raise OSError. Port 0 means any free port.

        ``host`` is the result of :func:`look_up_hosts` for ``endpoint``.
        """
        if isinstance(host, OSError):
            raise host
        if isinstance(endpoint, UnixEndpoint):
            family = socket.AF_UNIX
        else:
            family = socket.AF_INET6 if endpoint.is_ipv6 else socket.AF_INET
        bound = socket.socket(family, socket.SOCK_STREAM)
        try:
            if isinstance(endpoint, UnixEndpoint):
                unix_socket.listen_at(bound, Path(endpoint.path), _BACKLOG)
                return cls(bound, (endpoint.path, None))
            bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            # A tuple of host and port would lose the zone of an IPv6 address.
            bound.bind(socket.getaddrinfo(host or endpoint.host, endpoint.port, family)[0][4])
            bound.listen(_BACKLOG)
        except OSError:
            bound.close()
            raise
        return cls(bound, bound.getsockname()[:2])

    def url(self, scheme: str) -> str:
        """Return the URL for clients. A Unix socket's URL begins with ``unix://``, whatever ``scheme`` is."""
        host, port = self.address
        if port is None:
            return f"unix://{host}"
        return f"{scheme}://[{host}]:{port}" if ":" in host else f"{scheme}://{host}:{port}"

    def close(self) -> None:
        """Close the socket, and remove its file if it has one."""
        self.socket.close()
        path, port = self.address
        if port is None:
            unix_socket.remove_closed(Path(path))


async def look_up_hosts(multiaddrs: Iterable[str]) -> Hosts:
    """Look up the hosts in ``multiaddrs``, so that binding them does not block the event loop."""
    resolver = Resolver()
    hosts: dict[str, str | OSError] = {}
    for multiaddr in multiaddrs:
        with suppress(ValueError):  # The server reports a malformed address when it binds.
            if isinstance(endpoint := parse_endpoint(multiaddr), TCPEndpoint):
                family = socket.AF_INET6 if endpoint.is_ipv6 else socket.AF_INET
                try:
                    hosts[multiaddr] = (await resolver.addresses(endpoint.host, family))[0]
                except OSError as error:
                    hosts[multiaddr] = error
    return hosts


def is_local(address: Address) -> bool:
    """Tell whether only this machine can connect to a socket that listens at ``address``."""
    host, port = address
    return port is None or ipaddress.ip_address(host).is_loopback
