"""Files of one request, and uploads that arrive together, share their calls but not their outcomes."""

from unittest.mock import patch

import pytest
import trio

from node.content.members.status_service import SETTLE_S
from node.errors import IPFSError
from pinstate.cid import cid_text
from tests.simulation.content.asgi import send_request
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.stage import File, options_for, scenario
from tests.simulation.content.uploading import (
    ADD,
    EVERYWHERE,
    before_commands,
    body_of,
    count_commands,
    files_of,
    upload_each,
)
from tests.support.kubo.blocks import files_in
from tests.support.kubo.model import KuboPin
from tests.support.long_cases import first_in_ci


@pytest.mark.parametrize("is_one_request", [True, False])
@scenario()
async def test_files_share_their_calls(cluster: Cluster, is_one_request: bool) -> None:
    taker, holder = cluster.machines
    files = files_of(40)
    here, there = count_commands(taker), count_commands(holder)

    if is_one_request:
        replies = [await taker.request(f"{ADD}&{EVERYWHERE}", body_of(*files, files[0]))]
    else:
        replies = await upload_each(taker, files)

    named = [line["cid"] for reply in replies for line in reply.objects]
    assert [file.text for file in files + files[:is_one_request]] == named
    assert all(m.kubo.is_recursive(file.cid) for file in files for m in cluster.machines)
    assert here["pin/add"] <= (1 if is_one_request else 3)
    assert there["pin/add"] <= 6


@scenario()
async def test_block_that_a_holder_refuses_fails_only_its_own_upload(cluster: Cluster) -> None:
    taker, holder = cluster.machines
    files = files_of(8)

    def refuse(command: str, request) -> None:
        if command == "block/put" and files[3].blocks[files[3].cid] in files_in(request.body):
            raise IPFSError("blocked")

    before_commands(holder, refuse)
    replies = await upload_each(taker, files, options_for(taker, holder))
    await trio.sleep(30)

    assert [file is not files[3] for file in files] == [reply.is_success for reply in replies]
    assert not replies[3].is_unknown
    assert {file.cid for file in files} - {files[3].cid} == holder.kubo.pins.keys()
    assert holder.kubo.pins.keys() == taker.kubo.pins.keys()


@pytest.mark.parametrize("loses_root", [True, False])
@scenario()
async def test_lost_block_fails_only_its_own_upload(cluster: Cluster, loses_root: bool) -> None:
    taker, _ = cluster.machines
    files = files_of(8)
    lost = files[3].cid if loses_root else next(iter(files[3].leaves))

    def lose(command: str, request) -> None:
        if command == "pin/add" and files[3].cid in request.cids:
            taker.kubo.blocks.pop(lost, None)

    before_commands(taker, lose)
    replies = await upload_each(taker, files)

    assert [file is not files[3] for file in files] == [reply.is_success for reply in replies]
    for machine in cluster.machines:
        assert {file.cid for file in files} - {files[3].cid} == machine.kubo.pins.keys()


@scenario()
async def test_upload_without_a_pin_sends_nothing_if_a_block_is_lost(cluster: Cluster) -> None:
    (taker, holder), file = cluster.machines, File("large")
    *_, lost = file.leaves

    before_commands(taker, lambda *_: taker.kubo.blocks.pop(lost, None))
    # With batches of one block, the upload first reads only the file's root. So the lost leaf goes
    # unnoticed, unless the upload checks all blocks before it sends any.
    with patch.multiple("node.blocks.upload_content", BATCH_BLOCKS=1, SMALL_BLOCKS=1):
        reply = await taker.request(f"{ADD}&{EVERYWHERE}&no-pin=true", body_of(file))

    assert b"blocks of the upload are missing" in reply.body
    assert not holder.kubo.blocks


