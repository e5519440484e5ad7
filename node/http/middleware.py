"""Middleware between the server and the routes, configured by ``api`` in service.json.

A web page can make its reader's browser send requests to 127.0.0.1. With DNS rebinding, the page's own
name resolves to this peer's address; the Host header shows that name. With CSRF, the page sends requests
whose answers it cannot read; Origin and Sec-Fetch-Site show where they come from. Pages cannot change
these headers.

A request with a valid password may use any name: a browser keeps passwords by name, so it has none for
the attacker's. For the same reason, a request to an unknown name never gets the header that makes a
browser ask its user for the password. The health probes tell little, and may use any name, too.

IPFS Cluster's files allow the origin ``*``. An origin that names no site applies only to a request with a
password, because every web page could otherwise read the pins through its reader's browser. Such an origin
never applies to ``/ipfs/CID``, or to a password that the browser has remembered.

``ipfs-cluster-ctl`` can also send requests over libp2p. That takes the cluster's secret, which is no
permission to use the API.
"""

import math
import os
import re
import time
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import trio
from starlette.middleware import Middleware
from starlette.middleware.cors import CORSMiddleware
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from node.config.settings import APIConfig
from node.http.credentials import Credentials
from node.http.errors import APIError, ErrorResponse, Failure
from node.http.roles import WITHOUT_PASSWORD, Login, admit, login_of

_CHALLENGE: Final = {"WWW-Authenticate": 'Basic realm="Restricted IPFS Cluster API"'}
_READS: Final = frozenset({"GET", "HEAD", "OPTIONS"})
_IP_OR_LOCALHOST: Final = r"[0-9.]+|\[[0-9a-f:.]+\]|localhost"
_NAMED_SITE: Final = re.compile(r"(?:[^/]+://)?(?:\*\.(?=[^.*]+\.))?[^*/]+(?::\*)?")
"""Matches the allowed origins that name a site. A wildcard may stand for a scheme, a subdomain or a port.
Anybody can get a site that matches ``*``, ``https://*.org`` or ``https://example.*``."""


def middleware_for(config: APIConfig, error_response: ErrorResponse) -> list[Middleware]:
    """Return the middleware for ``config``, outermost first."""
    middleware = [Middleware(_AccessControl, config=config, error_response=error_response)]
    if config.headers:
        middleware.insert(0, Middleware(_ExtraHeaders, config=config))
    if config.cors_allowed_origins:
        middleware.append(Middleware(_CrossOrigin, config=config))
    return middleware


def _allows_any_site(scope: Scope, config: APIConfig) -> bool:
    """Tell whether an origin such as ``*`` applies to a request that the access control has judged."""
    path: str = scope["path"]  # The router matches the same decoded path.
    if path.startswith("/ipfs/") and path != "/ipfs/gc":
        return False
    # A browser sends no password with its preflight request.
    return bool(config.users if scope["method"] == "OPTIONS" else login_of(scope))


def _named_sites(config: APIConfig) -> list[str]:
    return [origin for origin in config.cors_allowed_origins if _NAMED_SITE.fullmatch(origin)]


class _CrossOrigin:
    """Let the allowed web pages read responses."""

    def __init__(self, app: ASGIApp, *, config: APIConfig) -> None:
        named = _named_sites(config)
        self._config = config
        self._named = re.compile(_origin_pattern(named).encode())
        self._for_named = _with_cors(app, config, named) if named else app
        without_credentials = replace(config, cors_allow_credentials=False)
        self._for_others = _with_cors(app, without_credentials, config.cors_allowed_origins)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        origin = dict(scope["headers"]).get(b"origin", b"")
        is_other = not self._named.fullmatch(origin) and _allows_any_site(scope, self._config)
        await (self._for_others if is_other else self._for_named)(scope, receive, send)


def _with_cors(app: ASGIApp, config: APIConfig, origins: Sequence[str]) -> ASGIApp:
    return CORSMiddleware(
        app,
        allow_origins=["*"] if "*" in origins else [],
        allow_origin_regex=_origin_pattern(origins),
        allow_methods=config.cors_allowed_methods,
        allow_headers=config.cors_allowed_headers,
        expose_headers=config.cors_exposed_headers,
        allow_credentials=config.cors_allow_credentials,
        max_age=round(config.cors_max_age_s),
    )


class _AccessControl:
    """Refuse requests without the password, those of other accounts, and those of other sites' web pages.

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
        origins = config.cors_allowed_origins if config.users else _named_sites(config)
        self._origins = re.compile(_origin_pattern(origins).encode())
        self._accounts = {0, os.geteuid()} if config.is_for_owner and not config.is_open else None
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
                self._check_account(scope)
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

    def _check_account(self, scope: Scope) -> None:
        if self._accounts is None or scope["path"] in WITHOUT_PASSWORD:
            return
        account = scope.get("state", {}).get("account")
        if account not in self._accounts:
            cause = (
                "this system does not tell the client's" if account is None else "yours is another"
            )
            raise APIError(
                403,
                f"without a password, this API admits only the peer's own account and root, and {cause}. "
                "Use one of the two, or set consensus.raft_node.api_users in service.json. To admit "
                "every account, set consensus.raft_node.api_without_password",
            )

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

    def __init__(self, app: ASGIApp, *, config: APIConfig) -> None:
        self._app = app
        self._config = config
        self._headers = [
            (name.encode("ascii"), value.encode("latin-1"))
            for name, values in config.headers.items()
            for value in values
        ]
        self._without_wildcard = [
            (name, value)
            for name, value in self._headers
            if name.lower() != b"access-control-allow-origin" or b"*" not in value
        ]

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                is_for_all = _allows_any_site(scope, self._config)
                headers = self._headers if is_for_all else self._without_wildcard
                message["headers"] = [*message["headers"], *headers]
            await send(message)

        await self._app(scope, receive, send_with_headers)


def _origin_pattern(origins: Sequence[str]) -> str:
    """Return a regular expression for ``origins``, in which ``*`` matches any text."""
    return "(?i:" + "|".join(map(re.escape, origins)).replace(r"\*", ".*") + ")"


def _shown(value: bytes) -> str:
    return value[:100].decode("ascii", "replace")
