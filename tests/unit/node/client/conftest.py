"""Runs each test with the blocking client, and with the async client under asyncio and trio."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest
from anyio.from_thread import BlockingPortal, start_blocking_portal

from node import AsyncClusterClient, BlockingCluster, ClusterClient
from tests.support.node.fake_daemon import FakeDaemon, fake_daemon
from tests.unit.node.client.connecting import Connect


class InEventLoop(BlockingCluster):
    """An async client whose calls run in the event loop of another thread."""

    def __init__(self, portal: BlockingPortal, client: AsyncClusterClient) -> None:
        self._portal, self._client = portal, client

    def _run(self, call):
        return self._portal.call(call, self._client)

    def _iterate(self, start):
        items = start(self._client)
        try:
            while (item := self._run(lambda _: _next(items))) is not None:
                yield item
        finally:
            self._run(lambda _: _close(items))


async def _next(items):
    return await anext(items, None)


async def _close(items):
    await items.aclose()


@pytest.fixture(params=["blocking", "asyncio", "trio"])
def connect(request: pytest.FixtureRequest) -> Iterator[Connect]:
    with ExitStack() as stack:

        def open_client(*addresses: str, **options) -> BlockingCluster:
            if request.param == "blocking":
                return stack.enter_context(ClusterClient(*addresses, **options))
            portal = stack.enter_context(start_blocking_portal(request.param))
            opened = portal.wrap_async_context_manager(AsyncClusterClient(*addresses, **options))
            return InEventLoop(portal, stack.enter_context(opened))

        yield open_client


@pytest.fixture
def other() -> Iterator[FakeDaemon]:
    with fake_daemon() as daemon:
        yield daemon
