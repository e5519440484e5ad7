"""The HTTP client of the commands. Its errors tell the outcome of the operation."""

from __future__ import annotations

import json
import ssl
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, Self, TypeVar

import httpx

from node import limits
from node.cli.console import warn
from node.errors import ConfigError, ExitCode, NodeError, RequestFailed

_T = TypeVar("_T", bound="dict[str, Any] | list[Any]")
_EXIT_CODES: Final = {
    "not-done": ExitCode.NOT_DONE,
    "unknown": ExitCode.OUTCOME_UNKNOWN,
    "no-leader": ExitCode.NO_LEADER,
}
_API_PORT: Final = 9094
_MARGIN_S: Final = 2.0
"""The client waits this much longer than the daemon, so that it receives the daemon's answer."""
_END_OF_CERTIFICATE: Final = "-----END CERTIFICATE-----\n"
_USAGE_STATUSES: Final = frozenset({400, 401, 403, 405, 413, 414, 431, 501})


def base_url(host: str) -> str:
    """Return the URL of ``host``, which is a URL, ``host[:port]`` or a multiaddr.

    Raises:
        ValueError: ``host`` is malformed, or contains a password.

    """
    if "@" in host:
        raise ValueError("user and password belong in --basic-auth, not in the address")
    if host.startswith("/"):
        parts = host.strip("/").split("/")
        if parts[-1] == "http":
            parts = parts[:-1]
        match parts:
            case ["ip6" | "dns6", name, "tcp", port] if port.isdigit():
                return f"http://[{name}]:{port}" if parts[0] == "ip6" else f"http://{name}:{port}"
            case ["ip4" | "dns" | "dns4", name, "tcp", port] if port.isdigit():
                return f"http://{name}:{port}"
        raise ValueError(f"{host!r} is not a multiaddr such as /ip4/127.0.0.1/tcp/9094")
    has_port = ":" in host.rpartition("]")[2]  # An IPv6 address is in brackets.
    url = host if "://" in host else f"http://{host}" + ("" if has_port else f":{_API_PORT}")
    try:
        parsed = httpx.URL(url)
    except httpx.InvalidURL as error:
        raise ValueError(f"{host!r} is not a URL: {error}") from error
    if parsed.scheme not in {"http", "https"} or not parsed.host:
        raise ValueError(f"{host!r} is not a URL such as http://127.0.0.1:9094")
    return url.rstrip("/")


