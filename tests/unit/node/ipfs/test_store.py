"""The tracker on a program's own store. The content simulation also has members with a store."""

import asyncio
import math
import threading
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from random import Random

import pytest
import trio

from node import AsyncContentStore, ContentStore
from node.api.store import can_verify, check_store
from node.embedding.asyncio_peer import AsyncioStore
from node.errors import IPFSError
from node.ipfs.store import StoreConnector
from node.tracker.interface import TrackerStatus
from node.tracker.tracker import IPFSTracker
from node.tracker.verification import UNHEALABLE, Finding, Verification
from pinstate import PinMode, PinState, cid_text
from tests.support.kubo.client import CONFIG as IPFS_CONFIG
from tests.support.node.accounts import account_of
from tests.support.node.embedded_peers import SetStore
from tests.support.node.tracker_rig import (
    CONFIG,
    OTHER,
    OWN,
    FakeConsensus,
    FakeHolders,
    Peer,
    cid,
    no_sources,
    on_other_peer,
    pin,
)

WITHOUT_KUBO = replace(IPFS_CONFIG, node_multiaddr="")


def text(name: object) -> str:
    return cid_text(cid(name))


@dataclass
class SlowStore(AsyncContentStore):
    cids: set[str] = field(default_factory=set)
    delays_s: dict[str, float] = field(default_factory=dict)
    broken: set[str] = field(default_factory=set)
    busy: set[str] = field(default_factory=set)
    overlaps: int = 0
    calls: int = 0

    async def pin(self, cid: str) -> None:
        await self._work(cid)
        self.cids.add(cid)

    async def unpin(self, cid: str) -> None:
        await self._work(cid)
        self.cids.discard(cid)

    async def _work(self, cid: str) -> None:
        self.calls += 1
        self.overlaps += cid in self.busy
        self.busy.add(cid)
        await trio.sleep(self.delays_s.get(cid, 0))
        self.busy.discard(cid)
        if cid in self.broken:
            raise OSError("no space left on device")

    async def list(self) -> set[str]:
        return {*self.cids, ".DS_Store"}

    async def free_bytes(self) -> int:
        return 1000


@asynccontextmanager
async def running(folder: Path, store: SlowStore) -> AsyncIterator[Peer]:
    async with (
        StoreConnector.open_store(store, WITHOUT_KUBO, OWN) as connector,
        trio.open_nursery() as nursery,
    ):
        consensus, holders = FakeConsensus(PinState()), FakeHolders()
        consensus.is_ready.set()
        tracker = IPFSTracker(
            consensus,
            connector,
            account_of(connector),
            no_sources(),
            CONFIG,
            peername="a",
            record=folder / "pins",
            inline=True,
        )
        peer = Peer(consensus, None, tracker, holders)
        nursery.start_soon(peer.run)
        await peer.until_idle()
        yield peer
        nursery.cancel_scope.cancel()


async def settle(peer: Peer) -> None:
    await trio.sleep(1)
    await peer.until_idle()


async def test_store_keeps_what_it_had_and_loses_what_the_cluster_added(
    tmp_path: Path, autojump_clock
) -> None:
    store = SlowStore({text("own")})
    pins = pin("own"), pin("added"), pin("direct", mode=PinMode.DIRECT, max_depth=0)
    async with running(tmp_path, store) as peer:
        peer.consensus.pin(*pins)
        await settle(peer)
        assert [TrackerStatus.PINNED] * 3 == list((await peer.statuses()).values())
        peer.consensus.unpin(*pins)
        await settle(peer)

    assert {text("own")} == store.cids


async def test_store_keeps_a_moved_pin_until_the_new_holder_has_it(
    tmp_path: Path, autojump_clock
) -> None:
    store = SlowStore()
    async with running(tmp_path, store) as peer:
        peer.consensus.pin(pin(1))
        await settle(peer)
        peer.holders.lacking.add(OTHER.multihash)
        peer.consensus.pin(on_other_peer(pin(1)))
        await trio.sleep(300)
        assert {text(1)} == store.cids
        peer.holders.lacking.clear()
        await settle(peer)
        assert set() == store.cids


async def test_status_shows_an_error_of_the_store_and_lost_content(
    tmp_path: Path, autojump_clock
) -> None:
    store = SlowStore(broken={text("fails")})
    async with running(tmp_path, store) as peer:
        peer.consensus.pin(pin("fails"), pin("lost"))
        failed = await peer.until_failed("fails")
        await trio.sleep(1)
        store.cids.clear()

        assert "the store failed: OSError: no space left on device" == failed.error
        assert TrackerStatus.UNEXPECTEDLY_UNPINNED == await peer.status("lost")


