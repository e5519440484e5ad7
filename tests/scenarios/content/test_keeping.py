"""A member that is asked to pin content which its Kubo has keeps it until the holders do."""

import json

import pytest
import trio

from node.tracker.ownership import temporary_pins
from pinstate.pin import Pin
from pinstate.pin_json import pin_to_json
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.stage import File, options_for, pin, scenario
from tests.support.kubo.model import KuboPin


@scenario()
async def test_content_survives_collections_until_the_holder_has_it(cluster: Cluster) -> None:
    asked, holder = cluster.machines
    old, files = File("old"), [File(str(number)) for number in range(6)]
    holder.kubo.add_blocks(old.blocks)
    await pin(holder, old.cid, holder)
    options = options_for(holder)
    exact = Pin.of(files[4].cid, allocations=[holder.peer]).replace(
        replication_factor_min=1, replication_factor_max=1
    )
    requests = [
        (f"POST /pins/{files[0].text}?{options}", "", "rest"),
        (f"POST /pins/{files[1].text}?pin-update={old.text}", "", "rest"),
        (f"POST /pins?{options}", {"cid": files[2].text}, "rest"),
        (f"POST /pins/{old.text}", {"cid": files[3].text}, "pinning"),
        ("POST /pins", pin_to_json(exact) | {"is_exact": True, "expected": None}, "rest"),
        (f"POST /pins/{files[5].text}?{options}&mode=direct", "", "rest"),
    ]
    for file, (line, body, api) in zip(files, requests, strict=True):
        asked.kubo.add_blocks(file.blocks)
        reply = await asked.request(line, json.dumps(body).encode() if body else b"", api=api)
        asked.kubo.collect_garbage()
        assert file.cid in asked.kubo.blocks, (line, reply.body)
    asked.crash()
    await trio.sleep(40)
    asked.kubo.collect_garbage()

    assert [True] * 5 + [False] == [file.is_on(asked) for file in files]
    assert "direct" == asked.kubo.pins[files[5].cid].type

    cluster.connect_kubos(cluster.machines)
    await trio.sleep(100)

    assert ({}, {file.cid for file in files}) == (asked.kubo.pins, holder.kubo.pins.keys())


@scenario()
async def test_partial_content_is_neither_waited_for_nor_fetched(cluster: Cluster) -> None:
    asked, holder = cluster.machines
    file = File("partial")
    asked.kubo.add_blocks({file.cid: file.blocks[file.cid]})
    holder.kubo.add_blocks(file.blocks)
    cluster.connect_kubos(cluster.machines)

    with trio.fail_after(0.5):
        await pin(asked, file.cid, holder)
    await trio.sleep(10)

    assert ({file.cid}, {}) == (asked.kubo.blocks.keys(), asked.kubo.pins)


@scenario()
async def test_operators_pin_stays_and_a_removed_pin_is_not_kept(cluster: Cluster) -> None:
    asked, holder = cluster.machines
    own, removed = File("own"), File("removed")
    for file in (own, removed):
        asked.kubo.add_blocks(file.blocks)
    holder.kubo.add_blocks(own.blocks)
    asked.kubo.set_pin(own.cid, mine := KuboPin("recursive", "mine"))

    for file in (own, removed):
        await pin(asked, file.cid, holder)
    assert removed.cid in asked.kubo.pins
    await asked.request(f"DELETE /pins/{removed.text}")
    await trio.sleep(20)

    assert {own.cid: mine} == asked.kubo.pins


@pytest.mark.parametrize("is_frozen", [False, True])
@scenario()
async def test_dead_or_hung_kubo_stalls_no_pins(cluster: Cluster, is_frozen: bool) -> None:
    asked, holder = cluster.machines
    files = [File(str(number)) for number in range(8)]
    for file in files:
        asked.kubo.add_blocks(file.blocks)
    asked.kubo.is_up, asked.kubo.is_frozen = False, is_frozen

    with trio.fail_after(1 + temporary_pins.PATIENCE_S * is_frozen):
        for file in files:
            await pin(asked, file.cid, holder)
    await asked.request(f"DELETE /pins/{files.pop().text}")
    await trio.sleep(5)
    asked.kubo.is_up, asked.kubo.is_frozen = True, False
    await trio.sleep(15)

    assert {file.cid for file in files} == asked.kubo.pins.keys()


