"""A walk fills a fast link, and spares a slow one. A member answers cheaply that it lacks blocks."""

from contextlib import aclosing
from unittest.mock import patch

import pytest
import trio

from node.blocks import serving
from node.blocks.dag_repair import DagRepair
from node.blocks.sources import MAX_CALLS, BlockSearch
from node.ipfs.block_list import BlockList
from node.rpc.blocks import BlocksRequest
from pinstate.cid import raw_sha256_cid
from tests.support.node.accounts import account_of
from tests.support.node.healing_rig import Kubo, Members, daemon_of

BLOCKS = {raw_sha256_cid(data): data for data in (bytes([n]) * 2**18 for n in range(64))}


class FarMembers(Members):
    """Each MiB of a reply takes ``reply_s``."""

    reply_s = 0.0
    calls = most_calls = 0

    async def call(self, peer, service_id, argument, **_):
        self.calls += 1
        self.most_calls = max(self.most_calls, self.calls)
        reply = await super().call(peer, service_id, argument)
        await trio.sleep(self.reply_s * len(reply) / 2**20)
        self.calls -= 1
        return reply


@pytest.mark.slow
@pytest.mark.parametrize(("reply_s", "most_calls"), [(0.1, MAX_CALLS), (1.4, 1)])
async def test_walk_makes_concurrent_calls_only_over_a_fast_link(
    autojump_clock, reply_s, most_calls
) -> None:
    members, kubo, cids = FarMembers(), Kubo(0, {}), list(BLOCKS)
    members.reply_s, kubo.max_bytes, ipfs = reply_s, 2**30, daemon_of(kubo)
    members.add(daemon_of(Kubo(1, BLOCKS)))
    search = BlockSearch(members.sources, ipfs, None)
    async with aclosing(BlockList(None)) as blocks:
        walk = DagRepair(
            ipfs, account_of(ipfs), search, blocks, is_recursive=True, on_altered=print, heals=False
        )
        kubo.add_blocks({cids[1]: BLOCKS[cids[1]]})
        for page in (cids[:1], [*cids, lost := raw_sha256_cid(b"lost")]):  # as a healing does
            await blocks.add(page)
            await walk.run()

    assert (BLOCKS, len(BLOCKS) - 1, lost) == (kubo.blocks, walk.stored_count, walk.lost.cid)
    assert most_calls == members.most_calls
    assert kubo.commands.count("block/get") < 8


@pytest.mark.slow
async def test_member_finds_many_missing_blocks_with_few_exchanges(autojump_clock) -> None:
    cids = [raw_sha256_cid(b"%d" % number) for number in range(256)]
    ipfs = daemon_of(Kubo(0, {cids[99]: b"99"}))

    with patch.object(ipfs, "read_checked", wraps=ipfs.read_checked) as read:
        reply = await serving.read_own(ipfs, BlocksRequest(cids))

    assert ([False] * 99 + [b"99"] + [False] * 156, 2) == (reply.blocks, read.call_count)
