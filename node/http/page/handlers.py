"""The web page at ``/``. It loads nothing from other sites.

The page shows ``GET /raft/overview``, and draws its charts from ``GET /raft/history``. Its search box asks
``GET /raft/search``, its bars show ``GET /raft/usage``, and its folders come from ``GET /ipfs/``.
"""

from collections.abc import Callable, Mapping
from functools import cache
from importlib import resources
from typing import Final

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from node.monitoring.write_history import HistoryBody

_MEDIA_TYPES: Final = {
    "index.html": "text/html",
    "style.css": "text/css",
    "main.js": "text/javascript",
    "charts.js": "text/javascript",
    "elements.js": "text/javascript",
    "folder.js": "text/javascript",
    "requests.js": "text/javascript",
    "search.js": "text/javascript",
    "sections.js": "text/javascript",
    "text.js": "text/javascript",
    "usage.js": "text/javascript",
    "icon.svg": "image/svg+xml",
}

_HEADERS: Final = {
    # The browser runs and loads only the files above, and other pages cannot embed this one.
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
        "base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    ),
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cache-Control": "no-cache",  # After an upgrade, all files are of the same version.
}


@cache
def _read_files() -> Mapping[str, bytes]:
    """Read the files of the running version: an upgrade may replace them while the daemon runs."""
    folder = resources.files(__package__)
    return {name: folder.joinpath(name).read_bytes() for name in _MEDIA_TYPES}


class PageHandlers:
    """Handlers of requests for the web page, its files and the samples of its charts."""

    def __init__(self, history: Callable[[], HistoryBody]) -> None:
        self._history = history
        self._files = _read_files()

    def routes(self) -> list[Route]:
        return [
            Route("/", self._file, methods=["GET"]),
            Route("/page/{name}", self._file, methods=["GET"]),
            Route("/raft/history", self._get_history, methods=["GET"]),
        ]

    async def _file(self, request: Request) -> Response:
        name = request.path_params.get("name", "index.html")
        if name not in self._files:
            raise HTTPException(404)
        return Response(self._files[name], media_type=_MEDIA_TYPES[name], headers=_HEADERS)

    async def _get_history(self, _: Request) -> Response:
        return JSONResponse(self._history())
