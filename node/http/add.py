"""``POST /add``: add files to IPFS and pin them.

The upload goes to this peer's IPFS daemon, with options that give the same CIDs as IPFS Cluster's own
importer. Then the content is pinned like any other, and the allocated peers fetch it. The response
ends when enough of them hold it: from then on the upload no longer depends on this peer. IPFS
Cluster instead sends the blocks to the allocated peers first.
"""

from __future__ import annotations

import time
from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing
from typing import Final

import trio
from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from node import limits
from node.http.backend import Backend
from node.http.body import BodyStream
from node.http.errors import EXPECTED_ERRORS, APIError
from node.http.json_objects import JSONObject, StreamResponse, json_response
from node.http.pin_options import cid_of, pin_options, timeout_of
from node.rpc.iteration import closing
from node.tracker.interface import ANY_ERROR, TrackerStatus
from pinstate.pin import Pin
from pinstate.pin_json import pin_to_json
from raft_over_libp2p.errors import OutcomeUnknown

_FLAGS: Final = {
    **dict.fromkeys(("1", "t", "T", "true", "TRUE", "True"), True),
    **dict.fromkeys(("0", "f", "F", "false", "FALSE", "False"), False),
}
"""Go's ``strconv.ParseBool``."""
_LAYOUTS: Final = frozenset({"", "balanced", "trickle"})
_DONE: Final = TrackerStatus.PINNED | ANY_ERROR


class AddHandlers:
    """Handler of uploads."""

    def __init__(self, backend: Backend) -> None:
        self._own_id = backend.consensus.peer_id.multihash
        self._pins = backend.pins
        self._ipfs = backend.ipfs
        self._timeout_s = backend.config.operation_timeout_s
        self._replication = backend.config.replication

    def routes(self) -> list[Route]:
        return [Route("/add", self._add, methods=["POST"])]

    async def _add(self, request: Request) -> Response | StreamResponse:
        query = request.query_params
        _refuse_unsupported(query)
        options = pin_options(query, defaults=self._replication, now_ns=time.time_ns())
        if _flag(query, "local") and not (options.user_allocations or options.is_everywhere):
            options = options.replace(user_allocations=(self._own_id,))
        lines = self._results(request, options)
        if _flag(query, "stream-channels", default=True):
            return StreamResponse(lines)
        async with aclosing(lines):
            return json_response([line async for batch in lines for line in batch])

    async def _results(self, request: Request, options: Pin) -> AsyncGenerator[list[JSONObject]]:
        """Add the files in the body, then pin what contains them. Yield a line for each file and folder."""
        query = request.query_params
        timeout_s = timeout_of(query, self._timeout_s)
        is_wrapped = _flag(query, "wrap-with-directory")
        roots: list[JSONObject] = []
        content_type = request.headers.get("content-type", "")
        added = self._ipfs.add(BodyStream(request), content_type, _ipfs_options(query))
        async with closing(added):
            async for item in added:
                line = _to_json(item)
                if line["cid"] is None or "/" in str(line["name"]):
                    yield [line]
                    continue
                if is_wrapped and roots:  # The folder around all files comes last.
                    yield [roots.pop()]
                roots.append(line)
        if not roots:
            raise APIError(400, "the upload contains no file")
        for root in roots:
            if not _flag(query, "no-pin"):
                try:
                    await self._pin(root, options, timeout_s)
                except EXPECTED_ERRORS:
                    yield [root]  # The client can pin it later.
                    raise
            yield [root]

    async def _pin(self, root: JSONObject, options: Pin, timeout_s: float) -> None:
        pin = options.replace(cid=cid_of(str(root["cid"])))
        pin = await self._pins.pin(pin, timeout_s=timeout_s)
        if pin.allocations:
            root["allocations"] = pin_to_json(pin)["allocations"]
        await self._wait_for_holders(pin)

    async def _wait_for_holders(self, pin: Pin) -> None:
        """Return when enough peers hold the content of ``pin``.

        If this takes longer than ``ADDED_CONTENT_S``, the peers go on after the response.

        Raises:
            OutcomeUnknown: no allocated peer can store the content.

        """
        pause_s = 0.05
        with trio.move_on_after(limits.ADDED_CONTENT_S):
            while True:
                info = await self._pins.status(pin.cid)
                peers = [p for p in info.peers.values() if p.status != TrackerStatus.REMOTE]
                holders = sum(peer.status == TrackerStatus.PINNED for peer in peers)
                has_ended = all(peer.status & _DONE for peer in peers)
                if holders >= max(1, pin.replication_factor_min) or (holders and has_ended):
                    return
                if has_ended:
                    errors = "; ".join(f"{peer.peername}: {peer.error}" for peer in peers)
                    raise OutcomeUnknown(
                        f"{pin.cid_text} is pinned in the cluster, but only this peer's IPFS daemon "
                        f"holds the content: {errors}"
                    )
                await trio.sleep(pause_s)
                pause_s = min(2 * pause_s, limits.MAX_STATUS_PAUSE_S)


def _refuse_unsupported(query: QueryParams) -> None:
    for is_wanted, problem in (
        (_flag(query, "shard"), "shard=true is not supported: the content is stored as a whole"),
        (
            query.get("format") == "car",
            "format=car is not supported: use `ipfs dag import`, then pin",
        ),
        (query.get("mode") == "direct", "mode=direct is not possible for an upload"),
    ):
        if is_wanted:
            raise APIError(400, problem)


def _ipfs_options(query: QueryParams) -> dict[str, str]:
    """Return the options of the IPFS daemon's ``add`` that give the CIDs of IPFS Cluster."""
    layout = query.get("layout", "")
    if layout not in _LAYOUTS:
        raise APIError(400, "layout parameter is invalid: it is balanced or trickle")
    cid_version = query.get("cid-version") or "0"
    flags = {
        "pin": False,
        "progress": _flag(query, "progress"),
        "nocopy": _flag(query, "nocopy"),
        "raw-leaves": _flag(query, "raw-leaves", default=cid_version != "0"),
        "trickle": layout == "trickle",
        "wrap-with-directory": _flag(query, "wrap-with-directory"),
    }
    return {
        "chunker": query.get("chunker") or "size-262144",
        "cid-version": cid_version,
        "hash": query.get("hash") or "sha2-256",
        **{name: str(value).lower() for name, value in flags.items()},
    }


def _flag(query: QueryParams, name: str, *, default: bool = False) -> bool:
    text = query.get(name)
    if not text:
        return default
    if text not in _FLAGS:
        raise APIError(400, f"parameter {name} invalid: it is true or false, not {text[:40]!r}")
    return _FLAGS[text]


def _to_json(item: Mapping[str, object]) -> JSONObject:
    """Convert a line of the IPFS daemon to ``api.AddedOutput`` of IPFS Cluster."""
    line: JSONObject = {"name": item.get("Name", ""), "cid": item.get("Hash")}
    if "Bytes" in item:
        line["bytes"] = item["Bytes"]
    if "Size" in item:
        line["size"] = int(str(item["Size"]))
    return line
