"""A program's own store, which keeps its content in the model of Kubo, where the checks find it."""

from __future__ import annotations

import math

import trio

from node.api.store import AsyncContentStore
from node.ipfs.daemon import IPFSDaemon
from pinstate.cid import cid_text, parse_cid
from pinstate.pin import PinMode


class KuboStore(AsyncContentStore):
    def __init__(self, ipfs: IPFSDaemon, fetched_until: dict[bytes, float]) -> None:
        self._ipfs = ipfs
        self._fetched_until = fetched_until

    async def pin(self, cid: str) -> None:
        self._fetched_until[parse_cid(cid)] = math.inf
        try:
            if not await self.has(cid):
                await self._ipfs.pin(parse_cid(cid), max_depth=-1)
        finally:
            self._fetched_until[parse_cid(cid)] = trio.current_time()

    async def unpin(self, cid: str) -> None:
        await self._ipfs.unpin(parse_cid(cid))

    async def list(self) -> list[str]:
        pages = self._ipfs.pin_pages(PinMode.RECURSIVE)
        return [cid_text(cid) async for page in pages for cid, _ in page]

    async def free_bytes(self) -> int:
        repo = await self._ipfs.repo_stat()
        return repo.max_bytes - repo.size_bytes

    async def has(self, cid: str) -> bool:
        return await self._ipfs.pin_mode(parse_cid(cid)) is PinMode.RECURSIVE
