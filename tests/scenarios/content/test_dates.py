"""Lists keep and restore the dates of pins, and no copy is dropped because of an old date."""

from urllib.parse import urlencode

import trio

from node.api.pin_lists import request_of
from pinstate.pin_json import pin_to_json
from tests.scenarios.content.steps import stored
from tests.simulation.content.stage import File, pin, scenario


async def exported(machine, file):
    return pin_to_json((await machine.backend.pins.latest_state()).get(file.cid))


async def send(machine, line, query="", *, as_our_client=True):
    params, body = request_of("POST", [line])
    own = urlencode(params) if as_our_client else ""
    reply = await machine.request(f"POST /pins?{own}&{query}", body)
    assert ["done"] == [each["outcome"] for each in reply.objects], reply


@scenario(has_database=True)
async def test_versions_keep_their_order_through_a_new_factor_and_an_import(cluster):
    first, second = cluster.machines
    files = [File(name) for name in "abc"]
    for file in files:
        await pin(first, file.cid, first, options="name=site")
        await trio.sleep(2)
    backup = [await exported(first, file) for file in reversed(files)]

    for line in backup:
        await send(second, {"cid": line["cid"]}, "keep-options=true&replication=2")
    await first.request(f"DELETE /pins/{files[0].text}")
    for line in backup:
        await send(second, line)

    for machine in cluster.machines:
        [page] = (
            await machine.request("GET /raft/search?name=site&consistency=linearizable")
        ).objects
        found = [(hit["pin"]["cid"], hit["pin"]["timestamp"]) for hit in page["hits"]]
        assert [(line["cid"], line["timestamp"]) for line in backup] == found
        [listed] = (
            await machine.request("GET /pins?status=queued,pinning,pinned,failed", api="pinning")
        ).objects
        assert files[0].text == listed["results"][0]["pin"]["cid"]


@scenario()
async def test_date_is_restored_only_on_request_and_with_its_own_mode(cluster):
    first, file = cluster.machines[0], File("a")
    await pin(first, file.cid, first, options="mode=direct")
    line = await exported(first, file)
    bare = {"cid": file.text, "timestamp": line["timestamp"]}
    await trio.sleep(2)

    for fields, options, is_restored in [
        (line, {}, True),
        (bare | {"mode": "direct"}, {}, True),
        (bare, {}, False),
        (line | {"mode": "recursive"}, {}, False),
        (line, {"as_our_client": False}, False),
    ]:
        await first.request(f"DELETE /pins/{file.text}")
        await send(first, fields, **options)
        assert is_restored == (line["timestamp"] == (await exported(first, file))["timestamp"])


@scenario()
async def test_lower_factor_with_the_old_date_needs_a_new_verification(cluster):
    file = await stored(File("a"), *cluster.machines)
    before = await exported(cluster.machines[0], file)
    staying, leaving = sorted(
        cluster.machines, key=lambda m: before["allocations"].index(str(m.peer))
    )
    found = await staying.backend.tracker.verify([file.cid], max_age_s=0, wait_s=5)
    assert found[file.cid].finding.is_whole
    await trio.sleep(2)
    del staying.kubo.blocks[next(iter(file.leaves))]

    await send(leaving, {"cid": file.text}, "replication=1")
    with trio.fail_after(120):
        while file.cid in leaving.kubo.pins:  # noqa: ASYNC110
            await trio.sleep(0.1)

    assert file.is_on(staying)
    assert before["timestamp"] == (await exported(staying, file))["timestamp"]


@scenario()
async def test_correction_of_a_mixed_up_name_keeps_the_date(cluster):
    first, file = cluster.machines[0], File("a")
    await pin(first, file.cid, first, options="name=wrong")
    line = await exported(first, file)
    await trio.sleep(2)

    await send(first, line | {"name": "", "expected": line})

    assert line | {"name": ""} == await exported(first, file)
