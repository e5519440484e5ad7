"""What uploading or pinning a CID again does to its options and its copies."""

import pytest
import trio

from pinstate.pin import PinMode
from tests.simulation.content.stage import File, pin, scenario
from tests.support.kubo.blocks import multipart

KEEP = "/raft/keep-options"
OPTIONS = "name=contract&meta-owner=ann&expire-in=24h"
both_routes = pytest.mark.parametrize("route", ["/add", "/pins/{}"])


async def send(machine, path, file, query=""):
    body = multipart(b"".join(file.leaves.values())) if path.endswith("/add") else b""
    return await machine.request(f"POST {path.format(file.text)}?{query}", body)


async def stored(machine, file):
    return (await machine.backend.pins.latest_state()).get(file.cid)


@both_routes
@scenario(size=3)
async def test_only_the_given_options_change(cluster, route):
    first, _, last = cluster.machines
    file = File("a")
    await send(first, "/add", file, f"{OPTIONS}&replication=2")
    before = await stored(first, file)

    reply = await send(last, KEEP + route, file, "meta-year=2026&show-replaced=true")
    await trio.sleep(30)

    after, metadata = await stored(first, file), {"owner": "ann", "year": "2026"}
    assert before.replace(metadata=metadata, timestamp=after.timestamp) == after
    assert ["metadata"] == list(reply.objects[-1]["replaced"])
    assert 2 == sum(file.cid in machine.kubo.pins for machine in cluster.machines)


@both_routes
@scenario()
async def test_only_a_pin_by_cid_lowers_a_factor_and_each_route_tells_on_request(cluster, route):
    first, second = cluster.machines
    file = File("a")
    new = await send(first, "/add", file, "name=contract&replication=2&show-replaced=true")

    shown = await send(second, route, file, "name=contract&replication=1&show-replaced=true")
    plain = await send(second, route, file, "name=other&replication=1")

    factors, answer = ["replication_factor_max", "replication_factor_min"], shown.objects[-1]
    lowered = {name: {"old": 2, "new": 1} for name in factors}
    expected = ({}, factors) if route == "/add" else (lowered, None)
    assert expected == (answer["replaced"], answer.get("kept"))
    assert b"replaced" not in new.body + plain.body
    assert "other" == (await stored(first, file)).name


@scenario()
async def test_a_direct_pin_stays_direct_until_its_content_is_uploaded(cluster):
    first, file = cluster.machines[0], File("a")
    await pin(first, file.cid, first, options=f"mode=direct&{OPTIONS}")

    for route, mode in ("/pins/{}", PinMode.DIRECT), ("/add", PinMode.RECURSIVE):
        assert (await send(first, KEEP + route, file)).is_success
        after = await stored(first, file)
        assert (mode, "contract") == (after.mode, after.name)


@scenario(kubo_s=0.2)
async def test_an_upload_keeps_a_name_that_was_given_during_its_transfer(cluster):
    first, second = cluster.machines
    file = File("a")
    await pin(second, file.cid, second, options="name=old")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(send, first, f"{KEEP}/add", file)
        while not first.backend.owned_pins.is_recorded(file.cid):  # noqa: ASYNC110
            await trio.sleep(0.001)
        await pin(second, file.cid, second, options="name=new")

    assert file.is_on(second)
    assert "new" == (await stored(first, file)).name


@scenario(size=3)
async def test_concurrent_requests_keep_the_changes_of_each_other(cluster):
    first, file = cluster.machines[0], File("a")
    await send(first, "/add", file, "replication=-1")

    async with trio.open_nursery() as nursery:
        for key, machine in zip("abc", cluster.machines, strict=True):
            nursery.start_soon(send, machine, KEEP + "/pins/{}", file, f"meta-{key}=1")

    assert dict.fromkeys("abc", "1") == (await stored(first, file)).metadata


@scenario()
async def test_report_tells_a_new_pin_from_an_unchanged_one(cluster):
    first, file = cluster.machines[0], File("a")

    replies = [await send(first, f"{KEEP}/add", file, "show-replaced=true") for _ in range(2)]

    assert [None, {}] == [reply.objects[-1].get("replaced") for reply in replies]


@scenario()
async def test_pin_update_reports_the_names_that_it_keeps(cluster):
    first, old, new = cluster.machines[0], File("old"), File("new")
    await send(first, "/add", old, "name=draft")
    await send(first, "/add", new, "name=contract")

    reply = await send(first, "/pins/{}", new, f"pin-update={old.text}&show-replaced=true")

    assert ("draft", ["contract"]) == (reply.objects[-1]["name"], reply.objects[-1]["other_names"])
