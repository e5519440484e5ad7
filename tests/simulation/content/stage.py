"""Runs one scripted scenario on simulated members, without random requests and faults."""

import tempfile
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from dataclasses import replace
from functools import wraps
from inspect import signature
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch

import pytest
import trio
import trio.testing

from node.content.transfer.block_pushes import BlockPushes
from node.tracker.pinning.block_pulls import BlockPulls
from pinstate.cid import cid_text, raw_sha256_cid
from tests.simulation.content import seams
from tests.simulation.content.asgi import Reply
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.journal import BLOCKS, Journal, large_file
from tests.simulation.content.machine import Machine
from tests.simulation.content.profiles import Profile
from tests.simulation.content.room_watch import watch_room
from tests.support.kubo.blocks import chain, long_cid, split

_FOUNDING_S = 20
_QUIET = {
    "size": 2,
    "has_go_holder": False,
    "interference": 0,
    "delay_s": 0.001,
    "kubo_s": 0.002,
    "repins": False,
    "compacts_log": False,
    "has_database": False,
}


class File:
    """Content of a root block and three leaves, or of one leaf below a chain of ``depth`` nodes.

    With ``large_leaves``, it has that many leaves of ``LEAF_BYTES``, and a small one.
    """

    def __init__(
        self, name: str, *, depth: int = 0, large_leaves: int = 0, has_long_hash: bool = False
    ) -> None:
        data = "".join(f"{name:.>7}{n}" for n in range(3)).encode()
        if large_leaves:
            self.cid, self.blocks = large_file(name, large_leaves)
        elif has_long_hash:
            self.cid, self.blocks = chain(data, depth or 1, long_cid)
        else:
            self.cid, self.blocks = chain(data, depth) if depth else split(data)
        BLOCKS[self.cid] = self.blocks  # For the checks, until the scenario ends.
        self.text = cid_text(self.cid)
        self.leaves = {cid: block for cid, block in self.blocks.items() if cid != self.cid}

    def is_on(self, machine: Machine) -> bool:
        return all(map(machine.kubo.has_intact, self.blocks))


def lone_block(data: bytes) -> bytes:
    """Return the CID of content that is one raw block."""
    cid = raw_sha256_cid(data)
    BLOCKS[cid] = {cid: data}
    return cid


def options_for(*holders: Machine) -> str:
    return f"replication={len(holders)}&user-allocations={','.join(str(m.peer) for m in holders)}"


async def pin(asked: Machine, cid: bytes, *holders: Machine, options: str = "") -> Reply:
    reply = await asked.request(f"POST /pins/{cid_text(cid)}?{options_for(*holders)}&{options}")
    assert reply.is_success, reply
    return reply


def scenario(
    *,
    has_transfers: bool = False,
    checks_writes: bool = False,
    violates: str = "",
    is_quick: bool = False,
    **profile: Any,
) -> Callable[[Callable[..., Awaitable[None]]], Callable[..., None]]:
    """Make a test of an async function. Its first argument is a cluster whose Kubos are not connected.

    Without ``has_transfers``, no member pulls or pushes the blocks of a pin. So a holder waits for its
    content until the test connects the Kubos. With ``checks_writes``, the test announces each of its
    writes to ``Pinset.expect``. With ``violates``, the test must fail that check.
    With ``is_quick``, the test is not marked as slow.
    """

    def decorate(play: Callable[..., Awaitable[None]]) -> Callable[..., None]:
        async def run(cluster: Cluster, arguments: dict[str, Any]) -> None:
            with cluster.journal.scope:
                async with trio.open_nursery() as nursery:
                    cluster.connect_kubos([])
                    watch_room(cluster, nursery)
                    for machine in cluster.machines:
                        nursery.start_soon(machine.keep_running)
                    await trio.sleep(_FOUNDING_S)
                    await play(cluster, **arguments)
                    nursery.cancel_scope.cancel()

        @wraps(play)
        def test(**arguments: Any) -> None:
            rng, journal = Random(1), Journal()
            chosen = replace(Profile.draw(rng), **_QUIET | profile)
            with (
                tempfile.TemporaryDirectory() as folder,
                patch.dict(BLOCKS),
                nullcontext() if has_transfers else patch.object(BlockPulls, "note_wait"),
                nullcontext() if has_transfers else patch.object(BlockPulls, "pull_roots"),
                nullcontext() if has_transfers else patch.object(BlockPushes, "_request"),
                seams.replaced(rng, journal, has_tiny_limits=False, is_managed=chosen.is_managed),
            ):
                cluster = Cluster(rng, journal, chosen, Path(folder))
                if not checks_writes:
                    cluster.pinset._check_pin = cluster.pinset._check_removal = lambda *_: None
                clock = trio.testing.MockClock(autojump_threshold=0)
                trio.run(run, cluster, arguments, clock=clock)
            found = journal.violation
            assert violates == (found.checker if found else ""), found

        _, *others = signature(play).parameters.values()
        test.__signature__ = signature(play).replace(parameters=others)
        return test if is_quick else pytest.mark.slow(test)

    return decorate
