"""The role that each route needs, and its check.

Invariants:

1. A route that its API's table lacks needs ``admin``.
2. The check runs inside the route that the router has chosen, so no spelling of a path gets around it.
3. A request that the access control has not admitted has no role.
4. A refused request has done nothing: the check comes before the handler.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, TypeAlias

from starlette.routing import Route
from starlette.types import Receive, Scope, Send

from node.config.users import Role, User
from node.http.api_error import APIError

RouteRoles: TypeAlias = Mapping[str, Role]
"""The role of each route, by its method and path. ``GET`` includes ``HEAD``."""

WITHOUT_PASSWORD: Final = frozenset({"/health", "/health/live", "/health/ready"})
"""The paths that service managers ask."""

REST_ROLES: Final[RouteRoles] = {
    "GET /": Role.READ,
    "GET /page/{name}": Role.READ,
    "GET /id": Role.READ,
    "GET /version": Role.READ,
    "GET /peers": Role.READ,
    "GET /pins": Role.READ,
    "GET /pins/{cid}": Role.READ,
    "GET /allocations": Role.READ,
    "GET /allocations/{cid}": Role.READ,
    "GET /ipfs/{path:path}": Role.READ,
    "GET /health/alerts": Role.READ,
    "GET /health/bandwidth": Role.READ,
    "GET /health/graph": Role.READ,
    "GET /metrics": Role.READ,
    "GET /monitor/metrics": Role.READ,
    "GET /monitor/metrics/{name}": Role.READ,
    "GET /raft/history": Role.READ,
    "GET /raft/metrics": Role.READ,
    "GET /raft/overview": Role.READ,
    "GET /raft/search": Role.READ,
    "GET /raft/status": Role.READ,
    "GET /raft/usage": Role.READ,
    "GET /raft/watch": Role.READ,
    "POST /token": Role.READ,
    "POST /add": Role.WRITE,
    "POST /pins": Role.WRITE,
    "DELETE /pins": Role.WRITE,
    "POST /pins/{path:path}": Role.WRITE,
    "DELETE /pins/{path:path}": Role.WRITE,
    "DELETE /raft/unchanged-pins": Role.WRITE,
    "POST /raft/add": Role.WRITE,
    "POST /raft/keep-options/add": Role.WRITE,
    "POST /raft/keep-options/pins/{path:path}": Role.WRITE,
    "GET /raft/keep-names/add": Role.WRITE,
    "POST /raft/keep-names/add": Role.WRITE,
    "POST /raft/keep-names/pins": Role.WRITE,
    "POST /raft/keep-names/pins/{path:path}": Role.WRITE,
    "DELETE /raft/keep-names/pins/{path:path}": Role.WRITE,
    "POST /pins/recover": Role.WRITE,
    "POST /pins/{cid}/recover": Role.WRITE,
    # These change nothing, but make the members read all their blocks or pins, or write a snapshot.
    "GET /raft/check": Role.ADMIN,
    "GET /raft/drain/{peer}": Role.ADMIN,
    "GET /raft/leftovers": Role.ADMIN,
    "GET /raft/rebalance": Role.ADMIN,
    "GET /raft/repair": Role.ADMIN,
    "GET /raft/snapshot": Role.ADMIN,
    "GET /raft/verify": Role.ADMIN,
}

PINNING_SERVICE_ROLES: Final[RouteRoles] = {
    "GET /pins": Role.READ,
    "GET /pins/{request_id}": Role.READ,
    "POST /token": Role.READ,
    "POST /pins": Role.WRITE,
    "POST /pins/{request_id}": Role.WRITE,
    "DELETE /pins/{request_id}": Role.WRITE,
}

_LOGIN: Final = "user"
"""The key of a request's ``Login`` in its ASGI scope."""


@dataclass(frozen=True, slots=True)
class Login:
    """The user who sent a request."""

    name: str
    user: User
    expires_s: float = math.inf
    """The expiry of the request's token, in seconds since 1970 UTC."""

    def is_revoked_by(self, users: Mapping[str, User]) -> bool:
        """Tell whether ``users`` lack this user, or have another password or a lower role."""
        now = users.get(self.name)
        return now is None or now.password != self.user.password or now.role < self.user.role


def admit(scope: Scope, login: Login | None) -> None:
    """Record who sent a request. None stands for anybody at an API without users, who may do everything."""
    scope[_LOGIN] = login


def login_of(scope: Scope) -> Login | None:
    """Return the user who sent a request, if it needed a password."""
    return scope.get(_LOGIN)


def is_revoked(scope: Scope, users: Mapping[str, User]) -> bool:
    """Tell whether ``users`` take away the access with which a running request was admitted."""
    if scope["path"] in WITHOUT_PASSWORD or _LOGIN not in scope:
        return False
    login = login_of(scope)
    return login.is_revoked_by(users) if login else bool(users)


def require_role(scope: Scope, needed: Role, action: str = "this request") -> None:
    """Raise APIError unless the sender of the request has the role ``needed``, or a higher one."""
    if _LOGIN not in scope:
        raise APIError(401, "unauthorized: no auth provided")
    login = login_of(scope)
    if login is not None and login.user.role < needed:
        raise APIError(
            403,
            f"forbidden: {action} needs the role {needed}, but user {login.name} has the role "
            f"{login.user.role}",
        )


def role_of(roles: RouteRoles, method: str, path: str) -> Role:
    """Return the role that a route needs. ``path`` is the route's template."""
    return roles.get(f"{'GET' if method == 'HEAD' else method} {path}", Role.ADMIN)


def guard(route: Route, roles: RouteRoles) -> Route:
    """Make ``route`` check the role of each request, and return it."""
    handler = route.app

    async def checked(scope: Scope, receive: Receive, send: Send) -> None:
        require_role(scope, role_of(roles, scope["method"], route.path))
        await handler(scope, receive, send)

    if route.path not in WITHOUT_PASSWORD:
        route.app = checked
    return route
