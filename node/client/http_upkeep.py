"""The primitives of ``drain``, ``repair``, ``rebalance`` and ``verify`` as requests to a daemon."""

from __future__ import annotations

import json
from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing

from node import limits
from node.api.rounds import BATCH_S, PIN_S, Line
from node.api.upkeep import Round, UpkeepCalls
from node.client.daemons import Call, Daemons
from node.client.pin_lists import object_of


class HTTPUpkeep(UpkeepCalls):
    """A base class of ``HTTPCluster``."""

    _daemons: Daemons

    async def _round(
        self, request: Round, query: Mapping[str, str], timeout_s: float
    ) -> AsyncGenerator[Line, None]:
        wait_s = BATCH_S + timeout_s
        if request.kind != "verify":  # The round begins with a survey of all pins.
            asking = Call("GET", "/raft/status", timeout_s=timeout_s)
            wait_s += ((await self._daemons.fetch(asking, object_of)).get("pins") or 0) * PIN_S
        call = Call(
            "GET" if request.is_dry_run else "POST",
            f"/raft/{request.kind}/{request.peer_id}".removesuffix("/"),
            query,
            None if request.cids is None else json.dumps({"cids": request.cids}).encode(),
            timeout_s=wait_s,
            pause_s=wait_s,
            daemon_s=timeout_s,
        )
        most_bytes = limits.MAX_CLIENT_ANSWER_BYTES
        lines = self._daemons.stream(call, lambda answer: answer.objects(object_of, most_bytes))
        async with aclosing(lines):
            async for line in lines:
                yield line

    async def _cancel_drain(self, peer_id: str, timeout_s: float) -> None:
        call = Call("DELETE", f"/raft/drain/{peer_id}", timeout_s=timeout_s, daemon_s=timeout_s)
        await self._daemons.fetch(call, lambda _: None)
