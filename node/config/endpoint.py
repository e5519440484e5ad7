"""The address of an HTTP server, which service.json gives as a multiaddr.

As in Go (``manet.DialArgs``), the server's location is a host and a TCP port, or the path of a Unix
socket. Go ignores all protocols after the port, including ``/https`` and ``/tls``. Here these two enable
TLS, because an operator who writes them expects an encrypted connection.

The addresses of peers follow other rules, which ``raft_over_libp2p.host.endpoint`` has: they name no
Unix socket, and the protocols after their port select the transport.
"""

import os
import sys
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address
from typing import Final, TypeAlias

from pinstate.multiaddr_check import parse_multiaddr

MAX_SOCKET_PATH_BYTES: Final = 107 if sys.platform == "linux" else 103
"""Maximum length of a Unix socket's path: the size of ``sun_path`` minus the terminating NUL."""
_MAX_PORT: Final = 65535
_MAX_ADDRESS_CHARS: Final = 1024


@dataclass(frozen=True, slots=True)
class TCPEndpoint:
    """A TCP port."""

    host: str
    """An IP address or a name, in ASCII."""
    port: int
    is_ipv6: bool = False
    tls_name: str = ""
    """The name that the server's certificate must have. Empty if the address does not ask for TLS."""

    @property
    def authority(self) -> str:
        """The value of the header ``Host``."""
        host = self.tls_name or self.host.partition("%")[0]
        return f"[{host}]:{self.port}" if ":" in host else f"{host}:{self.port}"

    def __str__(self) -> str:
        return f"{self.host} port {self.port}"


@dataclass(frozen=True, slots=True)
class UnixEndpoint:
    """A Unix socket."""

    path: str
    """An absolute path."""

    @property
    def authority(self) -> str:
        """The value of the header ``Host``."""
        return "localhost"

    def __str__(self) -> str:
        return f"the socket {self.path}"


Endpoint: TypeAlias = TCPEndpoint | UnixEndpoint


def parse_endpoint(text: str, *, example_port: int = 9094) -> Endpoint:
    """Return the TCP port or Unix socket that the multiaddr ``text`` names.

    Raises:
        ValueError: ``text`` is not an HTTP server's address. The message may show ``example_port``.

    """
    if len(text) > _MAX_ADDRESS_CHARS:
        raise ValueError(f"an address of {len(text)} characters is too long")
    if text.startswith("/unix/"):
        return UnixEndpoint(_socket_path(text.removeprefix("/unix").rstrip("/")))
    if "@" in text:  # The address is not shown, because it may contain a password.
        raise ValueError(
            "an address cannot contain a user or a password; write, for example, "
            f"/ip4/127.0.0.1/tcp/{example_port}"
        )
    match text.rstrip("/").split("/"):
        case ["", "ip6zone", zone, "ip6" as kind, address, "tcp", port, *later]:
            host = f"{_ip_address(kind, address)}%{_ascii_name(zone)}"
        case ["", "ip4" | "ip6" as kind, address, "tcp", port, *later]:
            host = _ip_address(kind, address)
        case ["", "dns" | "dns4" | "dns6" as kind, name, "tcp", port, *later]:
            host = _ascii_name(name)
        case _:
            raise ValueError(
                f"{text!r} is not a multiaddr of a TCP port or a Unix socket; write, for example, "
                f"/ip4/127.0.0.1/tcp/{example_port} or /unix/run/api.sock"
            )
    if not (port.isascii() and port.isdigit() and int(port) <= _MAX_PORT):
        raise ValueError(f"{port!r} is not a TCP port")
    return TCPEndpoint(host, int(port), kind.endswith("6"), _tls_name(host, later))


def _tls_name(host: str, later: list[str]) -> str:
    """Return the name for TLS, or "" if the ``later`` parts of the address do not ask for TLS."""
    parts = parse_multiaddr("/" + "/".join(later)).items() if later else ()
    values = {protocol.name: value for protocol, value in parts}
    if "https" not in values and "tls" not in values:
        return ""
    return _ascii_name(values["sni"]) if "sni" in values else host.partition("%")[0]


def _ip_address(kind: str, text: str) -> str:
    return _ascii_name(str(IPv4Address(text) if kind == "ip4" else IPv6Address(text)))


def _socket_path(path: str) -> str:
    if not path or not path.isprintable():
        raise ValueError(f"{path!r} is not the path of a socket")
    if (size := len(os.fsencode(path))) > MAX_SOCKET_PATH_BYTES:
        raise ValueError(
            f"the path {path} has {size} bytes, and that of a Unix socket may have "
            f"{MAX_SOCKET_PATH_BYTES}; choose a shorter one"
        )
    return path


def _ascii_name(name: str) -> str:
    """Return ``name`` in the form that the header ``Host`` and TLS need."""
    try:
        encoded = name.encode("idna").decode("ascii")
    except UnicodeError:
        encoded = ""
    if not encoded or not encoded.isprintable() or " " in encoded:
        raise ValueError(f"{name!r} is not the name of a host")
    return encoded
