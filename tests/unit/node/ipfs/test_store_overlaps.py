"""A store's answer that it has some content does not count if an unpin of that content ran meanwhile."""

from contextlib import suppress
from dataclasses import replace

import pytest
import trio

from node import AsyncContentStore
from node.errors import IPFSError
from node.ipfs.store import StoreConnector
from pinstate.cid import cid_text
from pinstate.pin import PinMode
from tests.support.kubo.client import CONFIG
from tests.support.node.tracker_rig import OWN
from tests.unit.node.tracker.steps import (
    A,
    B,
)


class LateStore(AsyncContentStore):
    """A store whose calls take two seconds. Each answer shows the content from when the call began."""

    def __init__(self) -> None:
        self.cids = {cid_text(A)}
        self.changes: list[str] = []

    async def pin(self, cid: str) -> None:
        await self.change("pin")
        self.cids.add(cid)

    async def unpin(self, cid: str) -> None:
        await self.change("unpin")
        self.cids.discard(cid)

    async def change(self, name: str) -> None:
        self.changes.append(name)
        await trio.sleep(2)
        self.changes.append("end")

    async def list(self) -> set[str]:
        cids = set(self.cids)
        await trio.sleep(2)
        return cids

    async def verify(self, cid: str) -> bool:
        return cid in await self.list()

    async def free_bytes(self) -> int:
        return 1000


def connected(store: LateStore):
    return StoreConnector.open_store(store, replace(CONFIG, node_multiaddr=""), OWN)


async def is_held(connector: StoreConnector) -> bool:
    return bool(await connector.held(A))


async def is_listed(connector: StoreConnector) -> bool:
    return any([page async for page in connector.pin_pages(PinMode.RECURSIVE)])


async def is_whole(connector: StoreConnector) -> bool:
    with suppress(IPFSError):
        return await connector.find_fault(A) is None
    return False


@pytest.mark.parametrize("unpin_at_s", [0, 2.5], ids=["unpin first", "question first"])
@pytest.mark.parametrize("is_copy", [is_held, is_listed, is_whole])
async def test_answer_of_a_store_that_overlaps_an_unpin_shows_no_copy(
    autojump_clock, is_copy, unpin_at_s
) -> None:
    async def unpin() -> None:
        await trio.sleep(unpin_at_s)
        await connector.unpin(A)

    async with connected(LateStore()) as connector, trio.open_nursery() as nursery:
        assert await is_copy(connector)
        nursery.start_soon(unpin)
        # The connector must still remember the unpin of A when this query about B has ended.
        nursery.start_soon(connector.held, B)
        await trio.sleep(1)

        assert not await is_copy(connector)


async def test_pin_in_a_store_follows_an_abandoned_unpin(autojump_clock) -> None:
    async with connected(store := LateStore()) as connector:
        with trio.move_on_after(1.2):
            await connector.unpin(A)
        assert connector.is_changing(A)

        await connector.pin(A)

        assert (["unpin", "end", "pin", "end"], {cid_text(A)}) == (store.changes, store.cids)


async def test_pin_and_unpin_that_begin_together_do_not_overlap_in_a_store(autojump_clock) -> None:
    async with connected(store := LateStore()) as connector, trio.open_nursery() as nursery:
        nursery.start_soon(connector.unpin, A)
        nursery.start_soon(connector.pin, A)

    assert ["end", "end"] == store.changes[1::2]


async def test_store_whose_verification_hangs_is_asked_again(autojump_clock) -> None:
    """A timeout must not mark the store as unable to verify. Its copies would then count unchecked."""
    store = LateStore()
    store.list = trio.sleep_forever
    async with connected(store) as connector:
        assert not await is_whole(connector)
        del store.list

        assert await is_whole(connector)