@pytest.mark.slow
async def test_pins_that_hang_delay_no_other_pin_and_are_reported(
    tmp_path: Path, autojump_clock
) -> None:
    store = SlowStore(delays_s={text(number): math.inf for number in range(30)})
    async with running(tmp_path, store) as peer:
        peer.consensus.pin(*map(pin, range(30)))
        await trio.sleep(20)
        peer.consensus.pin(pin("quick"))
        await trio.sleep(5)
        assert {text("quick")} == store.cids
        await trio.sleep(300)

        assert (30, "the store has not finished the pin in 120 s, and still tries") == (
            peer.tracker.failures
        )
        assert 31 == store.calls


@pytest.mark.slow
async def test_content_is_no_copy_while_an_overdue_unpin_goes_on(
    tmp_path: Path, autojump_clock
) -> None:
    store = SlowStore()
    async with running(tmp_path, store) as peer:
        peer.consensus.pin(pin(1))
        await settle(peer)
        store.delays_s[text(1)] = WITHOUT_KUBO.unpin_timeout_s + 50
        peer.consensus.unpin(pin(1))
        await peer.until_failed(1)
        store.delays_s.clear()
        peer.consensus.pin(pin(1))
        await trio.sleep(1)

        assert TrackerStatus.PINNING == await peer.status(1)
        await settle(peer)
        assert {text(1)} == store.cids


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
async def test_store_ends_equal_to_the_pinset_whatever_interrupts_its_calls(
    tmp_path: Path, autojump_clock, seed: int
) -> None:
    rng, store = Random(seed), SlowStore()
    async with running(tmp_path, store) as peer:
        for _ in range(40):
            name = rng.randrange(3)
            store.delays_s[text(name)] = rng.choice([0, 0.3, 3, 10])
            rng.choice([peer.consensus.pin, peer.consensus.unpin])(pin(name))
            await trio.sleep(rng.choice([0, 0.1, 1, 5]))
            listed = (await peer.statuses()).get(cid(name))
            if TrackerStatus.PINNED in {listed, await peer.status(name)}:
                assert text(name) in store.cids - store.busy
        await settle(peer)
        await trio.sleep(10)

        assert {each.cid_text for each in peer.consensus.pins.list()} == store.cids
        assert 0 == store.overlaps


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_peer_that_stops_waits_for_a_running_unpin(
    tmp_path: Path, autojump_clock, is_cancelled: bool
) -> None:
    store = SlowStore()
    with trio.CancelScope() as scope:
        async with running(tmp_path, store) as peer:
            peer.consensus.pin(pin(1))
            await settle(peer)
            store.delays_s[text(1)] = 30
            peer.consensus.unpin(pin(1))
            await peer.until(lambda: store.busy)
            if is_cancelled:
                scope.cancel()

    assert set() == store.cids


async def test_store_that_does_not_answer_is_an_error_and_not_an_empty_store(
    autojump_clock,
) -> None:
    class Hanging(SlowStore):
        async def list(self) -> set[str]:
            await trio.sleep_forever()

    async with StoreConnector.open_store(Hanging(), WITHOUT_KUBO, OWN) as connector:
        for question in (connector.held(cid(1)), anext(connector.pin_pages(PinMode.RECURSIVE))):
            with pytest.raises(IPFSError, match="did not answer within 300 s"):
                await question


async def test_lazy_list_is_read_in_one_thread_and_only_as_far_as_needed() -> None:
    threads, ended = [], threading.Event()

    class Endless(SetStore):
        def list(self):
            try:
                while True:
                    threads.append(threading.get_ident())
                    yield text(len(threads))
            finally:
                ended.set()

    async with StoreConnector.open_store(Endless(), WITHOUT_KUBO, OWN) as connector:
        async with aclosing(connector.pin_pages(PinMode.RECURSIVE)) as pages:
            assert (cid(1), "") == (await anext(pages))[0]
        assert await trio.to_thread.run_sync(ended.wait, 20)

    assert 1 == len(set(threads))
    assert len(threads) < 2000


async def test_list_of_paths_is_an_error_and_not_an_empty_store() -> None:
    store = SetStore()
    store.cids = {Path(text(1))}
    async with StoreConnector.open_store(store, WITHOUT_KUBO, OWN) as connector:
        with pytest.raises(IPFSError, match="must return CIDs as str"):
            await anext(connector.pin_pages(PinMode.RECURSIVE))