class APIClient:
    """A connection to one daemon. A context manager, for one thread."""

    def __init__(
        self,
        url: str,
        *,
        basic_auth: tuple[str, str] | None = None,
        certificate: Path | None = None,
        timeout_s: float,
    ) -> None:
        """Trust only ``certificate`` if that is given, else the system's authorities."""
        self.url = url
        self.timeout_s = timeout_s
        self._http = httpx.Client(
            base_url=url,
            auth=basic_auth,
            # Without HTTPS, do not load the system's certificates, which takes 40 ms.
            verify=url.startswith("https:") if certificate is None else _trust(certificate),
            limits=httpx.Limits(max_connections=1),
            trust_env=False,  # Use no proxy.
            event_hooks={"response": [self._warn_unless_in_sync]},
        )
        self._has_warned = False

    def _warn_unless_in_sync(self, response: httpx.Response) -> None:
        if response.headers.get("X-Raft-In-Sync") == "false" and not self._has_warned:
            self._has_warned = True
            warn("the peer is not in sync, so its pins may be out of date; see `raft-node status`")

    def _timeout(self, method: str, read_s: float | None = None) -> httpx.Timeout:
        """``read_s`` is by default that of all requests, and a bit longer for a change."""
        read_s = read_s or self.timeout_s + (0.0 if method == "GET" else _MARGIN_S)
        return httpx.Timeout(read_s, connect=min(read_s, limits.CLIENT_CONNECT_S))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._http.close()

    def get(self, path: str, params: Mapping[str, str] | None = None) -> dict[str, Any]:
        """Return the JSON object at ``path``."""
        return _json(self._request("GET", path, params), dict)

    def get_list(self, path: str) -> list[Any]:
        """Return the JSON list at ``path``."""
        return _json(self._request("GET", path), list)

    def change(
        self,
        method: str,
        path: str,
        params: Mapping[str, str] | None = None,
        *,
        body: Mapping[str, str] | None = None,
    ) -> dict[str, Any]:
        """Send a POST or DELETE request and return the JSON object in the answer, {} for 204.

        Raises:
            NodeError: the request was not sent, so nothing was done.
            RequestFailed: ``exit_code`` tells the operation's outcome. It is OUTCOME_UNKNOWN if the
                connection was lost after the request was sent.

        """
        params = self._with_time_limit(method, params)
        response = self._request(method, path, params, json=body)
        return {} if response.status_code == httpx.codes.NO_CONTENT else _json(response, dict)

    def stream(
        self,
        path: str,
        params: Mapping[str, str] | None = None,
        *,
        method: str = "GET",
        content: bytes | None = None,
        timeout_s: float | None = None,
    ) -> Iterator[dict[str, Any]]:
        """Yield each object of an NDJSON body; errors are those of :meth:`change`.

        ``timeout_s`` limits the time between two parts of the answer.
        """
        params = self._with_time_limit(method, params)
        timeout = self._timeout(method, timeout_s)
        try:
            with self._http.stream(
                method, path, params=params, content=content, timeout=timeout
            ) as response:
                if response.is_error:
                    response.read()
                    raise _failure(response)
                yield from self._lines(method, response)
        except httpx.TransportError as error:
            raise self._lost(method, error) from error

    @contextmanager
    def download(
        self, path: str, params: Mapping[str, str], *, timeout_s: float
    ) -> Iterator[tuple[int, Iterator[bytes]]]:
        """Yield the size of the file at ``path``, and its parts.

        ``timeout_s`` limits the time until the answer, and between two parts of it.
        """
        timeout = self._timeout("GET", timeout_s)
        try:
            with self._http.stream("GET", path, params=params, timeout=timeout) as response:
                if response.is_error:
                    response.read()
                    raise _failure(response)
                yield int(response.headers.get("content-length", 0)), response.iter_raw()
        except (httpx.ReadError, httpx.ReadTimeout, httpx.RemoteProtocolError) as error:
            raise NodeError(f"the file from {self.url} is incomplete: {_reason(error)}") from error
        except httpx.TransportError as error:
            raise self._lost("GET", error) from error

    def upload(
        self,
        path: str,
        params: Mapping[str, str],
        headers: Mapping[str, str],
        body: Iterable[bytes],
    ) -> list[dict[str, Any]]:
        """Send ``body`` in pieces and return the JSON list in the answer."""
        read_s = limits.CLIENT_UPLOAD_S
        response = self._request("POST", path, params, content=body, headers=headers, read_s=read_s)
        return _json(response, list)

    def _with_time_limit(self, method: str, params: Mapping[str, str] | None) -> dict[str, str]:
        limit = {} if method == "GET" else {"timeout": f"{self.timeout_s:f}s"}
        return limit | dict(params or {})

    def _lines(self, method: str, response: httpx.Response) -> Iterator[dict[str, Any]]:
        try:
            for line in response.iter_lines():
                if line:
                    yield json.loads(line)
        except (httpx.TransportError, ValueError) as error:
            raise RequestFailed(
                0,
                f"the list from {self.url} is incomplete: {str(error) or type(error).__name__}",
                ExitCode.NOT_DONE if method == "GET" else ExitCode.OUTCOME_UNKNOWN,
            ) from error

    def _request(
        self,
        method: str,
        path: str,
        params: Mapping[str, str] | None = None,
        *,
        json: object = None,
        content: Iterable[bytes] | None = None,
        headers: Mapping[str, str] | None = None,
        read_s: float | None = None,
    ) -> httpx.Response:
        timeout = self._timeout(method, read_s)
        try:
            response = self._http.request(
                method,
                path,
                params=params,
                json=json,
                content=content,
                headers=headers,
                timeout=timeout,
            )
        except httpx.TransportError as error:
            raise self._lost(method, error) from error
        if response.is_error:
            raise _failure(response)
        return response

    def _lost(self, method: str, error: httpx.TransportError) -> NodeError:
        """Return the error after a lost connection; a change that was sent may be done."""
        if method != "GET" and not isinstance(error, httpx.ConnectError | httpx.ConnectTimeout):
            return RequestFailed(
                0,
                f"no answer from {self.url} ({_reason(error)}). The operation may or may not be "
                "done; check before you repeat it.",
                ExitCode.OUTCOME_UNKNOWN,
            )
        return NodeError(
            f"no daemon answers at {self.url} ({_reason(error)}). Start it with `raft-node daemon`, "
            "or use --host for another address.",
            ExitCode.UNREACHABLE,
        )


def _trust(certificate: Path) -> ssl.SSLContext:
    """Trust the first certificate in the file, but no other certificate of its issuer."""
    try:
        pem, end, _ = certificate.read_text("ascii").partition(_END_OF_CERTIFICATE)
        context = ssl.create_default_context(cadata=pem + end)
    except (OSError, ValueError) as error:
        raise ConfigError("API", "ssl_cert_file", f"{certificate}: {error}") from error
    context.check_hostname = False
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def _reason(error: httpx.TransportError) -> str:
    return str(error) or type(error).__name__


def _json(response: httpx.Response, kind: type[_T]) -> _T:
    """Return the object or list in the answer. Go writes an empty one as null."""
    try:
        value = response.json()
    except ValueError:
        value = response
    if value is None:
        return kind()
    if not isinstance(value, kind):
        raise RequestFailed(
            response.status_code,
            f"{response.url} is not the HTTP API of a cluster peer",
            ExitCode.UNREACHABLE,
        )
    return value


def failure_in_list(result: Mapping[str, Any]) -> RequestFailed | None:
    """Return the error of one line in the answer to a list of pins; None if that pin was changed."""
    if not result.get("error"):
        return None
    code = _EXIT_CODES.get(result.get("outcome", ""), ExitCode.NOT_DONE)
    return RequestFailed(httpx.codes.OK, str(result["error"]), code)


def _failure(response: httpx.Response) -> RequestFailed:
    status = response.status_code
    try:
        body = response.json()
    except ValueError:
        body = None
    if not isinstance(body, dict) or not isinstance(body.get("message"), str):
        body = {"message": f"{response.url} answered {status} {response.reason_phrase}"}
    if status == httpx.codes.NOT_FOUND and response.url.path.startswith("/raft/"):
        if "outcome" not in body:
            body["message"] = "the daemon is a Go peer, which has no such information; use --host"
        elif body["message"] == "not found":
            body["message"] = "the daemon is of an earlier release, which lacks this; use --host"
    code = _EXIT_CODES.get(body.get("outcome", ""), ExitCode.NOT_DONE)
    if status in _USAGE_STATUSES:
        code = ExitCode.USAGE
    elif "outcome" not in body and status >= 500:  # noqa: PLR2004 - a Go peer
        code = ExitCode.OUTCOME_UNKNOWN
    return RequestFailed(status, body["message"], code)
