"""A member whose clock is off by a year gives a pin the right expiry, or refuses it."""

from __future__ import annotations

import json

import pytest
import trio

from pinstate.pin import NANOSECONDS_PER_S
from pinstate.pin_fields import time_text
from tests.simulation.content.stage import File, scenario
from tests.support.kubo.blocks import multipart
from tests.support.node.fake_floodsub import wall_clock

HOUR_NS = 3600 * NANOSECONDS_PER_S
ROUTES = ("/pins/{}", "/add", "/pins", "/raft/keep-options/pins/{}", "/raft/keep-options/add")
wrong_clocks = pytest.mark.parametrize("offset_s", [-365 * 86_400, 365 * 86_400])


async def send(machine, route, file, query="", **fields):
    bodies = {
        "add": multipart(b"".join(file.leaves.values())),
        "pins": json.dumps({"cid": file.text} | fields).encode(),
    }
    body = bodies.get(route.rpartition("/")[2], b"")
    return await machine.request(f"POST {route.format(file.text)}?{query}", body)


async def stored(machine, file):
    return (await machine.backend.pins.latest_state()).get(file.cid)


@wrong_clocks
@scenario(size=3)
async def test_every_route_uses_the_time_of_the_majority(cluster, offset_s):
    wrong = cluster.machines[0]
    wrong.set_clock(offset_s)
    for number, route in enumerate(ROUTES):
        file, now = File(str(number)), wall_clock()
        for hours, query in ((1, "expire-in=1h"), (2, f"expire-at={time_text(now + 2 * HOUR_NS)}")):
            await send(wrong, route, file, query)
            expiry = (await stored(wrong, file)).expire_at
            assert abs(expiry - now - hours * HOUR_NS) < 5 * NANOSECONDS_PER_S, route

        past = await send(wrong, route, file, f"expire-at={time_text(now - HOUR_NS)}")
        assert 400 == past.status, route


@wrong_clocks
@scenario(size=3)
async def test_listed_and_kept_expiries_are_checked_with_that_time(cluster, offset_s):
    wrong, file = cluster.machines[0], File("a")
    wrong.set_clock(offset_s)

    await send(wrong, "/pins", file, expire_at=time_text(wall_clock() - HOUR_NS))
    assert await stored(wrong, file) is None
    await send(wrong, "/pins", file, expire_at=time_text(wall_clock() + HOUR_NS))
    expiry = (await stored(wrong, file)).expire_at

    for number, route in enumerate(ROUTES[2:]):
        await send(wrong, route, file, f"name={number}")
        pin = await stored(wrong, file)
        assert (str(number), expiry) == (pin.name, pin.expire_at)


@wrong_clocks
@scenario()
async def test_two_members_that_disagree_refuse_only_pins_with_an_expiry(cluster, offset_s):
    wrong, file = cluster.machines[0], File("a")
    wrong.set_clock(offset_s)

    for machine in cluster.machines:
        for route in ROUTES:
            reply = await send(machine, route, file, "expire-in=1h")
            assert 503 == reply.status
            assert "agrees on the time" in reply.objects[0]["message"]
            assert (await send(machine, route, file)).is_success

    wrong.set_clock(0)
    await trio.sleep(2)
    assert (await send(wrong, ROUTES[0], file, "expire-in=1h")).is_success
