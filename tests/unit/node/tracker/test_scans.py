"""Lists and comparisons of a long backlog cost little, and leave time for writes."""

from unittest.mock import patch

import pytest
import trio

from node.tracker import limits
from node.tracker.pinning.operation_queue import Operations
from pinstate.state import PinState
from tests.support.node.tracker_rig import Peer, pin, running

PAGE_S = 0.001
WRITE_S = 0.003


async def _list(peer: Peer) -> None:
    await peer.unusual()


async def _compare(peer: Peer) -> None:
    with peer.tracker._comparisons.request(is_fresh=True) as comparison:
        await comparison.ended.wait()


async def _write(peer: Peer) -> None:
    while True:
        await trio.sleep(WRITE_S)
        for _ in range(20):  # A write passes through the event loop many times.
            await trio.lowlevel.checkpoint()
        peer.consensus.raft.applied_index += 1


@pytest.mark.slow
@pytest.mark.parametrize("scan", [_list, _compare])
async def test_writes_keep_half_their_rate_during_a_scan(
    tmp_path, autojump_clock, monkeypatch, nursery, scan
) -> None:
    monkeypatch.setattr(limits, "PAGE_PINS", 1)
    monkeypatch.setattr("pinstate.state.PAGE_PINS", 1)
    among = Operations.among

    def slow_among(operations: Operations, cids: list[bytes]) -> object:
        autojump_clock.jump(PAGE_S)
        return among(operations, cids)

    pins = [pin(n) for n in range(200)]
    async with running(tmp_path, *pins) as peer:
        peer.ipfs.unpinnable = {p.cid for p in pins}
        await peer.until(lambda: peer.tracker.failures[0] == len(pins))
        monkeypatch.setattr(Operations, "among", slow_among)
        nursery.start_soon(_write, peer)
        began, index = trio.current_time(), peer.consensus.raft.applied_index

        await scan(peer)

        writes = peer.consensus.raft.applied_index - index
        assert writes * WRITE_S > (trio.current_time() - began) / 2


@pytest.mark.slow
async def test_list_of_a_backlog_reads_no_pin(tmp_path, autojump_clock) -> None:
    pins = [pin(n) for n in range(20)]
    async with running(tmp_path, *pins) as peer:
        peer.ipfs.unpinnable = {p.cid for p in pins[:5]}
        peer.ipfs.missing = {p.cid for p in pins[5:]}
        await trio.sleep(10)
        expected = await peer.statuses()

        with patch.object(PinState, "get", side_effect=AssertionError):
            assert expected == await peer.unusual()
