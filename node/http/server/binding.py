"""Opens, describes and closes the listening sockets of an HTTP server.

A Unix socket has a file, which a crash leaves behind. These rules hold for that file:

1. A file is removed only if it is a socket that refuses connections. A symbolic link is not followed.
2. A socket also refuses connections between ``bind`` and ``listen``. So a peer locks the folder during
   these two calls, and also while it tests and removes a file. Without the lock it removes nothing.
3. The file has the permissions that the umask leaves, as in Go. A client needs the right to write it.
"""

import errno
import fcntl
import ipaddress
import os
import socket
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from stat import S_ISSOCK
from typing import Final, Self, TypeAlias

from node.config.endpoint import Endpoint, TCPEndpoint, UnixEndpoint, parse_endpoint
from raft_over_libp2p.host.resolver import Resolver

Address: TypeAlias = tuple[str, int | None]
"""An IP address and a port, or a path and None, as ``server`` in ASGI's scope."""
Hosts: TypeAlias = Mapping[str, str | OSError]
"""The IP address of each multiaddr, or the error of its lookup."""

_BACKLOG: Final = 2048
"""Helia opens 1024 connections at once. A probe that finds the backlog full is delayed by a second."""
_LOCK_ATTEMPTS: Final = 100
_LOCK_PAUSE_S: Final = 0.01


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
                _listen_at(bound, Path(endpoint.path))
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
            _remove_closed(Path(path))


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


def _listen_at(unbound: socket.socket, path: Path) -> None:
    """Make ``unbound`` listen at ``path``, in place of a socket that nobody listens on.

    Raises:
        OSError: the path is taken, or its folder is missing or closed to this user.

    """
    with _locked(path.parent) as is_locked:
        with suppress(FileNotFoundError):
            if not S_ISSOCK(path.lstat().st_mode):
                raise OSError(errno.EEXIST, "A file that is not a socket has this name")
        if is_locked and _is_stale(path):
            path.unlink()
        unbound.bind(str(path))
        unbound.listen(_BACKLOG)


def _remove_closed(path: Path) -> None:
    """Remove the file of a closed socket, unless another program has taken its name meanwhile."""
    # If the removal fails, the next start retries it.
    with _locked(path.parent) as is_locked, suppress(OSError):
        if is_locked and _is_stale(path):
            path.unlink()


def _is_stale(path: Path) -> bool:
    if path.is_symlink() or not path.is_socket():
        return False
    with socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)  # noqa: FBT003 - A server with a full backlog would block this.
        return probe.connect_ex(str(path)) == errno.ECONNREFUSED


@contextmanager
def _locked(folder: Path) -> Iterator[bool]:
    """Try to lock ``folder`` until the block ends, and yield whether that succeeded."""
    with ExitStack() as stack:
        is_locked = False
        with suppress(OSError):
            descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
            stack.callback(os.close, descriptor)
            is_locked = _lock(descriptor)
        yield is_locked


def _lock(descriptor: int) -> bool:
    for _ in range(_LOCK_ATTEMPTS):
        with suppress(BlockingIOError):
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return True
        time.sleep(_LOCK_PAUSE_S)
    return False
