"""Steps that several scenarios about content share."""

from typing import Any

import trio

from node.blocks.sources import BlockSearch, BlockSources
from node.ipfs.daemon import IPFSDaemon
from node.tracker.integrity.altered_blocks import AlteredBlocks
from node.tracker.integrity.crash_guard import CrashGuard
from pinstate.cid import raw_sha256_cid
from tests.simulation.content.machine import Machine
from tests.simulation.content.stage import File, pin


def altered_blocks_of(machine: Machine, ipfs: IPFSDaemon) -> AlteredBlocks:
    damage = machine.backend.tracker.damage
    guard = CrashGuard(ipfs, damage.deaths)
    return AlteredBlocks(ipfs, machine.backend.account, machine.folder, damage, guard)


RUBBISH = raw_sha256_cid(b"rubbish")


async def collect(asked: Machine, query: str = "") -> dict[Machine, Any]:
    """Return the pins that each member names, its error if it names none, or None if it collected."""
    machines = asked.cluster.machines
    for machine in machines:
        machine.kubo.add_blocks({RUBBISH: b"rubbish"})
    [answer] = (await asked.request(f"POST /ipfs/gc?{query}")).objects
    found = {}
    for machine in machines:
        if result := answer["peer_map"].get(str(machine.peer)):
            found[machine] = {p["cid"] for p in result.get("pins", ())} or result.get("error")
        has_collected = RUBBISH not in machine.kubo.blocks
        assert has_collected == (found.get(machine, "not asked") is None), answer
    return found


async def stored(file: File, *holders: Machine) -> File:
    for holder in holders:
        holder.kubo.add_blocks(file.blocks)
    await pin(holders[0], file.cid, *holders)
    await trio.sleep(3)
    if not all(file.cid in holder.kubo.pins for holder in holders):
        await trio.sleep(
            1.5
        )  # An idle follower hears of a commit within twice ``commit_timeout_s``: 4 s.
    assert all(file.cid in holder.kubo.pins for holder in holders)
    return file


async def stored_on(holder: Machine, count: int) -> list[File]:
    files = [File(str(number)) for number in range(count)]
    for file in files:
        holder.kubo.add_blocks(file.blocks)
        await pin(holder, file.cid, holder)
    await trio.sleep(5)
    return files


def search_of_nobody(machine: Machine, ipfs: IPFSDaemon) -> BlockSearch:
    """Return a search that has no other member to ask for blocks."""
    backend = machine.backend
    return BlockSearch(BlockSources(backend.consensus.peer_id, tuple, backend.rpc), ipfs, None)
