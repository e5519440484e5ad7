"""``/raft/search``: finds pins in this peer's indexes, one page at a time."""

from dataclasses import replace
from functools import cache
from itertools import islice
from typing import Final

import msgspec
import trio
from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from keys.peer_id import PeerID
from node import limits
from node.api.pin_names import has_record, names_of, without_expired
from node.api.search_query import SEARCH_PATH
from node.escaping import MAX_SHOWN_NAMES
from node.http.backend import Backend
from node.http.json_objects import other_names_json
from node.http.rest.pins import read_pinset
from node.http.search_options import cursor_of, limit_of, place_of, search_of
from node.pinset.date_order import DateOrder
from node.pinset.search import Hit, PinSearch
from node.work.batches import batched
from pinstate.cid import InvalidCid, parse_cid
from pinstate.pin_json import peer_text, pin_to_json, time_text

_NANOSECONDS_PER_MS: Final = 1_000_000
_LAST_MS: Final = 253_402_300_799_999
"""The end of the year 9999. RFC 3339 has no later time."""


class SearchHandlers:
    """Handlers of searches."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._order = DateOrder()

    def routes(self) -> list[Route]:
        return [Route(SEARCH_PATH, self._search, methods=["GET"])]

    async def _search(self, request: Request) -> Response:
        _, headers = await read_pinset(self._backend, request.query_params)
        body = msgspec.json.encode(await self.find(request.query_params)) + b"\n"
        return Response(body, media_type="application/json", headers=headers)

    async def find(self, query: QueryParams) -> dict[str, object]:
        """Return the page that ``query`` asks for, in JSON. It is from this peer's own copy."""
        own, members = self._backend.consensus.peer_id, self._backend.consensus.peers()
        search, limit = search_of(query, members, self._backend.directory), limit_of(query)
        # This peer's own clock may be ahead, and would then hide names that have not expired.
        search = replace(search, now_ns=await self._backend.pins.time_for_date())
        origin = search, own, self._backend.consensus.index.generation
        after = place_of(query["cursor"], *origin) if "cursor" in query else None
        hits = await self._of_cid(query["q"], search) if "q" in query and not after else []
        cursor = None
        if not hits:
            (index := self._backend.consensus.index).check_complete()
            found = await self._order.first_hits(index, search, after, limit + 1)
            hits = [hit for hit, _ in found[:limit]]
            cursor = cursor_of(found[limit - 1][1], *origin) if len(found) > limit else None
        return {"hits": await self._in_json(hits, members, search.now_ns), "cursor": cursor}

    async def _of_cid(self, text: str, search: PinSearch) -> list[Hit]:
        """Return the pin of the CID in ``text``, if it meets the other conditions."""
        try:
            cid = parse_cid(text.removeprefix("/ipfs/").removeprefix("ipfs://"))
        except InvalidCid:
            return []
        hit = await self._backend.consensus.index.get(cid)
        return replace(search, name_prefix="").matches(hit) if hit else []

    async def _in_json(self, hits: list[Hit], members: list[PeerID], now_ns: int) -> list[object]:
        everyone = [peer.multihash for peer in members]
        name_of = cache(self._name_of)
        found: list[object] = []
        for batch in batched(hits, limits.MAX_STREAM_CHUNK_PINS):
            shared = [hit.pin.cid for hit in batch if has_record(hit.pin)]
            stored = await self._backend.consensus.index.get_all(shared) if shared else []
            wholes = {hit.pin.cid: hit.pin for hit in stored}
            names = {cid: names_of(whole, now_ns) for cid, whole in wholes.items()}
            for found_pin, created_ms in batch:
                pin = without_expired(
                    found_pin, 0
                )  # Release 0.8 may have stored an expired name as shown.
                others = (name for name in names.get(pin.cid, ()) if name != pin.name)
                holders = everyone if pin.is_everywhere else pin.allocations or ()
                created_ns = min(max(created_ms, 0), _LAST_MS) * _NANOSECONDS_PER_MS
                whole = wholes.get(pin.cid, pin)  # A view has only one of the names.
                # ``created_ms`` is the time of the pin's last write, which may be another name's.
                if whole.timestamp != pin.timestamp:
                    created_ns = pin.timestamp or created_ns
                found.append(
                    {
                        "pin": pin_to_json(pin),
                        "created": time_text(created_ns),
                        "holders": {peer_text(peer): name_of(peer) for peer in holders},
                    }
                    | other_names_json([*islice(others, MAX_SHOWN_NAMES)])
                )
            await trio.lowlevel.checkpoint()
        return found

    def _name_of(self, multihash: bytes) -> str:
        try:
            return self._backend.directory.name_of(PeerID(multihash))
        except ValueError:  # The pinset accepts any bytes as an allocation.
            return peer_text(multihash)
