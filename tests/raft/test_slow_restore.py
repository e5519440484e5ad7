"""A server whose state machine takes long to decode the leader's snapshot."""

from __future__ import annotations

import threading
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager

import pytest
import trio

from raft_over_libp2p import limits
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.errors import CorruptSnapshot, DiskFull
from tests.raft.cluster import Cluster, ListFSM, Node, wait_until_equal

CONFIG = RaftConfig(trailing_logs=0)


class Decoding:
    """Holds each decoding until ``may_end`` is set, and then raises the next of ``errors``, if any."""

    def __init__(self, fsm: ListFSM) -> None:
        self.count = 0
        self.may_end = threading.Event()
        self.errors: list[Exception] = []
        self._decode = fsm.decode_snapshot

    def __call__(self, chunks: Iterable[bytes]) -> list[bytes]:
        self.count += 1
        self.may_end.wait()
        if self.errors:
            raise self.errors.pop()
        return self._decode(chunks)


@asynccontextmanager
async def restoring(
    clock: trio.testing.MockClock, patch: pytest.MonkeyPatch
) -> AsyncIterator[tuple[Node, Node, Node, Decoding]]:
    """Yield the leader, a follower, and a server that has adopted a snapshot of one entry."""
    patch.setattr(limits, "RESTORE_RETRY_S", 0.1)
    clock.autojump_threshold = 0.001  # for the threads of the third server
    cluster = Cluster(3, CONFIG)
    *early, late = cluster.nodes.values()
    async with early[0].open(cluster.network, CONFIG), early[1].open(cluster.network, CONFIG):
        leader = cluster.nodes[await early[0].raft.wait_for_leader(timeout_s=30)]
        [follower] = [node for node in early if node is not leader]
        await leader.raft.apply(b"first", timeout_s=5)
        covered = await leader.raft.snapshot()
        async with late.open(cluster.network, CONFIG, sync_inline=False):
            late.fsm.decode_snapshot = decoding = Decoding(late.fsm)  # type: ignore[method-assign]
            try:
                with trio.fail_after(600):
                    while late.raft.status().core.snapshot_index < covered:  # noqa: ASYNC110 - no event tells
                        await trio.sleep(0.5)
                yield leader, follower, late, decoding
            finally:
                decoding.may_end.set()


async def test_a_new_leader_that_compacts_its_log_sends_no_snapshot(
    autojump_clock, monkeypatch
) -> None:
    async with restoring(autojump_clock, monkeypatch) as (old, new, late, decoding):
        await old.raft.leadership_transfer(new.server_id)
        await new.raft.apply(b"second", timeout_s=5)
        while late.raft.last_index < new.raft.last_index:  # noqa: ASYNC110 - no event tells
            await trio.sleep(0.5)
        await new.raft.snapshot()
        status = late.raft.status()
        assert (late.fsm.applied, status.core.applied_index) == ([], 0)
        assert status.incoming_snapshot is not None
        assert late.raft.may_apply_soon(b"anything")

        decoding.may_end.set()
        await wait_until_equal([late], [b"first", b"second"])
        assert (decoding.count, late.raft.status().incoming_snapshot) == (1, None)


async def test_the_decoding_is_repeated_after_a_full_disk(autojump_clock, monkeypatch) -> None:
    async with restoring(autojump_clock, monkeypatch) as (_, _, late, decoding):
        decoding.errors = [DiskFull("no space")] * 2
        decoding.may_end.set()
        await wait_until_equal([late], [b"first"])
        assert decoding.count == 3


async def test_a_server_stops_if_its_adopted_snapshot_is_malformed(
    autojump_clock, monkeypatch
) -> None:
    with pytest.RaisesGroup(CorruptSnapshot, flatten_subgroups=True, allow_unwrapped=True):
        async with restoring(autojump_clock, monkeypatch) as (_, _, _, decoding):
            decoding.errors = [ValueError("malformed")] * 2
            decoding.may_end.set()
            await trio.sleep(600)
