"""Tests of the pin tracker with Kubo, the IPFS daemon."""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from shutil import rmtree

import pytest
import trio

from node.ipfs.daemon import IPFSDaemon
from node.tracker.interface import TrackerStatus
from node.tracker.tracker import IPFSTracker
from pinstate.cid import parse_cid
from pinstate.pin import Pin, PinMode
from tests.support.kubo.client import CONFIG as IPFS_CONFIG
from tests.support.node.accounts import account_of
from tests.support.node.tracker_rig import CONFIG, FakeConsensus, no_sources, pin
from tests.support.processes.go_build import build_ipfs
from tests.support.processes.kubo import Kubo
from tests.support.waiting import eventually

pytestmark = pytest.mark.go


@pytest.fixture
def kubo(go_binaries: Callable[[str], Path], tmp_path: Path) -> Iterator[Kubo]:
    kubo = Kubo(build_ipfs(), tmp_path / "ipfs")
    kubo.start()
    yield kubo
    kubo.stop()


@asynccontextmanager
async def tracking(kubo: Kubo, folder: Path) -> AsyncIterator[tuple[FakeConsensus, IPFSTracker]]:
    """Run a tracker with an empty pinset on ``kubo``."""
    config = replace(IPFS_CONFIG, node_multiaddr=kubo.api_multiaddr)
    consensus = FakeConsensus()
    consensus.is_ready.set()
    async with IPFSDaemon.open(config) as ipfs, trio.open_nursery() as nursery:
        tracker = IPFSTracker(
            consensus,
            ipfs,
            account_of(ipfs),
            no_sources(),
            CONFIG,
            peername="a",
            record=folder / "pinned",
        )
        nursery.start_soon(tracker.run)
        yield consensus, tracker
        nursery.cancel_scope.cancel()


async def reaches(tracker: IPFSTracker, pinned: Pin, status: TrackerStatus) -> None:
    info = await eventually(
        lambda: tracker.status(pinned.cid),
        lambda now: now.status is status or now.status & TrackerStatus.PIN_ERROR,
        within_s=20,
    )
    assert status is info.status, info.error


def add(kubo: Kubo, text: str) -> Pin:
    """Add a file to ``kubo`` without pinning it, and return a pin for it."""
    added = parse_cid(kubo.run("add", "-Q", "--pin=false", "--chunker=size-4", stdin=text.encode()))
    return pin(text).replace(cid=added)


def pins_of(kubo: Kubo) -> dict[bytes, str]:
    """Return the mode of each recursive and direct pin of ``kubo``, by CID."""
    modes = ("recursive", "direct")
    return {
        parse_cid(text): mode
        for mode in modes
        for text in kubo.post("pin/ls", type=mode).get("Keys", ())
    }


async def test_pins_follow_the_pinset_on_kubo(kubo: Kubo, tmp_path: Path) -> None:
    old, new, own = (add(kubo, text) for text in ("a first text", "a first text, changed", "own"))
    kubo.run("pin", "add", own.cid_text)
    missing = pin("nobody provides this")
    async with tracking(kubo, tmp_path) as (consensus, tracker):
        consensus.pin(old, own, missing)
        await reaches(tracker, old, TrackerStatus.PINNED)
        await reaches(tracker, own, TrackerStatus.PINNED)
        await reaches(tracker, missing, TrackerStatus.PINNING)

        consensus.pin(new.replace(pin_update=old.cid))
        await reaches(tracker, new, TrackerStatus.PINNED)
        assert {"recursive"} == {pins_of(kubo)[p.cid] for p in (old, new, own)}

        direct = old.replace(max_depth=0, mode=PinMode.DIRECT)
        consensus.pin(direct)
        await reaches(tracker, old, TrackerStatus.PINNED)
        assert "recursive" == pins_of(kubo)[old.cid]

        consensus.unpin(old)
        await reaches(tracker, old, TrackerStatus.UNPINNED)
        consensus.pin(direct)
        await reaches(tracker, old, TrackerStatus.PINNED)
        assert "direct" == pins_of(kubo)[old.cid]

        consensus.pin(old)
        await reaches(tracker, old, TrackerStatus.PINNED)
        assert "recursive" == pins_of(kubo)[old.cid]

        consensus.unpin(old, own, missing)
        await reaches(tracker, old, TrackerStatus.UNPINNED)
        await reaches(tracker, missing, TrackerStatus.UNPINNED)
        assert {new.cid, own.cid} == {p.cid for p in (old, new, own)} & pins_of(kubo).keys()


async def test_kubo_restarts_and_is_replaced_by_an_empty_one(kubo: Kubo, tmp_path: Path) -> None:
    pinned = add(kubo, "a text")
    async with tracking(kubo, tmp_path) as (consensus, tracker):
        consensus.pin(pinned)
        await reaches(tracker, pinned, TrackerStatus.PINNED)

        await trio.to_thread.run_sync(kubo.stop)
        await reaches(tracker, pinned, TrackerStatus.CLUSTER_ERROR)
        await trio.to_thread.run_sync(kubo.start)
        await reaches(tracker, pinned, TrackerStatus.PINNED)

        await trio.to_thread.run_sync(kubo.stop)
        rmtree(kubo.folder)
        kubo.init()
        await trio.to_thread.run_sync(kubo.start)
        add(kubo, "a text")
        await reaches(tracker, pinned, TrackerStatus.PINNED)
        assert "recursive" == pins_of(kubo)[pinned.cid]
