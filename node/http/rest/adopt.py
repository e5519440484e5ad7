"""``POST /raft/adopt/<path>``: pin content, and hand this member's own copy of it over to the cluster.

The path, the options and the response are those of ``POST /pins/<path>``. This is no option of that
route, because Go peers and earlier releases ignore unknown options, and would report success.
"""

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from node.api.pin_query import KEEP_NAMES_PATH, KEEP_OPTIONS_PATH
from node.content.cluster_pins import Amend
from node.http.backend import Backend
from node.http.errors import APIError
from node.http.json_objects import json_response
from node.http.option_changes import OptionChanges, query_at
from pinstate.pin import Pin


class AdoptHandlers:
    """Handler of adoptions."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend

    def routes(self) -> list[Route]:
        return [
            Route(start + "/adopt/{path:path}", self._adopt, methods=["POST"])
            for start in ("/raft", KEEP_OPTIONS_PATH, KEEP_NAMES_PATH)
        ]

    async def _adopt(self, request: Request) -> Response:
        timeout_s = self._backend.timeout_of(request.query_params)
        options = await self._backend.pin_options(request.query_params)
        pin = options.replace(cid=await self._backend.resolve(request.path_params["path"]))
        changes = OptionChanges(
            self._backend, query_at(request.scope["path"], request.query_params)
        )
        return json_response(await changes.write(self.adopt, pin, timeout_s))

    async def adopt(self, pin: Pin, *, timeout_s: float, amend: Amend | None = None) -> Pin:
        """Do as ``ClusterPins.adopt``. Raises ``APIError``, too."""
        if pin.pin_update:
            raise APIError(400, "pin-update cannot be combined with adopting")
        if (owned_pins := self._backend.owned_pins) is None:
            raise APIError(501, "this peer has a tracker of its own, which cannot adopt a copy")
        return await self._backend.pins.adopt(pin, owned_pins, timeout_s=timeout_s, amend=amend)
