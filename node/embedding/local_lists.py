"""Sends a group of pins to a member in this process, through the code of ``POST`` and ``DELETE /pins``."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass

import trio
from starlette.datastructures import QueryParams

from node.api.errors import ClusterError
from node.api.pin_lists import Sent, change_group, failure_in_list, is_path, request_of
from node.api.pin_query import PinFields, query_of
from node.embedding.local_errors import limited
from node.http.backend import Backend
from node.http.rest.bulk import BulkHandlers


@dataclass(frozen=True, slots=True)
class LocalLists:
    """Adds (POST) or removes (DELETE) pins."""

    backend: Backend
    method: str
    timeout_s: float
    change_path: Callable[[PinFields], Awaitable[object]]
    """Changes a pin that has an IPFS path in place of its CID."""

    async def change(self, group: Sequence[PinFields]) -> Sent:
        """Return the outcomes of one of the ``groups`` of a list."""
        return await change_group(self._send, group, self.timeout_s, trio.current_time, trio.sleep)

    async def _send(self, pins: Sequence[PinFields]) -> AsyncGenerator[ClusterError | None, None]:
        if is_path(pins[0]):
            await self.change_path(pins[0])
            yield None
            return
        query, body = request_of(pins)
        options = QueryParams(query | {"timeout": f"{self.timeout_s:f}s"})
        async with aclosing(_one_piece(body)) as pieces:
            with limited(self.timeout_s):
                # The program that runs this peer has all rights.
                batches = await BulkHandlers(self.backend).change(
                    self.method, options, pieces, require_admin=lambda _: None
                )
            async with aclosing(batches):
                while True:
                    with limited(self.timeout_s, is_change=True):
                        lines = await anext(batches, None)
                    if lines is None:
                        return
                    for line in lines:
                        yield failure_in_list(line)


def needs_of(group: Sequence[PinFields]) -> dict[str, str]:
    """Return a query that needs as many members as any pin of ``group``, and the holders that they name."""
    least = max(pin.get("replication_factor_min", 0) for pin in group)
    factors = dict.fromkeys(("replication_factor_min", "replication_factor_max"), least)
    return query_of(factors | {"user_allocations": group[0].get("user_allocations")})


async def _one_piece(body: bytes) -> AsyncGenerator[bytes, None]:
    yield body
