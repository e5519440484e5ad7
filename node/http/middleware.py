"""Middleware between the server and the routes, configured by ``api`` in service.json.

A web page can make its reader's browser send requests to 127.0.0.1. With DNS rebinding, the page's own
name resolves to this peer's address; the Host header shows that name. With CSRF, the page sends requests
whose answers it cannot read; Origin and Sec-Fetch-Site show where they come from. Pages cannot change
these headers.

A request with a valid password may use any name: a browser keeps passwords by name, so it has none for
the attacker's. For the same reason, a request to an unknown name never gets the header that makes a
browser ask its user for the password. The health probes tell little, and may use any name, too.

IPFS Cluster's files allow the origin ``*``. That origin does not apply to ``/ipfs/CID``, because every web
page could then read the cluster's content through its reader's browser.

``ipfs-cluster-ctl`` can also send requests over libp2p. That takes the cluster's secret, which is no
permission to use the API.
"""

import math
import re
import time
from collections.abc import Mapping, Sequence
from typing import Final

import trio
from starlette.middleware import Middleware
from starlette.middleware.cors import CORSMiddleware
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from node.config.settings import APIConfig
from node.http.credentials import Credentials
from node.http.errors import APIError, ErrorResponse, Failure
from node.http.roles import WITHOUT_PASSWORD, Login, admit

_CHALLENGE: Final = {"WWW-Authenticate": 'Basic realm="Restricted IPFS Cluster API"'}
_READS: Final = frozenset({"GET", "HEAD", "OPTIONS"})
_IP_OR_LOCALHOST: Final = r"[0-9.]+|\[[0-9a-f:.]+\]|localhost"
_ANY_SITE: Final = re.compile(r"(?i)(?:[^/]*://|h[tps:/]*)?[*.]*\*(?::.*)?")
"""Matches the allowed origins that name no site, such as ``*`` and ``https://*``."""


def middleware_for(config: APIConfig, error_response: ErrorResponse) -> list[Middleware]:
    """Return the middleware for ``config``, outermost first."""
    middleware = [Middleware(_AccessControl, config=config, error_response=error_response)]
    if config.headers:
        middleware.insert(0, Middleware(_ExtraHeaders, headers=config.headers))
    if config.cors_allowed_origins:
        middleware.append(Middleware(_CrossOrigin, config=config))
    return middleware


def _is_content(scope: Scope) -> bool:
    """Tell whether the request is for ``/ipfs/CID``. The router matches the same decoded path."""
    path: str = scope["path"]
    return path.startswith("/ipfs/") and path != "/ipfs/gc"


class _CrossOrigin:
    """Let the allowed web pages read responses. Only origins that name a site may read content."""

    def __init__(self, app: ASGIApp, *, config: APIConfig) -> None:
        origins = config.cors_allowed_origins
        named = [origin for origin in origins if not _ANY_SITE.fullmatch(origin)]
        self._app = _with_cors(app, config, origins)
        self._content_app = _with_cors(app, config, named) if named else app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await (self._content_app if _is_content(scope) else self._app)(scope, receive, send)


def _with_cors(app: ASGIApp, config: APIConfig, origins: Sequence[str]) -> ASGIApp:
    allows_all = "*" in origins
    return CORSMiddleware(
        app,
        allow_origins=["*"] if allows_all else [],
        allow_origin_regex=_origin_pattern(origins),
        allow_methods=config.cors_allowed_methods,
        allow_headers=config.cors_allowed_headers,
        expose_headers=config.cors_exposed_headers,
        # Starlette would let every page read with the user's password.
        allow_credentials=config.cors_allow_credentials and not allows_all,
        max_age=round(config.cors_max_age_s),
    )


