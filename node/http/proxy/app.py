"""Decides for each request whether the cluster runs its command, or the IPFS daemon does."""

import math
from collections.abc import Awaitable, Callable
from contextlib import nullcontext, suppress
from dataclasses import replace
from typing import Final, TypeAlias
from urllib.parse import quote, unquote_plus

import trio
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from node import limits
from node.account.space import NoRoom
from node.config.sections.proxy import ProxyTarget
from node.config.settings import APIConfig
from node.config.users import Role
from node.http.backend import Backend
from node.http.errors import EXPECTED_ERRORS, APIError, Failure
from node.http.middleware import middleware_for
from node.http.paths import CleanPaths
from node.http.proxy.command import Command, command_in, plain_path
from node.http.proxy.pins import PinCommands
from node.http.proxy.replies import error_response
from node.http.proxy.repo import RepoCommands
from node.http.proxy.uploads import UploadCommands
from node.http.proxy.upstream import Headers, Upstream
from node.http.request_notes import note_subject
from node.http.roles import require_role
from node.ipfs.dialer import route_to

_Handler: TypeAlias = Callable[[Command, Request], Awaitable[ASGIApp]]

_PUTS: Final = ("block/put", "dag/put")
"""The commands that the cluster handles only with ``pin=true``. Otherwise they go to the IPFS daemon."""
_READS: Final = ("pin/ls", "repo/stat")
_STORING: Final = (*_PUTS, "dag/import", "files/write")
"""Forwarded commands that store their body. They end at the floor of a managed Kubo."""
_COMMAND_FAILED: Final = 500
_ONLY_POST: Final = {"Allow": "OPTIONS, POST"}


def build_proxy(
    backend: Backend, config: APIConfig, target: ProxyTarget, upstream: Upstream | None = None
) -> ASGIApp:
    """Return the ASGI application. ``upstream`` replaces the IPFS daemon that ``target`` names."""
    upstream = upstream or Upstream(
        *route_to(target.node_multiaddr, target.setting, backend.ipfs.kubo),
        has_password=bool(config.users),
        lent_secret=target.lent_secret,
        peer_secret=target.peer_secret,
    )
    app: ASGIApp = _Proxy(replace(backend, config=config), upstream, target)
    middleware = middleware_for(config, error_response)
    for layer, arguments, keywords in reversed(middleware):
        app = layer(app, *arguments, **keywords)
    return CleanPaths(app, keeps_last_slash=True)


class _Proxy:
    """The application behind the access control."""

    def __init__(self, backend: Backend, upstream: Upstream, target: ProxyTarget) -> None:
        pins, repo, uploads = PinCommands(backend), RepoCommands(backend), UploadCommands(backend)
        self._upstream = upstream
        self._garbage = backend.content.garbage
        self._ipfs = backend.ipfs
        self._account = backend.account
        self._address = target.node_multiaddr
        self._copied_headers = _CopiedHeaders(upstream, target)
        self._handlers: dict[str, _Handler] = {
            "pin/add": pins.add,
            "pin/rm": pins.remove,
            "pin/update": pins.update,
            "pin/ls": pins.ls,
            "repo/stat": repo.stat,
            "repo/gc": repo.gc,
            "add": uploads.add,
            **dict.fromkeys(_PUTS, uploads.put),
        }

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            await self._answer(Request(scope, receive), send)
        except EXPECTED_ERRORS as error:  # No handler raises these after its response has begun.
            await error_response(Failure.of(error))(scope, receive, send)

    async def _answer(self, request: Request, send: Send) -> None:
        scope, query = request.scope, request.scope["query_string"]
        if response := _without_password(request):
            await response(scope, request.receive, send)
            return
        require_role(scope, Role.ADMIN, "the IPFS proxy")
        path = plain_path(scope["raw_path"])
        command = command_in(path, query, self._handlers)
        if command is None:
            removes = request.method == "POST" and command_in(path, b"", ["block/rm"])
            async with self._garbage.pins_paused() if removes else nullcontext():
                await self._forward(request, path + b"?" + query if query else path, send)
        elif request.method != "POST":  # Any web page can make a browser send a GET.
            raise APIError(405, f"{command.name} needs the method POST", headers=_ONLY_POST)
        elif command.name in _PUTS and not command.flag("pin"):
            await self._forward(request, command.changed({"pin": "false"}).target, send)
        else:
            await self._run(command, request, send)

    async def _forward(self, request: Request, target: bytes, send: Send) -> None:
        """Pass ``request`` on, and note whether this peer's daemon refuses it for lack of space."""
        has_begun = has_failed = False

        async def send_and_watch(message: Message) -> None:
            nonlocal has_begun, has_failed
            error = b""
            if message["type"] == "http.response.start":
                has_begun, has_failed = True, message["status"] == _COMMAND_FAILED
            elif message["type"] == "http.response.trailers":
                error = dict(message["headers"]).get(b"x-stream-error", b"")
            elif has_failed:
                error = message.get("body", b"")
            if error and self._is_own_daemon():
                self._ipfs.disk.note_error(
                    error.decode(errors="replace"), unquote_plus(target.decode(errors="replace"))
                )
            await send(message)

        stores = self._is_own_daemon() and command_in(target.partition(b"?")[0], b"", _STORING)
        try:
            with self._account.writing() if stores else nullcontext():
                await self._upstream.forward(request, target, send_and_watch)
        except NoRoom:
            if not has_begun:  # Otherwise the response stays incomplete, which tells the client.
                raise

    def _is_own_daemon(self) -> bool:
        return self._address.removesuffix("/https") == self._ipfs.address.removesuffix("/https")

    async def _run(self, command: Command, request: Request, send: Send) -> None:
        if command.name not in _READS:
            note_subject(request.scope, *command.arguments)
        copied = await self._copied_headers.latest()

        async def send_with_copied(message: Message) -> None:
            if message["type"] == "http.response.start":
                own = {name for name, _ in message["headers"]} | {b"content-length"}
                message["headers"] = [*message["headers"], *(h for h in copied if h[0] not in own)]
            await send(message)

        response = await self._handlers[command.name](command, request)
        await response(request.scope, request.receive, send_with_copied)


def _without_password(request: Request) -> Response | None:
    """Answer the requests that the access control lets through unchecked.

    They must not reach the IPFS daemon, whose ``/debug`` pages answer any method.
    """
    path = request.scope["path"]
    if request.method == "OPTIONS":
        return Response(status_code=204, headers=_ONLY_POST)
    if path.startswith("/health"):
        return Response(status_code=204 if path == "/health" else 404)
    return None


class _CopiedHeaders:
    """The headers of the IPFS daemon that ``extract_headers_extra`` names."""

    def __init__(self, upstream: Upstream, target: ProxyTarget) -> None:
        self._upstream = upstream
        self._names = {name.lower().encode() for name in target.extract_headers_extra}
        self._path = quote(target.extract_headers_path, safe="/?&=%").encode("ascii")
        self._ttl_s = target.extract_headers_ttl_s or math.inf
        self._headers: Headers = []
        self._valid_until = -math.inf

    async def latest(self) -> Headers:
        """Return the headers. If the daemon does not answer, return the last ones."""
        if self._names and trio.current_time() >= self._valid_until:
            with trio.move_on_after(limits.IPFS_PROBE_S), suppress(APIError):
                headers = await self._upstream.headers_at(self._path)
                self._headers = [pair for pair in headers if pair[0] in self._names]
                self._valid_until = trio.current_time() + self._ttl_s
        return self._headers
