"""Finds the user of a request, and answers ``POST /token``.

Clients send a user's name and password, or a token (:mod:`node.http.tokens`).

Invariants:

1. A token has the role that its user has now.
2. A token yields no token that expires later than itself.
3. The time of a check reveals nothing about the passwords.
4. A request for a token is refused if any part of its query or body would be ignored.
"""

import base64
import binascii
import hmac
import math
import time
from collections.abc import Mapping
from typing import Final

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response

from node.config.durations import parse_duration
from node.config.users import User
from node.http.body import read_body
from node.http.errors import APIError, bad_request
from node.http.json_objects import json_response
from node.http.roles import Login, login_of
from node.http.tokens import bearer_token, parse_token
from pinstate.pin import LAST_TIME_UNIX_S, NANOSECONDS_PER_S
from pinstate.pin_json import time_text

_EXPIRE_IN: Final = "expire-in"
_EMPTY_BODIES: Final = frozenset({b"", b"{}", b"null"})
_USAGE: Final = (
    "a token has its user's role, and its only option is in the URL: /token?expire-in=24h"
)
_NOT_STORED: Final = {"Cache-Control": "no-store"}


class Credentials:
    """Checks the ``Authorization`` header of requests."""

    def __init__(self, users: Mapping[str, User]) -> None:
        self._users = users
        self._passwords = [
            (f"{name}:{user.password}".encode(), Login(name, user)) for name, user in users.items()
        ]

    def login(self, authorization: bytes) -> Login | None:
        """Return the user whose password or token is in the header, or None.

        Both schemes take ``<user>:<password>``, ``<user>:<token>`` and a token alone. So ``ipfs pin
        remote``, which sends one text, needs no token, and a client that knows only passwords can use one.
        The caller checks the expiry.
        """
        scheme, _, given = authorization.partition(b" ")
        if scheme.lower() == b"basic":
            try:
                given = base64.b64decode(given.strip(), validate=True)
            except binascii.Error:
                return None
        elif scheme.lower() != b"bearer":
            return None
        matches = [login for secret, login in self._passwords if hmac.compare_digest(given, secret)]
        return matches[0] if matches else self._login_by_token(given)

    def _login_by_token(self, given: bytes) -> Login | None:
        name, _, text = given.rpartition(b":")
        try:
            token = parse_token(text)
        except ValueError:
            return None
        user = self._users.get(token.user)
        # The token of an unknown user takes the same time.
        is_signed = token.is_signed_with(user.password if user else "")
        if not (user and is_signed) or name not in {b"", token.user.encode()}:
            return None
        return (
            Login(token.user, user, token.expires_s) if token.not_before_s <= time.time() else None
        )


async def issue_token(request: Request) -> Response:
    """Answer ``POST /token``."""
    login = login_of(request.scope)
    if login is None:
        raise APIError(401, "unauthorized: this API has no users")
    if (await read_body(request)).strip() not in _EMPTY_BODIES:
        raise APIError(400, f"the request must have no body; {_USAGE}")
    latest_s = min(login.expires_s, math.ceil(time.time()) + _lifetime_s(request.query_params))
    expires_s = None if latest_s == math.inf else int(min(latest_s, LAST_TIME_UNIX_S))
    body = {"token": bearer_token(login.name, login.user.password, expires_s)}
    if expires_s is not None:
        body["expire_at"] = time_text(expires_s * NANOSECONDS_PER_S)
    return json_response(body, _NOT_STORED)


def _lifetime_s(query: QueryParams) -> float:
    """Return the lifetime that the client asks for. A misspelled option must not give an endless one."""
    for name in query:
        if name != _EXPIRE_IN:
            raise APIError(400, f"unknown option {name[:40]!r}; {_USAGE}")
    if _EXPIRE_IN not in query:
        return math.inf
    if len(set(query.getlist(_EXPIRE_IN))) > 1:
        raise APIError(400, "error parsing expire-in: give only one value")
    with bad_request("error parsing expire-in"):
        seconds = parse_duration(query[_EXPIRE_IN])
    if seconds < 1:
        raise APIError(400, "error parsing expire-in: it must be at least 1s")
    return seconds