@pytest.mark.slow
async def test_peer_survives_a_store_whose_list_fails(tmp_path: Path, autojump_clock) -> None:
    class Flaky(SlowStore):
        failures = 5

        async def list(self) -> set[str]:
            self.failures -= 1
            if self.failures >= 0:
                raise OSError("too many open files")
            return await super().list()

    async with running(tmp_path, store := Flaky()) as peer:
        peer.consensus.pin(pin("a"))
        await trio.sleep(600)

        assert store.failures < 0
        assert TrackerStatus.PINNED == await peer.status("a")


def test_store_whose_calls_would_never_be_awaited_is_refused() -> None:
    class Mixed(SetStore):
        async def pin(self, cid: str) -> None:
            pass

    with pytest.raises(TypeError, match=r"Mixed\.pin must be defined with def"):
        check_store(Mixed())
    with pytest.raises(TypeError, match="instance of a subclass"):
        check_store(ContentStore)


@dataclass
class VerifyingStore(SlowStore):
    damaged: set[str] = field(default_factory=set)
    can_heal: bool = False

    async def pin(self, cid: str) -> None:
        await super().pin(cid)
        if self.can_heal:
            self.damaged.discard(cid)

    async def verify(self, cid: str) -> bool:
        if cid in self.broken:
            raise OSError("too many open files")
        return cid not in self.damaged


async def verified(peer: Peer, name: object) -> Verification:
    await trio.sleep(0.1)
    return (await peer.tracker.verify([cid(name)], max_age_s=0, wait_s=60))[cid(name)]


async def test_store_that_verifies_is_healed_by_pinning_again(tmp_path, autojump_clock) -> None:
    store = VerifyingStore()
    async with running(tmp_path, store) as peer:
        peer.consensus.pin(pin("a"))
        await settle(peer)
        assert Finding.WHOLE == (await verified(peer, "a")).finding
        store.broken = {text("a")}
        assert Finding.NOT_CHECKED == (await verified(peer, "a")).finding
        assert TrackerStatus.PINNED == await peer.status("a")
        store.broken, store.damaged = set(), {text("a")}
        assert (await verified(peer, "a")).reason.startswith(UNHEALABLE)
        assert TrackerStatus.PIN_ERROR == await peer.status("a")
        store.can_heal = True
        assert Finding.HEALED == (await verified(peer, "a")).finding


async def _needs_a_signature(_cid: str, _signature: bytes) -> bool:
    return False


async def _returns_nothing(_cid: str) -> None:
    pass


@pytest.mark.parametrize("unrelated", [True, "ca.pem", _needs_a_signature, _returns_nothing, len])
async def test_unrelated_attribute_named_verify_is_no_verification(
    tmp_path, autojump_clock, unrelated
) -> None:
    store = SlowStore()
    store.verify = unrelated
    async with running(tmp_path, store) as peer:
        peer.consensus.pin(pin("a"))
        await settle(peer)
        await verified(peer, "a")
        assert (Finding.UNSUPPORTED, "its store cannot verify") == await verified(peer, "a")
        assert TrackerStatus.PINNED == await peer.status("a")


async def test_verify_of_a_store_runs_in_a_thread_or_in_its_asyncio_loop() -> None:
    class InThreads(ContentStore):
        pin = unpin = list = free_bytes = None

        def verify(self, cid: str) -> bool:
            return cid == text("a") and threading.current_thread() is not threading.main_thread()

    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        assert not can_verify(AsyncioStore(SlowStore(), loop))
        for store in (InThreads(), AsyncioStore(VerifyingStore(damaged={text("b")}), loop)):
            async with StoreConnector.open_store(store, WITHOUT_KUBO, OWN) as connector:
                assert [False, True] == [bool(await connector.find_fault(cid(n))) for n in "ab"]
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


async def test_store_lists_its_content_also_for_a_large_pinset(
    tmp_path, autojump_clock, monkeypatch
) -> None:
    monkeypatch.setattr("node.tracker.limits.MAX_LISTED_PINS", 0)
    monkeypatch.delattr("node.tracker.pinning.daemon_comparison.DaemonQuestions")
    async with running(tmp_path, SlowStore()) as peer:
        peer.consensus.pin(pin("a"))
        await settle(peer)

        assert {} == await peer.unusual(is_fresh=True)
