"""``POST /add``: add files to IPFS and pin them."""

from http import HTTPStatus
from typing import Final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from node.api.pin_query import CHECKED_ADD_PATH, KEEP_NAMES_PATH, KEEP_OPTIONS_PATH
from node.config.users import Role
from node.http.backend import Backend
from node.http.body import BodyStream
from node.http.json_objects import ArrayResponse, StreamResponse
from node.http.option_changes import OptionChanges, query_at
from node.http.roles import require_role
from node.http.upload.request import upload_request
from node.http.upload.uploader import Uploader, with_failure

_STREAM_HEADERS: Final = {"X-Chunked-Output": "1", "Cache-Control": "no-cache"}


async def _confirm_route(_: Request) -> Response:
    """Tell a client that no upload weakens a pin here. A daemon of 0.8 answers 405, and one of Go 404."""
    return Response(status_code=HTTPStatus.NO_CONTENT, media_type="application/json")


class AddHandlers:
    """Handler of uploads."""

    def __init__(self, backend: Backend) -> None:
        self._uploader = Uploader(backend)
        self._backend = backend

    def routes(self) -> list[Route]:
        starts = KEEP_OPTIONS_PATH, KEEP_NAMES_PATH
        paths = "/add", CHECKED_ADD_PATH, *(f"{start}/add" for start in starts)
        return [
            *(Route(path, self._add, methods=["POST"]) for path in paths),
            Route(f"{KEEP_NAMES_PATH}/add", _confirm_route, methods=["GET"]),
        ]

    async def _add(self, request: Request) -> ArrayResponse | StreamResponse:
        upload = await upload_request(request.query_params, self._backend)
        if upload.importing.is_nocopy:  # Kubo then reads the files or URLs that the client names.
            require_role(request.scope, Role.ADMIN, "an upload with nocopy")
        content_type = request.headers.get("content-type", "")
        query = query_at(request.scope["path"], request.query_params)
        changes = OptionChanges(self._backend, query, is_upload=True)
        lines = with_failure(
            self._uploader.store(upload, content_type, BodyStream(request), changes, request.scope)
        )
        if upload.is_streamed:
            return StreamResponse(lines, _STREAM_HEADERS)
        return ArrayResponse(lines)
