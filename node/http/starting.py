"""Answers on the API's port while a starting peer loads its pinset, which may take minutes."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final, NoReturn

import trio
from starlette.middleware import Middleware
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from node.config.settings import APIConfig
from node.consensus.loading import NOT_LOADED
from node.http.application import build_application
from node.http.errors import Failure
from node.http.page.handlers import PageHandlers
from node.http.server.server import APIServer
from raft_over_libp2p.errors import NotReady

USUAL_START_S: Final = 3.0
"""Questions about the peer's state wait this long for the start to end, before they get "not ready"."""


@asynccontextmanager
async def explaining_slow_start(server: APIServer) -> AsyncIterator[Callable[[], None]]:
    """Make ``server`` answer "not ready" if the peer needs more than ``USUAL_START_S`` to start.

    Call the yielded function when the peer has loaded its pinset.
    """
    has_started = trio.Event()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_explain, server, has_started)
        yield has_started.set
        nursery.cancel_scope.cancel()


async def _explain(server: APIServer, has_started: trio.Event) -> None:
    with trio.move_on_after(USUAL_START_S):
        await has_started.wait()
    if has_started.is_set():
        return
    await server.run_early(_application(server.config), _is_explained)


def _is_explained(path: str) -> bool:
    """Tell whether ``path`` is about the peer's state. Other requests wait until the start has ended."""
    return path in {"/health/ready", "/raft/overview"} or _is_page(path)


def _is_page(path: str) -> bool:
    return path == "/" or path.startswith("/page/")


def _application(config: APIConfig) -> ASGIApp:
    app = build_application(PageHandlers(_no_history).routes(), config)
    app.user_middleware.append(Middleware(_only_the_page))  # Last, so behind the access control.
    return app


def _no_history() -> NoReturn:
    raise NotReady(NOT_LOADED)


def _only_the_page(app: ASGIApp) -> ASGIApp:
    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        handler, path = app, scope["path"]
        if path == "/health/ready":
            body = {"ready": False, "reason": "catching-up", "message": NOT_LOADED}
            handler = JSONResponse(body, status_code=503)
        elif not _is_page(path):
            handler = Failure.of(NotReady(NOT_LOADED)).response()
        await handler(scope, receive, send)

    return serve
