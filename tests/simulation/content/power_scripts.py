"""Scenarios with slow syncs and power failures of managed members. Most also show a seeded fault."""

from collections.abc import Callable

import trio

from tests.simulation.content.cluster import Cluster
from tests.simulation.content.copies import EVIDENCE_S
from tests.simulation.content.durable_copies import UPLOADED
from tests.simulation.content.journal import FILES
from tests.simulation.content.machine import Machine
from tests.simulation.content.stage import File, pin, scenario
from tests.simulation.content.uploading import upload_each
from tests.simulation.content.users import Users
from tests.support.kubo.blocks import ADD_OPTIONS
from tests.support.kubo.model import KuboPin
from tests.support.waiting import eventually

_SYNC_S = 3
_managed = scenario(is_managed=True, undoes_record=True, has_transfers=True, scrub_interval_s=0)


async def _until(condition: Callable[[], object]) -> None:
    await eventually(condition, within_s=60, every_s=0.01)


async def _begin_fetch(cluster: Cluster, file: File) -> Machine:
    """Return a holder of ``file`` that lists its pin, and has synced none of its leaves."""
    source, holder = cluster.machines
    source.kubo.add_blocks(file.blocks)
    holder.kubo.add_blocks({file.cid: file.blocks[file.cid]})
    await trio.sleep(2 * _SYNC_S)
    holder.disk.sync_s, holder.disk.tears = _SYNC_S, ("altered",)
    cluster.connect_kubos(cluster.machines)
    await pin(source, file.cid, source, holder)
    await _until(lambda: file.cid in holder.kubo.pins)
    assert file.leaves.keys() == holder.kubo.unsynced.keys()
    return holder


async def _until_pinned(holder: Machine, file: File) -> None:
    """Ask for the status until it is ``pinned``. The checks judge each answer."""
    with trio.fail_after(120):
        while True:
            reply = await holder.request(f"GET /pins/{file.text}?local=true")
            infos = reply.objects[0]["peer_map"].values() if reply.is_success else ()
            if any(info["status"] == "pinned" for info in infos):
                break
            await trio.sleep(0.2)
    assert file.is_on(holder)


@_managed
async def fetched_copy_counts_after_its_sync(cluster: Cluster) -> None:
    file = File("fetched")

    await _until_pinned(await _begin_fetch(cluster, file), file)


@_managed
async def copy_that_was_torn_after_its_pin_heals(cluster: Cluster, undone: int) -> None:
    file = File("torn")
    holder = await _begin_fetch(cluster, file)

    holder.disk.cut_power(undone=undone)

    assert not file.is_on(holder)
    await _until_pinned(holder, file)
    assert holder.backend.owned_pins.is_recorded(file.cid), "no removal would unpin it"


@_managed
async def operators_pin_that_was_torn_heals(cluster: Cluster) -> None:
    (source, holder), file = cluster.machines, File("operator")
    source.kubo.add_blocks(file.blocks)
    holder.kubo.add_blocks({file.cid: file.blocks[file.cid]})
    await trio.sleep(2 * _SYNC_S)
    holder.kubo.add_blocks(file.leaves)
    holder.kubo.set_pin(file.cid, KuboPin("recursive"))
    holder.disk.tears = ("missing",)
    holder.disk.cut_power()
    await _until(lambda: holder.backend and holder.kubo.is_up)
    await trio.sleep(20)

    await pin(source, file.cid, source, holder)

    await _until_pinned(holder, file)


@_managed
async def copy_that_was_pinned_again_and_torn_heals(cluster: Cluster) -> None:
    """The power failure would undo the removal of the first entry, too."""
    (source, holder), file = cluster.machines, File("again")
    await _until_pinned(await _begin_fetch(cluster, file), file)
    holder.disk.sync_record()
    await source.request(f"DELETE /pins/{file.text}")
    await _until(lambda: not holder.backend.owned_pins.is_recorded(file.cid))
    holder.kubo.collect_garbage()
    await _begin_fetch(cluster, file)

    holder.disk.cut_power(undone=99)

    await _until_pinned(holder, file)


@_managed
async def torn_garbage_does_not_enter_a_pin(cluster: Cluster) -> None:
    (source, holder), file = cluster.machines, File("garbage")
    source.kubo.add_blocks(file.blocks)
    holder.kubo.add_blocks(file.leaves)
    holder.disk.tears = ("empty",)
    holder.disk.cut_power()
    await _until(lambda: holder.backend and holder.kubo.is_up)
    await trio.sleep(20)

    await pin(source, file.cid, source, holder)

    await _until_pinned(holder, file)


@_managed
async def copy_of_a_failed_sync_heals(cluster: Cluster) -> None:
    file = File("failed")
    cluster.machines[1].kubo.add_blocks({file.cid: file.blocks[file.cid]})
    await trio.sleep(1)
    cluster.machines[1].disk.fails_next_sync = True

    await _until_pinned(await _begin_fetch(cluster, file), file)

    assert cluster.journal.events["loses unsynced blocks"]


@_managed
async def healed_copy_counts_after_its_sync(cluster: Cluster, kind: str) -> None:
    file = File("healed")
    holder = await _begin_fetch(cluster, file)
    await _until_pinned(holder, file)
    cluster.damage.cause(holder, next(iter(file.leaves)), kind)

    await holder.request("POST /raft/verify")

    await _until_pinned(holder, file)


@_managed
async def acknowledged_upload_survives_a_power_failure(cluster: Cluster) -> None:
    file = File("upload")
    for machine in cluster.machines:
        machine.disk.sync_s, machine.disk.tears = _SYNC_S, ("missing",)

    [reply] = await upload_each(cluster.machines[0], [file], "replication=2")
    for machine in cluster.machines:
        machine.disk.cut_power()

    assert file.text in {line.get("cid") for line in reply.objects}, reply
    cluster.journal.check(all(map(file.is_on, cluster.machines)), UPLOADED, "blocks are lost")


@scenario(is_managed=True, factors=((1, 1),), checks_writes=True)
async def local_upload_waits_for_its_sync(cluster: Cluster) -> None:
    taker, (cid, data) = cluster.machines[0], next(iter(FILES.items()))
    taker.disk.sync_s = _SYNC_S

    await Users(cluster)._upload(cid, taker, ADD_OPTIONS, data, local_share=1)

    assert cluster.journal.events["upload succeeds"] or cluster.journal.violation


@_managed
async def move_waits_for_the_sync_of_the_new_holder(cluster: Cluster) -> None:
    (old, new), file = cluster.machines, File("moved")
    old.kubo.add_blocks(file.blocks)
    await pin(old, file.cid, old)
    await trio.sleep(2 * EVIDENCE_S)  # The checks excuse an unpin while the pin is new.
    new.disk.sync_s, new.disk.tears = 30, ("missing",)
    new.kubo.add_blocks(file.blocks)

    await pin(old, file.cid, new, options="name=moved")
    await eventually(lambda: file.cid not in old.kubo.pins, within_s=200, every_s=0.1)

    new.disk.cut_power()
    assert file.is_on(new)
