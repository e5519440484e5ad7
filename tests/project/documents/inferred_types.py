"""What mypy and pyright must infer. This file is checked, and not run."""

# pyright: reportUnnecessaryTypeIgnoreComment=true

from typing import assert_type

from raft_over_libp2p import AsyncioRaft, BlockingRaft, Change, Index, JSONCodec, Raft
from raft_over_libp2p.host import open_host
from raft_over_libp2p.replicated import Add, Counters


async def in_trio(state: Counters) -> None:
    async with Raft.serve(open_host("key"), "raft", state, JSONCodec(state.apply)) as raft:
        assert_type(raft, Raft[Add, int])
        assert_type(await raft.propose(Add("a")), int)
        assert_type(await anext(raft.changes(lambda: state)), Change[Counters, Add])
        await raft.propose("a")  # type: ignore[arg-type]


async def in_asyncio(state: Counters) -> None:
    async with AsyncioRaft.serve(open_host("key"), "raft", state) as raft:
        assert_type(raft, AsyncioRaft[Add, int])
        assert_type(await raft.read(lambda: state.counts["a"]), int)
        assert_type(await raft.join("id", ["address"], timeout_s=1), Index)


def in_threads(state: Counters) -> None:
    with BlockingRaft.serve(open_host("key"), "raft", state) as raft:
        assert_type(raft, BlockingRaft[Add, int])
        assert_type(raft.propose(Add("a")), int)
        raft.join()  # type: ignore[call-arg]
