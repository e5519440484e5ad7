"""Members pull and push the blocks of pins while their Kubos cannot reach each other."""

import math
from unittest.mock import patch

import pytest
import trio

from node.blocks import dag_repair
from node.consensus import Consensus
from node.content.members.member_trackers import MemberTrackers
from node.content.transfer.block_pushes import BlockPushes
from node.content.transfer.delivery import Delivery
from node.errors import IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.store import TAKES_NO_BLOCKS
from node.peers.directory import Directory
from node.rpc.causes import ipfs_error
from node.rpc.peer_description import IPFSDescription
from raft_over_libp2p.errors import InconsistentState
from tests.scenarios.content.steps import stored, stored_on
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.machine import Machine
from tests.simulation.content.stage import File, pin, scenario


def has(machine: Machine, file: File) -> bool:
    return file.is_on(machine) and file.cid in machine.kubo.pins


@pytest.mark.parametrize("number", [1, 2], ids=["python", "go"])
@scenario(has_transfers=True, size=3, has_go_holder=True)
async def test_move_ends_although_its_source_restarts(cluster: Cluster, number: int) -> None:
    old, new = cluster.machines[0], cluster.machines[number]
    [file] = await stored_on(old, 1)

    await pin(old, file.cid, new)
    old.crash(20)
    await trio.sleep(200)

    assert (False, True) == (file.cid in old.kubo.pins, has(new, file))


@pytest.mark.long
@scenario(has_transfers=True)
async def test_many_pins_share_one_stall_beside_a_cid_that_nobody_has(cluster: Cluster) -> None:
    old, new = cluster.machines
    files = await stored_on(old, 150)
    await pin(old, File("nowhere").cid, new)

    for file in files:
        await pin(old, file.cid, new)
    await trio.sleep(30)  # A whole stall for each pin would take 45 s on the 10 workers.

    assert all(has(new, file) for file in files)


@scenario(has_transfers=True)
async def test_holder_with_a_backlog_is_asked_for_it_less_often(cluster: Cluster) -> None:
    asking, holder = cluster.machines
    await pin(asking, File("nowhere").cid, holder)

    with (
        patch("node.content.transfer.block_pushes._PYTHON_BACKLOG_PIN_S", 100),
        patch.object(BlockPushes, "_lacks", autospec=True, side_effect=BlockPushes._lacks) as lists,
    ):
        await trio.sleep(100)

    assert 1 == [call.args[1] for call in lists.call_args_list].count(holder.peer)


@scenario(has_transfers=True, has_go_holder=True)
async def test_backlog_of_a_go_holder_does_not_delay_a_new_push(cluster: Cluster) -> None:
    source, go = cluster.machines
    file = await stored(File("new"), source)

    with patch.multiple("node.content.transfer.block_pushes", _GO_BACKLOG_PIN_S=1000, VERSION=""):
        await pin(source, File("nowhere").cid, go)
        await trio.sleep(40)
        await pin(source, file.cid, source, go)
        await trio.sleep(15)

    assert file.blocks.keys() <= go.kubo.blocks.keys()


@scenario(has_transfers=True)
async def test_direct_pin_gets_only_its_root(cluster: Cluster) -> None:
    old, new = cluster.machines
    file = File("direct")
    old.kubo.add_blocks(file.blocks)

    await pin(old, file.cid, new, options="mode=direct")
    await trio.sleep(20)

    assert "direct" == new.kubo.pins[file.cid].type
    assert not file.leaves.keys() & new.kubo.blocks.keys()


@pytest.mark.parametrize("number", [1, 2], ids=["python", "go"])
@scenario(has_transfers=True, size=3, has_go_holder=True)
async def test_altered_block_is_not_passed_on(cluster: Cluster, number: int) -> None:
    old, new = cluster.machines[0], cluster.machines[number]
    [file] = await stored_on(old, 1)
    leaf = next(iter(file.leaves))
    old.kubo.blocks[leaf] = b"altered"

    await pin(old, file.cid, new)
    await trio.sleep(200)

    assert b"altered" not in new.kubo.blocks.values()
    assert (True, False) == (file.cid in old.kubo.pins, file.cid in new.kubo.pins)


@scenario(has_transfers=True, size=3, has_go_holder=True)
async def test_connected_kubos_need_no_transfer(cluster: Cluster) -> None:
    old, *new = cluster.machines
    cluster.connect_kubos(cluster.machines)
    [file] = await stored_on(old, 1)

    with (
        patch.object(dag_repair.DagRepair, "run") as pull,
        patch.object(Delivery, "send") as push,
    ):
        await pin(old, file.cid, *new)
        await trio.sleep(100)

    assert all(has(machine, file) for machine in new)
    pull.assert_not_called()
    push.assert_not_called()


@scenario(has_transfers=True, size=3, has_go_holder=True)
async def test_pin_for_everywhere_reaches_all_members(cluster: Cluster) -> None:
    first = cluster.machines[0]
    [file] = await stored_on(first, 1)

    reply = await first.request(f"POST /pins/{file.text}?replication=-1")
    await trio.sleep(200)

    assert reply.is_success
    assert all(has(machine, file) for machine in cluster.machines)


