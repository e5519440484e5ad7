"""A count of lacking bytes finds each absent block once, stores nothing, and downloads no leaves."""

import math
from contextlib import aclosing

import pytest

from node.blocks.lacking import LackingBlocks
from node.blocks.sources import BlockSearch
from node.ipfs.block_list import BlockList
from node.ipfs.links import DAG_CBOR, RAW
from tests.support.node import odd_dags
from tests.support.node.healing_rig import Kubo, Members, daemon_of
from tests.support.node.sized_dags import file_of, folder_of, leaf_of

A, B, C = (leaf_of(letter * 2000) for letter in (b"a", b"b", b"c"))
FILE = file_of(A, B, A)
FOLDER = folder_of(FILE, C)


class CountingMembers(Members):
    sent_bytes = 0

    async def call(self, peer, service_id, argument, **_):
        reply = await super().call(peer, service_id, argument)
        self.sent_bytes += len(reply)
        return reply


async def count(root, own, others, *, is_recursive=True, enough_bytes=2**30):
    """Return the count, and the bytes that the other member has sent. Without ``others`` it is a Go peer."""
    members, kubo = CountingMembers(), Kubo(0, own)
    members.add(others and daemon_of(Kubo(1, others)))
    search = BlockSearch(members.sources, ipfs := daemon_of(kubo), None)
    async with aclosing(BlockList(None)) as blocks:
        lacking = LackingBlocks(ipfs, search, blocks)
        found = await lacking.count(root, 0, enough_bytes, is_recursive=is_recursive)
    assert "block/put" not in kubo.commands
    return found, members.sent_bytes


def without(*absent):
    return {c: data for c, data in FOLDER.blocks.items() if c not in [dag.cid for dag in absent]}


@pytest.mark.parametrize("absent", [[], [A], [FILE], [FOLDER, C], [FOLDER, FILE, A, B, C]])
async def test_each_absent_block_counts_once(autojump_clock, absent) -> None:
    found, _ = await count(FOLDER.cid, without(*absent), FOLDER.blocks)

    assert sum(len(dag.blocks[dag.cid]) for dag in absent) == found


@pytest.mark.parametrize("dag", [FILE, FOLDER])
async def test_count_downloads_no_leaf(autojump_clock, dag) -> None:
    assert (await count(dag.cid, {}, dag.blocks))[1] < A.size_bytes


async def test_node_that_no_member_hands_out_counts_as_its_link_states(autojump_clock) -> None:
    assert (FILE.size_bytes, 0) == await count(FOLDER.cid, without(FILE), None)


async def test_count_is_unknown_if_nothing_states_a_size(autojump_clock) -> None:
    leaf = odd_dags.block(RAW, b"leaf")
    node = odd_dags.block(DAG_CBOR, odd_dags.link(leaf.cid))

    assert (math.inf, 0) == await count(FOLDER.cid, without(FOLDER), None)
    assert (math.inf, 0) == await count(node.cid, dict([node]), dict([leaf]))


@pytest.mark.parametrize("option", [{"is_recursive": False}, {"enough_bytes": 10}])
async def test_count_ends_at_a_direct_pin_and_at_enough_bytes(autojump_clock, option) -> None:
    found, _ = await count(FOLDER.cid, {}, FOLDER.blocks, **option)

    assert len(FOLDER.blocks[FOLDER.cid]) == found


async def test_member_beyond_its_limit_still_finds_an_absent_leaf(autojump_clock) -> None:
    assert (B.size_bytes, 0) == await count(FOLDER.cid, without(B), None, enough_bytes=-1)
