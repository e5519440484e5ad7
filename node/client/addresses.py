"""Where the daemons are, and which certificate they must show."""

import os
import ssl
from pathlib import Path
from typing import Final

import httpx

from node.api.errors import InvalidRequest
from raft_over_libp2p.tls import client_context

_UNIX_SCHEME: Final = "unix://"
_API_PORT: Final = 9094
_MAX_PORT: Final = 65535
_END_OF_CERTIFICATE: Final = "-----END CERTIFICATE-----\n"


def base_url(host: str) -> str:
    """Return the URL of ``host``, which is a URL, ``host[:port]`` or a multiaddr.

    The URL of a Unix socket is ``unix://`` and its path.

    Raises:
        InvalidRequest: ``host`` is malformed, or contains a password.

    """
    if host.startswith(("/unix/", _UNIX_SCHEME)):
        return _url_of_multiaddr("/unix" + host.removeprefix("/unix").removeprefix(_UNIX_SCHEME))
    if "@" in host:
        raise InvalidRequest("user and password belong in basic_auth, not in the address")
    if host.startswith("/"):
        url = _url_of_multiaddr(host)
    elif "://" in host:
        url = host
    else:
        has_port = ":" in host.rpartition("]")[2]  # An IPv6 address is in brackets.
        url = f"http://{host}" + ("" if has_port else f":{_API_PORT}")
    try:
        parsed = httpx.URL(url)
        name = parsed.raw_host.decode().encode("idna")
    except (httpx.InvalidURL, UnicodeError) as error:
        raise InvalidRequest(f"{host!r} is not a URL: {error}") from error
    is_port = parsed.port is None or 0 < parsed.port <= _MAX_PORT
    if parsed.scheme not in {"http", "https"} or not name or not is_port or {*"?#,"} & set(url):
        raise InvalidRequest(f"{host!r} is not a URL such as http://127.0.0.1:9094")
    return parsed.scheme + url[len(parsed.scheme) :].rstrip("/")


def _url_of_multiaddr(text: str) -> str:
    # Imported here because node.config is slow to import, and a client with URLs does not need it.
    from node.config.endpoint import UnixEndpoint, parse_endpoint

    try:
        endpoint = parse_endpoint(text)
    except ValueError as error:
        raise InvalidRequest(str(error)) from error
    if isinstance(endpoint, UnixEndpoint):
        return _UNIX_SCHEME + endpoint.path
    if "/p2p/" in text:
        raise InvalidRequest(f"{text!r} is not a multiaddr of an HTTP API, but that of a peer")
    host = f"[{endpoint.host}]" if ":" in endpoint.host else endpoint.host
    return f"{'https' if endpoint.tls_name else 'http'}://{host}:{endpoint.port}"


def socket_path(url: str) -> str | None:
    """Return the socket path in ``url``, a result of :func:`base_url`. Return None for a TCP address."""
    return url.removeprefix(_UNIX_SCHEME) if url.startswith(_UNIX_SCHEME) else None


def trust_authorities() -> ssl.SSLContext:
    """Trust the authorities that certifi lists, and those of the system or of ``SSL_CERT_FILE``.

    Some Pythons on macOS cannot find the system's authorities, and certifi lists no private one.
    """
    context = client_context(httpx.create_ssl_context(trust_env=False))
    context.load_default_certs()
    return context


def trust_only(certificate: str | os.PathLike[str]) -> ssl.SSLContext:
    """Trust the first certificate in the file, but no other certificate of its issuer."""
    try:
        pem, end, _ = Path(certificate).read_text("ascii").partition(_END_OF_CERTIFICATE)
        if not pem:  # Python would then trust the system's authorities.
            raise InvalidRequest("the file has no certificate")
        context = client_context(ssl.create_default_context(cadata=pem + end))
    except (OSError, ValueError) as error:
        raise InvalidRequest(f"{certificate}: {error}") from error
    context.check_hostname = False
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context
