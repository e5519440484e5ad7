"""Opens connections to the HTTP API of an IPFS daemon: by TCP, by TLS or by a Unix socket."""

import os
import ssl
from collections.abc import Awaitable, Callable
from functools import cached_property
from typing import NoReturn, TypeAlias

import trio

from node.config.endpoint import Endpoint, UnixEndpoint, parse_endpoint
from node.config.sections.content import MANAGED
from node.errors import Cause, IPFSUnavailable
from node.kubo.supervisor import ManagedKubo
from node.manual_pages import page_for_clients
from raft_over_libp2p.host.resolver import Resolver
from raft_over_libp2p.tls import client_context

DaemonStream: TypeAlias = "trio.SocketStream | trio.SSLStream[trio.SocketStream]"


def route_to(
    address: str, setting: str, kubo: ManagedKubo | None
) -> tuple[Callable[[], Awaitable[DaemonStream]], str]:
    """Return a function that connects to the daemon at ``address``, and the value of the header ``Host``.

    If ``address`` is empty, the function raises ``IPFSUnavailable``.
    """
    if not address:
        return _refuse, ""
    if kubo and address == MANAGED:
        return kubo.connect, "localhost"
    endpoint = parse_endpoint(address)
    return Dialer(endpoint, setting).connect, endpoint.authority


async def _refuse() -> NoReturn:
    raise IPFSUnavailable(
        "this peer has no IPFS daemon (node_multiaddress is empty)", Cause.NO_DAEMON
    )


class Dialer:
    """Connects to one IPFS daemon."""

    def __init__(self, endpoint: Endpoint, setting: str) -> None:
        """``setting`` is the name of the address in service.json, for error messages."""
        self._endpoint = endpoint
        self._setting = setting
        self._resolver = Resolver()

    async def connect(self) -> DaemonStream:
        """Open a connection. The caller limits the time.

        Raises:
            IPFSUnavailable: nothing listens there, or the certificate is not valid.

        """
        endpoint = self._endpoint
        try:
            if isinstance(endpoint, UnixEndpoint):
                return await trio.open_unix_socket(endpoint.path)
            stream = await self._resolver.connect(endpoint.host, endpoint.port)
        except PermissionError as error:
            raise IPFSUnavailable(
                f"the user of this peer (ID {os.getuid()}) may not connect to the IPFS daemon at "
                f"{endpoint}; give that user access, or correct {self._setting}"
            ) from error
        except OSError as error:
            raise IPFSUnavailable(
                f"no IPFS daemon answers at {endpoint}; start it, or correct {self._setting}. "
                f"A peer can also run its own: see {page_for_clients('docs/guide/storage.md')}"
            ) from error
        return await self._secure(stream, endpoint.tls_name) if endpoint.tls_name else stream

    @cached_property
    def _trust(self) -> ssl.SSLContext:
        """The system's certificate authorities, or those in the file ``$SSL_CERT_FILE``."""
        return client_context()

    async def _secure(self, stream: trio.SocketStream, name: str) -> DaemonStream:
        try:
            secured = trio.SSLStream(
                stream, self._trust, server_hostname=name, https_compatible=True
            )
            await secured.do_handshake()
        except trio.BrokenResourceError as error:
            stream.socket.close()
            raise IPFSUnavailable(self._why_no_tls(error.__cause__)) from error
        except BaseException:
            stream.socket.close()
            raise
        return secured

    def _why_no_tls(self, cause: BaseException | None) -> str:
        if isinstance(cause, ssl.SSLCertVerificationError):
            return (
                f"the certificate of the IPFS daemon at {self._endpoint} is refused "
                f"({cause.verify_message}); correct {self._setting}, or set SSL_CERT_FILE to a file "
                "with the certificate's authority"
            )
        return (
            f"the IPFS daemon at {self._endpoint} does not answer with TLS; if it speaks plain HTTP, "
            f"as Kubo itself does, remove /https or /tls from {self._setting}"
        )


def socket_of(stream: DaemonStream) -> trio.socket.SocketType:
    """Return the socket below ``stream``."""
    return (stream.transport_stream if isinstance(stream, trio.SSLStream) else stream).socket