@scenario()
async def test_request_that_is_stored_in_part_has_an_unknown_outcome(cluster: Cluster) -> None:
    taker, _ = cluster.machines
    files = files_of(4)

    def lose(command: str, _request) -> None:
        if command == "pin/add":
            taker.kubo.blocks.pop(files[0].cid, None)

    before_commands(taker, lose)
    reply = await taker.request(f"{ADD}&{EVERYWHERE}", body_of(*files))

    assert reply.is_unknown
    assert b"only 3 of 4 files are stored" in reply.body
    assert not any(file.text.encode() in reply.body for file in files)


@pytest.mark.parametrize("command", first_in_ci(1, ["pin/ls", "pin/add"]))
@scenario()
async def test_cancelled_upload_fails_no_other_and_leaves_no_pin(
    cluster: Cluster, command: str
) -> None:
    taker, _ = cluster.machines
    cancelled, *others = files_of(6)
    scope, commands = trio.CancelScope(), count_commands(taker)
    before_commands(taker, lambda name, _: name == command and commands["add"] and scope.cancel())

    async def upload() -> None:
        with scope:
            await send_request(
                taker.process._apps["rest"], f"{ADD}&{EVERYWHERE}", body_of(cancelled)
            )

    taker.process._host.start_task(upload)
    replies = await upload_each(taker, others)
    await trio.sleep(400)

    assert scope.cancelled_caught
    assert all(reply.is_success for reply in replies)
    assert {file.cid for file in others} == taker.kubo.pins.keys()


@scenario()
async def test_shared_pin_leaves_the_pins_of_the_operator_alone(cluster: Cluster) -> None:
    taker, holder = cluster.machines
    files = files_of(6)
    for file, kind in zip(files, ["recursive", "direct"], strict=False):
        taker.kubo.add_blocks(file.blocks)
        taker.kubo.pins[file.cid] = KuboPin(kind, "mine")

    reply = await taker.request(f"{ADD}&{options_for(holder)}", body_of(*files))
    await trio.sleep(30)

    assert reply.is_success
    names = {cid_text(cid): pin.name for cid, pin in taker.kubo.pins.items()}
    assert {files[0].text: "mine", files[1].text: "mine"} == names


@scenario()
async def test_holder_that_had_one_of_the_files_heals_it_before_the_response(
    cluster: Cluster,
) -> None:
    taker, holder = cluster.machines
    files = files_of(6)
    assert (await taker.request(f"{ADD}&{EVERYWHERE}", body_of(files[2]))).is_success
    holder.kubo.damage(next(iter(files[2].leaves)), "altered")

    assert (await taker.request(f"{ADD}&{EVERYWHERE}", body_of(*files))).is_success

    assert all(file.is_on(holder) for file in files)


@scenario(kubo_s=0.0002)
async def test_upload_whose_pin_hangs_leaves_the_shared_questions(cluster: Cluster) -> None:
    (taker, holder), stuck = cluster.machines, File("stuck")
    pin_add = holder.kubo._do_pin_add

    async def hang(request):
        await trio.sleep(20 if stuck.cid in request.cids else 0)
        async for answer in pin_add(request):
            yield answer

    holder.kubo._do_pin_add = hang
    async with trio.open_nursery() as nursery:
        nursery.start_soon(upload_each, taker, [stuck])
        await trio.sleep(3)
        for file in files_of(4):
            began = trio.current_time()
            await upload_each(taker, [file])
            assert trio.current_time() - began < SETTLE_S
            assert file.cid in holder.kubo.pins


@scenario(size=3)
async def test_holder_of_an_upload_at_the_leader_gets_the_commit_without_asking(
    cluster: Cluster,
) -> None:
    _, holder, leader = sorted(cluster.machines, key=lambda m: m.backend.consensus.raft.is_leader)
    raft, began = holder.backend.consensus.raft, trio.current_time()

    with patch.object(raft, "wait_for_sync", wraps=raft.wait_for_sync) as sync:
        [reply] = await upload_each(leader, files_of(1), options_for(holder))

    assert (True, 0) == (reply.is_success, sync.call_count)
    assert trio.current_time() - began < 0.5  # ``commit_timeout`` is 2 s.