@scenario()
async def test_lists_are_asked_about_in_batches_and_own_pins_not_at_all(cluster: Cluster) -> None:
    asked, holder = cluster.machines
    ipfs, questions = asked.backend.ipfs, []
    ask = ipfs.absent_among

    async def counting(cids: list[bytes]) -> set[bytes]:
        questions.append(len(cids))
        return await ask(cids)

    ipfs.absent_among = counting
    await pin(asked, File("own").cid, asked)
    await asked.request(f"POST /pins/{File('all').text}?replication=-1")
    assert [] == questions

    singles, pin_alone = [], ipfs.pin

    async def counting_pins(cid: bytes, **options) -> None:
        singles.extend([cid] * options.get("is_offline", False))
        await pin_alone(cid, **options)

    ipfs.pin = counting_pins

    files = [File(str(number)) for number in range(40)]
    whole, partial = files[:20], files[20]
    for file in whole:
        asked.kubo.add_blocks(file.blocks)
    asked.kubo.add_blocks({partial.cid: partial.blocks[partial.cid]})
    lines = [json.dumps({"cid": file.text}) for file in files]
    await asked.request(f"POST /pins?{options_for(holder)}", "\n".join(lines).encode())

    assert 40 == sum(questions)
    assert len(questions) <= 8
    assert {file.cid for file in whole} == asked.kubo.pins.keys()
    assert len(singles) <= 5

    await asked.request("DELETE /pins", "\n".join(lines).encode())
    await trio.sleep(10)
    assert {} == asked.kubo.pins


@scenario()
async def test_request_waits_for_large_content_but_ends_in_time(cluster: Cluster) -> None:
    asked, holder = cluster.machines
    patient, hasty = File("patient"), File("hasty")
    asked.kubo.add_blocks(patient.blocks | hasty.blocks)
    check = asked.backend.ipfs.check_complete

    async def check_slowly(root: bytes, progress) -> int:
        for count in range(1, 10):
            await trio.sleep(1)
            progress(count)
        return await check(root)

    asked.backend.ipfs.check_complete = check_slowly
    await pin(asked, patient.cid, holder)
    with trio.fail_after(3):
        await pin(asked, hasty.cid, holder, options="timeout=3s")

    assert {patient.cid} == asked.kubo.pins.keys()
    await trio.sleep(10)
    assert {patient.cid, hasty.cid} == asked.kubo.pins.keys()


@scenario()
async def test_pinning_service_deletes_a_pin_with_those_that_it_replaces(cluster: Cluster) -> None:
    asked, _ = cluster.machines
    first, second, third = (File(name) for name in ("first", "second", "third"))
    await pin(asked, first.cid, asked)
    for old, new in ((first, second), (second, third)):
        body = json.dumps({"cid": new.text}).encode()
        assert (await asked.request(f"POST /pins/{old.text}", body, api="pinning")).is_success
    assert 3 == len(cluster.pinset.state)

    assert (await asked.request(f"DELETE /pins/{third.text}", api="pinning")).is_success

    assert 0 == len(cluster.pinset.state)


@scenario()
async def test_requests_for_one_cid_share_an_attempt(cluster: Cluster) -> None:
    asked, holder = cluster.machines
    file = File("twice")
    committed = Pin.of(
        file.cid,
        allocations=[holder.peer.multihash],
        replication_factor_min=1,
        replication_factor_max=1,
    )
    await pin(asked, file.cid, holder)
    asked.kubo.add_blocks(file.blocks)

    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(asked.backend.pins.keep, committed, trio.current_time() + 10)

    assert file.cid in asked.kubo.pins
