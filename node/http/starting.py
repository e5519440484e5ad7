"""Answers on the API's port while a starting peer loads its pinset, which may take minutes."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, asynccontextmanager
from dataclasses import replace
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
"""Requests wait this long for the start to end, before they are refused."""


@asynccontextmanager
async def explaining_slow_start(server: APIServer | None) -> AsyncIterator[Callable[[], None]]:
    """Refuse the requests to ``server`` with the reason, until the yielded function is called."""
    has_started = trio.Event()
    async with trio.open_nursery() as nursery:
        if server is not None:
            nursery.start_soon(_explain, server, has_started)
        yield has_started.set
        nursery.cancel_scope.cancel()


async def _explain(server: APIServer, has_started: trio.Event) -> None:
    with trio.move_on_after(USUAL_START_S):
        await has_started.wait()
    if has_started.is_set():
        return
    with ExitStack() as stack:  # A server closes its sockets when it ends, so this one gets copies.
        copies = [replace(b, socket=stack.enter_context(b.socket.dup())) for b in server.bindings]
        interim = APIServer(server.config, copies, server.tls, server.max_connections)
        await interim.run(_application(server.config), has_started)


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
        elif path != "/" and not path.startswith("/page/"):
            handler = Failure.of(NotReady(NOT_LOADED)).response()
        await handler(scope, receive, send)

    return serve
