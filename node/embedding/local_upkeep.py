"""The primitives of ``drain``, ``repair``, ``rebalance`` and ``verify`` on a member in this process."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing
from functools import cached_property

from keys.peer_id import PeerID
from node.api.rounds import BATCH_S, PIN_S, Line
from node.api.upkeep import Round, UpkeepCalls
from node.consensus.interface import pinset_of
from node.embedding.local_errors import as_cluster_error, limited
from node.http.backend import Backend
from node.http.rest.moves import MoveHandlers
from node.http.rest.verify import VerifyHandlers
from pinstate.cid import parse_cid


class LocalUpkeep(UpkeepCalls):
    """A base class of ``LocalCluster``."""

    _backend: Backend

    @cached_property
    def _moves(self) -> MoveHandlers:
        return MoveHandlers(self._backend)

    async def _round(
        self, request: Round, query: Mapping[str, str], timeout_s: float
    ) -> AsyncGenerator[Line, None]:
        with as_cluster_error():
            wait_s = BATCH_S + timeout_s + len(pinset_of(self._backend.consensus)) * PIN_S
        if request.kind == "verify":
            cids = None if request.cids is None else list(map(parse_cid, request.cids))
            heals = not request.is_dry_run
            batches = VerifyHandlers(self._backend).lines(cids, timeout_s, heals=heals)
        elif request.kind == "drain":
            batches = self._moves.drain(PeerID.parse(request.peer_id), query, timeout_s)
        else:
            batches = self._moves.round_of(
                request.kind, query, timeout_s, is_dry_run=request.is_dry_run
            )
        async with aclosing(batches):
            while True:
                with limited(wait_s, is_change=not request.is_dry_run):
                    lines = await anext(batches, None)
                if lines is None:
                    return
                for line in lines:
                    yield line

    async def _cancel_drain(self, peer_id: str, timeout_s: float) -> None:
        with limited(timeout_s, is_change=True):
            await self._moves.cancel_drain(PeerID.parse(peer_id))
