"""Concurrent calls of an embedded peer wait their turn."""

import pytest
import trio

from node.embedding.queued_cluster import READS_AT_ONCE, QueuedCluster
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from pinstate.state import PinState
from tests.support.node.fakes import FakeConsensus, api_config, fake_backend


@pytest.mark.slow
@pytest.mark.parametrize("timeout_s", [1.9, 30], ids=["without size", "with size"])
async def test_calls_of_status_wait_their_turn(autojump_clock, tmp_path, timeout_s) -> None:
    pin = Pin.of(raw_sha256_cid(b"asked"))
    backend = fake_backend(FakeConsensus(PinState([pin])), api_config(tmp_path))
    status, starts = backend.content.status.status, []

    async def slow_status(cid, **options):
        starts.append(trio.current_time())
        await trio.sleep(0.1)
        return await status(cid, **options)

    backend.content.status.status, peer = slow_status, QueuedCluster(backend)
    async with trio.open_nursery() as nursery:
        for _ in range(100):
            nursery.start_soon(lambda: peer.status(pin.cid_text, timeout_s=timeout_s))

    assert (100, READS_AT_ONCE) == (len(starts), starts.count(starts[0]))
