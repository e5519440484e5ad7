"""Runs the background tasks of a member whose other parts are fakes."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace

import trio

from keys.identity import Identity
from node.content.parts import ContentParts
from node.content.placement.allocation import nearest_peers
from node.work.task import BackgroundTask
from pinstate.cid import raw_sha256_cid
from pinstate.pin import NANOSECONDS_PER_S, Pin
from pinstate.state import PinState
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Member

SYNC_S, RECOVER_S, DAY_S = 300.0, 720.0, 86400
FOURTH, FIFTH = (Identity(bytes([number]) * 32).peer_id for number in (1, 2))
IDS = [peer.multihash for peer in (OWN, OTHER, THIRD)]
OWN_ID, OTHER_ID, THIRD_ID = IDS
EXPIRY = 100 * NANOSECONDS_PER_S
"""Within the first interval of each test."""
CIDS = [raw_sha256_cid(bytes([number])) for number in range(60)]


def nearest_to(*order: bytes) -> list[bytes]:
    """Return the CIDs whose nearest members are ``order``."""
    return [cid for cid in CIDS if nearest_peers(cid, IDS)[: len(order)] == list(order)]


def held_by(holder: bytes, cid: bytes, **options: object) -> Pin:
    pin = Pin.of(cid, replication_factor_min=1, replication_factor_max=1, allocations=(holder,))
    return pin.replace(**options)


def parts_for(member: Member, *, disable_repinning: bool = False) -> ContentParts:
    config = SimpleNamespace(
        state_sync_interval_s=SYNC_S,
        pin_recover_interval_s=RECOVER_S,
        disable_repinning=disable_repinning,
    )
    return without_counts(member.answer_statuses().content(settings=vars(config)))


def without_counts(content: ContentParts) -> ContentParts:
    """Turn off the count of copies, which needs real members."""
    content.counter.run = trio.sleep_forever
    return content


@asynccontextmanager
async def upkeep(
    member: Member, *pins: Pin, disable_repinning: bool = False
) -> AsyncIterator[ContentParts]:
    """Run the background tasks of ``member`` during the block."""
    member.consensus.pins = PinState(pins)
    content = parts_for(member, disable_repinning=disable_repinning)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(content.run)
        await trio.testing.wait_all_tasks_blocked()
        yield content
        nursery.cancel_scope.cancel()


def holders(member: Member) -> dict[bytes, tuple[bytes, ...] | None]:
    return {pin.cid: pin.allocations for pin in member.consensus.committed}


def task_of(content: ContentParts, name: str) -> BackgroundTask:
    return next(task for task in content.tasks if task.name == name)