class _AccessControl:
    """Refuse requests without the password, and requests of other sites' web pages.

    As in IPFS Cluster, ``/health`` and CORS preflights (OPTIONS) need no password, and neither do the
    other paths that service managers ask. The routes check the roles (:mod:`node.http.roles`).
    """

    def __init__(self, app: ASGIApp, *, config: APIConfig, error_response: ErrorResponse) -> None:
        self._app = app
        self._credentials = Credentials(config.users)
        self._error_response = error_response
        self._section = config.section
        self._is_open = config.is_open
        names = [re.escape(name) for name in config.host_names]
        hosts = "|".join([_IP_OR_LOCALHOST, *names])
        self._hosts = re.compile(rf"(?i:{hosts})(?::[0-9]+)?".encode())
        self._origins = re.compile(_origin_pattern(config.cors_allowed_origins).encode())
        self._page_methods = frozenset(config.cors_allowed_methods)
        self._has_users = bool(config.users)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        login = None
        try:
            headers = dict(scope["headers"])
            if scope["scheme"] == "libp2p":
                self._check_is_open()
            else:
                self._check_name(scope, headers)
                self._check_origin(scope["method"], headers)
            if not self._has_users:
                admit(scope, None)
            elif scope["path"] not in WITHOUT_PASSWORD and scope["method"] != "OPTIONS":
                login = self._check_password(headers.get(b"authorization", b""), _CHALLENGE)
                admit(scope, login)
        except APIError as error:
            await self._error_response(Failure.of(error))(scope, receive, send)
            return
        if login is None or login.expires_s == math.inf:
            await self._app(scope, receive, send)
            return
        # A watch or an import could outlive its token. The server closes the connection of an incomplete
        # response.
        with trio.move_on_at(trio.current_time() + login.expires_s - time.time()):
            await self._app(scope, receive, send)

    def _check_is_open(self) -> None:
        """Check that the API may be used from other machines, as the server does for its sockets."""
        if not (self._has_users or self._is_open):
            raise APIError(
                403,
                f"other machines may not use this API without a password: set {self._section}."
                "basic_auth_credentials or consensus.raft_node.api_users in service.json, or allow "
                "this with consensus.raft_node.api_without_password",
            )

    def _check_name(self, scope: Scope, headers: dict[bytes, bytes]) -> None:
        host = headers.get(b"host", b"localhost")  # Every browser sends one.
        if self._hosts.fullmatch(host) or self._may_use_any_name(scope, headers):
            return
        listening_at, _ = scope.get("server") or ("", None)
        if listening_at.startswith("/") and b"." not in host:
            # Clients of a Unix socket invent a host name, such as "restapi". A name without a dot is safe,
            # because every public name has one.
            return
        if self._has_users and b"authorization" in headers:
            self._check_password(headers[b"authorization"], {})
            return
        password = "send the password, " if self._has_users else ""
        raise APIError(
            403,
            f"{_shown(host)} is not a known name of this peer: {password}use its IP address, or add "
            "the name to consensus.raft_node.api_host_names in service.json",
        )

    def _may_use_any_name(self, scope: Scope, headers: dict[bytes, bytes]) -> bool:
        """Tell whether this is a health probe, or the preflight of an allowed page with a password."""
        if scope["method"] != "OPTIONS":
            return scope["method"] in _READS and scope["path"] in WITHOUT_PASSWORD
        origin = headers.get(b"origin")
        is_preflight = origin and b"access-control-request-method" in headers
        return bool(self._has_users and is_preflight and self._origins.fullmatch(origin or b""))

    def _check_origin(self, method: str, headers: dict[bytes, bytes]) -> None:
        if method not in _READS and self._is_cross_site(method, headers):
            raise APIError(
                403,
                f"web pages of {_shown(headers.get(b'origin', b'another site'))} may not change "
                f"the cluster: see {self._section}.cors_allowed_origins in service.json",
            )

    def _is_cross_site(self, method: str, headers: dict[bytes, bytes]) -> bool:
        """Decide like Go's ``http.CrossOriginProtection``."""
        site, origin = headers.get(b"sec-fetch-site"), headers.get(b"origin")
        if site in {b"same-origin", b"none"}:
            return False
        host = headers.get(b"host", b"localhost")
        if site is None and (origin is None or origin.partition(b"://")[2] == host):
            return False
        is_allowed = origin and self._origins.fullmatch(origin) and method in self._page_methods
        return not is_allowed

    def _check_password(self, authorization: bytes, challenge: dict[str, str]) -> Login:
        if not authorization:
            raise APIError(401, "unauthorized: no auth provided", headers=challenge)
        login = self._credentials.login(authorization)
        if login is None:
            raise APIError(401, "unauthorized: access denied", headers=challenge)
        if login.expires_s <= time.time():
            raise APIError(401, "unauthorized: the token has expired", headers=challenge)
        return login


class _ExtraHeaders:
    """Add the operator's headers to every response."""

    def __init__(self, app: ASGIApp, *, headers: Mapping[str, tuple[str, ...]]) -> None:
        self._app = app
        self._headers = [
            (name.encode("ascii"), value.encode("latin-1"))
            for name, values in headers.items()
            for value in values
        ]
        self._content_headers = [
            (name, value)
            for name, value in self._headers
            if name.lower() != b"access-control-allow-origin" or b"*" not in value
        ]

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        headers = self._content_headers if _is_content(scope) else self._headers

        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                message["headers"] = [*message["headers"], *headers]
            await send(message)

        await self._app(scope, receive, send_with_headers)


def _origin_pattern(origins: Sequence[str]) -> str:
    """Return a regular expression for ``origins``, in which ``*`` matches any text."""
    return "(?i:" + "|".join(map(re.escape, origins)).replace(r"\*", ".*") + ")"


def _shown(value: bytes) -> str:
    return value[:100].decode("ascii", "replace")
