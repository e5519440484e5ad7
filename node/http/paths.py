"""Accepts the spellings of a path that the routers of IPFS Cluster accept.

Invariants:

1. The path changes once, before the access control. So all checks judge the path that is served.
2. Doubled slashes, and a slash at the end, are dropped without a redirect. IPFS Cluster redirects them,
   but many clients do not repeat a POST.
3. A path with ``.`` or ``..`` is never served, only redirected. Otherwise ``/pins/../peers`` would pass a
   reverse proxy that allows only ``/pins/``.
4. A redirect names no host, and begins with exactly one slash.
5. An encoded slash stays a part of its segment.
6. A route can tell that a slash at the end was dropped. An empty variable in ``/pins/$CID`` leaves one.
"""

from typing import Final
from urllib.parse import quote, unquote, unquote_to_bytes

from starlette.responses import Response
from starlette.types import ASGIApp, Receive, Scope, Send

_DOTS: Final = frozenset({b".", b".."})
_KEPT_IN_URL: Final = "/%?&=+:,;@!$'()*"
"""The characters that a redirect does not encode. A browser would read a backslash as a slash."""
_HAD_LAST_SLASH: Final = "had_last_slash"
"""The key under which a request's ASGI scope records that its path ended in a slash."""


def had_last_slash(scope: Scope) -> bool:
    """Tell whether the client sent the path with a slash at its end."""
    return bool(scope.get(_HAD_LAST_SLASH))


class CleanPaths:
    """Normalises the path of each request. It must be the outermost middleware of an API."""

    def __init__(self, app: ASGIApp, *, keeps_last_slash: bool = False) -> None:
        """The proxy ``keeps_last_slash``, because Kubo redirects the path of a folder to that form."""
        self._app = app
        self._keeps_last_slash = keeps_last_slash

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        path, app = scope["path"], self._app
        if "//" in path or "/." in path or path.endswith("/"):
            app = self._clean(scope)
        await app(scope, receive, send)

    def _clean(self, scope: Scope) -> ASGIApp:
        """Correct the path in ``scope``, and return the application that answers."""
        raw_path: bytes = scope["raw_path"]
        segments = [segment for segment in raw_path.split(b"/") if segment]
        scope[_HAD_LAST_SLASH] = raw_path.endswith(b"/")
        if self._keeps_last_slash and had_last_slash(scope):
            segments.append(b"")
        # The route of content refuses dots, so that a path cannot leave its CID.
        if segments[:1] != [b"ipfs"] and _DOTS.intersection(map(unquote_to_bytes, segments)):
            return _redirect(_without_dots(segments), scope["query_string"])
        scope["raw_path"] = b"/" + b"/".join(segments)
        scope["path"] = unquote(scope["raw_path"].decode("ascii"))
        return self._app


def _without_dots(segments: list[bytes]) -> bytes:
    kept: list[bytes] = []
    for segment in segments:
        name = unquote_to_bytes(segment)
        if name == b"..":
            del kept[-1:]
        elif name != b".":
            kept.append(segment)
    return b"/" + b"/".join(kept)


def _redirect(path: bytes, query: bytes) -> Response:
    target = path + b"?" + query if query else path
    return Response(status_code=307, headers={"Location": quote(target, safe=_KEPT_IN_URL)})
