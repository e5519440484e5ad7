"""A member whose clock is off by a year gives a pin the right date, and the right expiry or none."""

import json
from random import Random

import pytest
import trio

from node.content.replication.peer_restore import STALL_S
from pinstate.pin import NANOSECONDS_PER_S
from pinstate.pin_fields import time_text
from pinstate.pin_json import pin_to_json
from tests.simulation.content.seams import CURRENT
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
        await send(wrong, route, file, f"meta-n={number}")
        pin = await stored(wrong, file)
        assert ({"n": str(number)}, expiry) == (pin.metadata, pin.expire_at)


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


# -- dates


async def error_of_date_s(machine, name, route=ROUTES[0], query=""):
    """Write a pin through ``machine``, and return how far its date lies outside the time of the write."""
    file, began = File(name), wall_clock()
    reply = await send(machine, route, file, query)
    assert reply.is_success, reply
    date = (await stored(machine, file)).timestamp
    return (date - min(max(date, began), wall_clock())) / NANOSECONDS_PER_S


def is_right(error_s):
    """A right date can be a second early: it has whole seconds, and a voter's answer takes some time."""
    return -1.1 < error_s <= 0


@wrong_clocks
@scenario(size=3, is_quick=True)
async def test_first_write_after_a_jump_has_the_date_of_the_majority(cluster, offset_s):
    wrong = cluster.machines[0]
    for number, route in enumerate(ROUTES):
        wrong.set_clock(offset_s * (number + 1))
        assert is_right(await error_of_date_s(wrong, str(number), route)), route

    wrong.set_clock(0)
    assert is_right(await error_of_date_s(wrong, "again"))


@wrong_clocks
@scenario(size=3)
async def test_undo_and_correction_get_their_dates_at_a_wrong_clock(cluster, offset_s):
    wrong, right, _ = cluster.machines
    await send(right, ROUTES[0], file := File("a"))
    line = pin_to_json(await stored(right, file))
    await right.request(f"DELETE /pins/{file.text}")
    await trio.sleep(100)
    wrong.set_clock(offset_s)

    await send(wrong, "/pins", file, "keep-dates=true", **line)
    assert line["timestamp"] == pin_to_json(await stored(right, file))["timestamp"]

    await send(wrong, "/pins", file, **line, expected=line)
    assert is_right(((await stored(right, file)).timestamp - wall_clock()) / NANOSECONDS_PER_S)


@scenario(size=3)
async def test_clock_within_the_tolerance_dates_pins_itself(cluster):
    cluster.machines[0].set_clock(8)

    assert is_right(await error_of_date_s(cluster.machines[0], "a") - 8)


@wrong_clocks
@scenario(size=3)
async def test_member_that_starts_before_the_others_dates_its_first_write_rightly(
    cluster, offset_s
):
    wrong, *others = cluster.machines
    wrong.set_clock(offset_s)
    wrong.crash(down_s=1)
    for machine in others:
        machine.crash(down_s=22)
    await trio.sleep(23)

    assert is_right(await error_of_date_s(wrong, "a"))


@wrong_clocks
@pytest.mark.parametrize("jumps_later", [False, True])
@scenario(size=3)
async def test_wrong_clock_stays_corrected_while_a_voter_is_down(cluster, offset_s, jumps_later):
    wrong, _, third = cluster.machines
    wrong.set_clock(0 if jumps_later else offset_s)
    await trio.sleep(15)
    third.crash(down_s=1000)
    await trio.sleep(60)
    wrong.set_clock(offset_s)

    assert is_right(await error_of_date_s(wrong, "a"))


@pytest.mark.parametrize("seed", [2, 6, 25, 41, 87])
@scenario(size=3)
async def test_dates_are_right_through_random_jumps_crashes_and_partitions(cluster, seed):
    rng, wrong = Random(seed), cluster.machines[0]
    for number in range(25):
        match rng.choice(["jump", "jump", "crash", "cut", "rest"]):
            case "jump":
                wrong.set_clock(rng.choice([0, 0, -86_400, -15, 15, 4000]))
            case "crash":
                rng.choice(cluster.machines).crash(down_s=1)
                await trio.sleep(rng.uniform(3, 8))
            case "cut":
                cluster.network.isolate(str(rng.choice(cluster.machines).peer))
                await trio.sleep(rng.uniform(0, 12))
                cluster.network.heal()
                await trio.sleep(3)
            case "rest":
                await trio.sleep(rng.uniform(0, 12))
        machine = rng.choice([wrong, *cluster.machines])

        assert is_right(await error_of_date_s(machine, str(number))), number


@wrong_clocks
@scenario(size=3)
async def test_member_with_a_wrong_clock_knows_a_new_pin_for_new(cluster, offset_s):
    """The pin has no content, so it stays queued. Its age decides what the member makes of that."""
    wrong, right, _ = cluster.machines
    wrong.set_clock(offset_s)
    await trio.sleep(15)
    await send(right, ROUTES[0], file := File("a"))
    await trio.sleep(5)
    content = wrong.backend.content
    CURRENT.set(wrong.process)  # The direct calls below must see the wrong clock.

    [status] = (await wrong.request(f"GET /pins/{file.text}?local=true")).objects
    assert [True] == [each["priority_pin"] for each in status["peer_map"].values()]
    assert 1 == (await content.counter.count()).new
    began = trio.current_time()
    await content.restore.run()
    assert trio.current_time() - began >= STALL_S