@scenario(has_transfers=True, size=3, repair_after_s=20)
async def test_automatic_repair_replaces_a_lost_holder(cluster: Cluster) -> None:
    staying, lost, new = cluster.machines
    [file] = await stored_on(staying, 1)
    await pin(staying, file.cid, staying, lost)
    await trio.sleep(20)
    assert (True, False) == (has(lost, file), has(new, file))

    lost.crash(math.inf)
    await trio.sleep(400)

    assert has(new, file)


@pytest.mark.long
@scenario(has_transfers=True, size=3, has_go_holder=True)
async def test_source_whose_kubo_runs_offline_pushes(cluster: Cluster) -> None:
    old, _, go = cluster.machines
    [file] = await stored_on(old, 1)

    with patch.object(IPFSDaemon, "swarm_peers", side_effect=ipfs_error("must run in online mode")):
        await pin(old, file.cid, go)
        await trio.sleep(200)

    assert has(go, file)


@pytest.mark.long
@scenario(has_transfers=True, size=3, has_go_holder=True)
async def test_long_push_outlasts_gaps_in_the_holders_description(cluster: Cluster) -> None:
    old, _, go = cluster.machines
    [file] = await stored_on(old, 1)
    send, describe = Delivery.send, Directory._describe_ipfs

    async def send_slowly(*arguments, **options):
        await trio.sleep(100)
        await send(*arguments, **options)

    async def describe_with_gaps(directory, identity):
        if directory._consensus.peer_id == go.peer and trio.current_time() % 80 < 16:
            return IPFSDescription(error="no answer in time")
        return await describe(directory, identity)

    with (
        patch.object(Delivery, "send", send_slowly),
        patch.object(Directory, "_describe_ipfs", describe_with_gaps),
    ):
        await pin(old, file.cid, go)
        await trio.sleep(400)

    assert has(go, file)


@scenario(has_transfers=True)
async def test_pull_that_brings_nothing_hides_no_timeout(cluster: Cluster) -> None:
    old, new = cluster.machines
    file = File("in a codec whose links only Kubo knows")
    new.kubo.add_blocks({file.cid: file.blocks[file.cid]})

    with patch.object(dag_repair.DagRepair, "_follow"):
        await pin(old, file.cid, new)
        await trio.sleep(100)
        for _ in range(20):
            await trio.sleep(3)
            assert "pin_error" in repr(await new.request(f"GET /pins/{file.text}?local=true"))


@scenario(has_transfers=True)
async def test_members_outlive_a_pinset_that_is_unreadable_for_a_while(cluster: Cluster) -> None:
    old, new = cluster.machines
    [file] = await stored_on(old, 1)
    with patch.object(Consensus, "state", side_effect=InconsistentState("seeded")):
        await trio.sleep(60)

    await pin(old, file.cid, new)
    await trio.sleep(100)

    assert has(new, file)


def failing_tasks(machine: Machine) -> dict[str, str]:
    tasks = [task for task in machine.backend.content.tasks if "push" in task.name]
    return {task.name: task.last_error for task in tasks if task.is_failing}


@pytest.mark.long
@pytest.mark.parametrize(
    ("owner", "method", "task"),
    [(IPFSDaemon, "put_blocks", "block-pushes"), (MemberTrackers, "repo_stat", "push-checks")],
)
@scenario(has_transfers=True, has_go_holder=True)
async def test_pushes_show_as_failing_unless_the_holder_is_down(
    cluster: Cluster, owner: type, method: str, task: str
) -> None:
    old, go = cluster.machines
    [file] = await stored_on(old, 1)

    with patch.object(owner, method, side_effect=IPFSError("seeded")):
        await pin(old, file.cid, go)
        await trio.sleep(250)
        assert "seeded" in failing_tasks(old)[task]

        go.crash(math.inf)
        await trio.sleep(200)
        assert not failing_tasks(old)


@pytest.mark.long
@scenario(has_transfers=True, size=3, has_go_holder=True)
async def test_store_that_takes_no_blocks_fails_no_task(cluster: Cluster) -> None:
    old, _, store = cluster.machines
    [file] = await stored_on(old, 1)

    with patch.object(IPFSDaemon, "put_blocks", side_effect=IPFSError(TAKES_NO_BLOCKS)) as put:
        await pin(old, file.cid, store)
        await trio.sleep(250)

    assert (True, {}) == (put.called, failing_tasks(old))


@scenario(has_transfers=True, has_store=True)
async def test_store_lists_no_tasks_for_pushes(cluster: Cluster) -> None:
    statuses = [await machine.request("GET /raft/status") for machine in cluster.machines]

    names = [{task["name"] for task in status.objects[0]["tasks"]} for status in statuses]
    assert [False, True] == ["block-pushes" in each for each in names]


@pytest.mark.long
@scenario(has_transfers=True, has_go_holder=True)
async def test_damaged_copy_fails_no_push_task(cluster: Cluster) -> None:
    """The pin's status shows the damage already."""
    [old], [go] = cluster.python_machines, set(cluster.machines) - set(cluster.python_machines)
    [file] = await stored_on(old, 1)
    del old.kubo.blocks[next(iter(file.leaves))]
    await old.request(f"POST /pins/{file.text}/recover")

    await pin(old, file.cid, old, go)
    await trio.sleep(200)

    assert [] == [task.name for task in old.backend.overview.member_tasks() if task.is_failing]
