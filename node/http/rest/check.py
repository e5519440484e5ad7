"""``GET /raft/check``: compare this peer's pinset with those of all other members.

The response has a line for each member, followed by one for each pin that differs there::

    {"peer": "12D3...", "compared": ["name", ...], "count": 1, "error": ""}
    {"peer": "12D3...", "fields": ["name"], "here": {"cid": "Qm...", ...}, "there": {...}}

``here`` or ``there`` is null if that peer lacks the pin. A peer that lags is not compared.
IPFS Cluster has no such path.
"""

from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack

from starlette.requests import Request
from starlette.routing import Route

from keys.peer_id import PeerID
from node import limits
from node.content.status.pinset_check import Difference, PinsetCheck
from node.http.backend import Backend
from node.http.json_objects import JSONObject, StreamResponse
from node.rpc.errors import RpcError
from pinstate.pin_json import pin_to_json
from raft_over_libp2p.errors import NotReady, RaftError, StorageError


class CheckHandlers:
    """Handler of requests to compare pinsets."""

    def __init__(self, backend: Backend) -> None:
        self._consensus = backend.consensus
        self._check = PinsetCheck(backend.consensus, backend.rpc, backend.scratch_folder)

    def routes(self) -> list[Route]:
        return [Route("/raft/check", self._compare, methods=["GET"])]

    async def _compare(self, _: Request) -> StreamResponse:
        return StreamResponse(self._lines())

    async def _lines(self) -> AsyncGenerator[list[JSONObject]]:
        lag = await self._own_lag()
        for peer in self._consensus.peers():
            if peer == self._consensus.peer_id:
                continue
            line: JSONObject = {"peer": str(peer), "compared": [], "count": 0, "error": ""}
            if lag:
                yield [line | {"error": lag}]
                continue
            async with AsyncExitStack() as stack:
                try:
                    result = await stack.enter_async_context(self._check.compare(peer))
                except (RpcError, StorageError, ValueError, NotReady) as error:
                    yield [line | {"error": str(error)}]
                    continue
                yield [line | {"compared": result.fields, "count": result.count}]
                async for page in result.differences():
                    yield [_to_json(peer, difference) for difference in page]

    async def _own_lag(self) -> str:
        """Return why this peer's pinset is too old to be compared, or "". Without a leader, none is newer."""
        try:
            if self._consensus.status().core.leader is not None:
                await self._consensus.wait_for_sync(timeout_s=limits.PINSET_LAG_S)
        except RaftError as error:
            return f"the peer that was asked lags: {error}"
        return ""


def _to_json(peer: PeerID, difference: Difference) -> JSONObject:
    return {
        "peer": str(peer),
        "fields": difference.fields,
        "here": difference.here and pin_to_json(difference.here),
        "there": difference.there and pin_to_json(difference.there),
    }
