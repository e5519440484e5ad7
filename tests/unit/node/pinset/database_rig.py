"""A pinset's database with a few pins."""

import sqlite3
from contextlib import closing

from node.pinset.search import PinSearch
from pinstate.pin import Pin
from tests.support.node.world import PEERS
from tests.unit.node.pinset.random_pins import CIDS

PINS = [Pin.of(cid, name=f"pin {n}", timestamp=10**18) for n, cid in enumerate(CIDS)]


def alone(world, folder):
    return world.peer(PEERS[0], PEERS[:1], database=folder)


async def pin_all(peer) -> None:
    for pin in PINS:
        await peer.log_pin(pin)


async def fill(world, folder) -> list:
    async with alone(world, folder) as peer:
        await pin_all(peer)
        return await hits_of(peer)


async def hits_of(peer) -> list:
    return [hit async for page in peer.index.find(PinSearch()) for hit in page]


def execute(folder, statement: str) -> None:
    with closing(sqlite3.connect(next(folder.glob("*.sqlite")))) as connection:
        connection.executescript(statement)
