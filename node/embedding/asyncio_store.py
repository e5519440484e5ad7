"""Lets the peer's thread, which runs trio, call a store that is written for asyncio."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Iterable
from contextlib import suppress
from typing import Any, TypeVar

import trio

from node.api.store import AsyncContentStore, can_verify

T = TypeVar("T")


class AsyncioStore(AsyncContentStore):
    """Runs each call of ``store`` as a task of ``loop``."""

    def __init__(self, store: AsyncContentStore, loop: asyncio.AbstractEventLoop) -> None:
        self._store = store
        self._loop = loop
        if not can_verify(store):
            self.verify = super().verify  # type: ignore[method-assign]

    async def pin(self, cid: str) -> None:
        await self._in_loop(self._store.pin(cid))

    async def unpin(self, cid: str) -> None:
        await self._in_loop(self._store.unpin(cid))

    async def list(self) -> Iterable[str]:
        async def read() -> Iterable[str]:
            return tuple(await self._store.list())  # The result may be a view of the store's data.

        return await self._in_loop(read())

    async def free_bytes(self) -> int:
        return await self._in_loop(self._store.free_bytes())

    async def has(self, cid: str) -> bool:
        return await self._in_loop(self._store.has(cid))

    async def verify(self, cid: str) -> bool:
        return await self._in_loop(self._store.verify(cid))

    async def _in_loop(self, call: Coroutine[Any, Any, T]) -> T:
        return await run_in_loop(self._loop, call)


async def run_in_loop(loop: asyncio.AbstractEventLoop, call: Coroutine[Any, Any, T]) -> T:
    """Run ``call`` as a task of ``loop``, and wait for it in trio."""
    token, ended = trio.lowlevel.current_trio_token(), trio.Event()

    def wake(_: object) -> None:
        with suppress(trio.RunFinishedError):
            token.run_sync_soon(ended.set)

    future = asyncio.run_coroutine_threadsafe(call, loop)
    future.add_done_callback(wake)
    try:
        await ended.wait()
    finally:
        future.cancel()
    return future.result()
