"""A holder pins a tiny upload before its commit, and keeps nothing if no commit follows."""

from contextlib import asynccontextmanager

import pytest
import trio

from node.content.transfer.early_pins import COMMIT_WAIT_S, PIN_EARLY, EarlyPins
from node.tracker.interface import TrackerStatus
from node.work.task import run_all
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from tests.support.kubo.model import KuboPin
from tests.support.node.healing_rig import PIN, ROOT, Kubo, daemon_of, holder
from tests.support.node.tracker_rig import OTHER
from tests.support.node.upload_fakes import Cluster


@asynccontextmanager
async def asked(folder, kubo, *, is_managed=True, may_unpin=True):
    ipfs = daemon_of(kubo)
    ipfs.is_managed, ipfs.is_unpin_disabled = is_managed, not may_unpin
    async with holder(folder, ipfs, pins=()) as peer, trio.open_nursery() as nursery:
        early_pins = EarlyPins(peer.consensus, None, ipfs, peer.tracker.upload_pins)
        nursery.start_soon(run_all, early_pins.tasks)
        await early_pins.methods()[str(PIN_EARLY)](OTHER, PIN_EARLY.argument.encode(ROOT))
        await trio.sleep(1)
        yield peer
        nursery.cancel_scope.cancel()


async def test_early_pin_serves_the_commit_and_is_the_clusters(tmp_path, autojump_clock):
    async with asked(tmp_path, kubo := Kubo(0)) as peer:
        assert ROOT in kubo.pins
        assert TrackerStatus.PINNED != (await peer.tracker.status(ROOT)).status

        peer.consensus.pin(PIN)
        await peer.until(TrackerStatus.PINNED)
        await trio.sleep(60)
        assert (1, True) == (kubo.calls["pin/add"], peer.tracker.is_newly_pinned(ROOT))

        peer.consensus.unpin(PIN)
        await trio.sleep(5)
        assert {} == kubo.pins


async def test_early_pin_without_a_commit_is_removed(tmp_path, autojump_clock):
    async with asked(tmp_path, kubo := Kubo(0)):
        assert ROOT in kubo.pins
        await trio.sleep(COMMIT_WAIT_S + 2)
        assert {} == kubo.pins


@pytest.mark.parametrize("kind", ["direct", "recursive"])
async def test_operators_pin_stays_as_it_is(tmp_path, autojump_clock, kind):
    kubo = Kubo(0)
    kubo.set_pin(ROOT, own := KuboPin(kind, "mine"))
    async with asked(tmp_path, kubo):
        await trio.sleep(60)

    assert {ROOT: own} == kubo.pins


@pytest.mark.parametrize("lacking", ["is_managed", "may_unpin"])
async def test_only_a_managed_kubo_that_may_unpin_pins_early(tmp_path, autojump_clock, lacking):
    async with asked(tmp_path, kubo := Kubo(0), **{lacking: False}):
        assert 0 == kubo.calls["pin/add"]


@pytest.mark.parametrize(
    ("keep_s", "block_count", "is_asked"), [(1, 3, True), (0, 3, False), (1, 30, False)]
)
async def test_holders_are_asked_only_while_the_own_pin_of_tiny_content_runs(
    autojump_clock, monkeypatch, keep_s, block_count, is_asked
):
    async def ask(_self, _holders, _cid):
        commits.append(len(cluster.consensus.committed))
        await trio.sleep_forever()  # A holder that hangs must not delay the commit.

    cluster, commits = Cluster(keep_s=keep_s, block_count=block_count), []
    for each in cluster.holders.values():
        each.block_s = 0.001
    monkeypatch.setattr(EarlyPins, "ask", ask)
    pin = Pin.of(raw_sha256_cid(b"root"), replication_factor_min=-1, replication_factor_max=-1)

    with trio.fail_after(keep_s + 0.5):
        await cluster.content().uploads.store([pin.cid], pin, timeout_s=10)

    assert [0] * is_asked == commits
