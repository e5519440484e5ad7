"""An operator hands the copy on a member's Kubo, or in its store, over to the cluster."""

import pytest
import trio

from pinstate.cid import cid_text
from tests.simulation.content.asgi import Reply
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.machine import Machine
from tests.simulation.content.stage import File, options_for, pin, scenario
from tests.support.kubo.model import KuboPin


def _own(machine: Machine, name: str, mode: str = "recursive") -> File:
    file = File(name)
    machine.kubo.add_blocks(file.blocks)
    machine.kubo.set_pin(file.cid, KuboPin(mode, name))
    return file


async def _adopt(machine: Machine, file: File, options: str = "replication=1") -> Reply:
    return await machine.request(f"POST /raft/adopt/{file.text}?{options}")


async def _unpin(machine: Machine, *files: File) -> None:
    for file in files:
        await machine.request(f"DELETE /pins/{file.text}")
    await trio.sleep(20)
    machine.kubo.collect_garbage()


@scenario()
async def test_unpin_removes_only_the_copies_that_were_adopted(cluster: Cluster) -> None:
    asked, other = cluster.machines
    named, nameless, pinned, taken_back = (_own(asked, n) for n in ("named", "", "pinned", "back"))
    direct, loose = _own(asked, "direct", "direct"), File("loose")
    asked.kubo.add_blocks(loose.blocks)
    _own(other, "named")
    await pin(asked, pinned.cid, asked)
    files = [named, nameless, pinned, direct, loose, taken_back]

    for file in files:
        assert (await _adopt(asked, file)).is_success
    await trio.sleep(5)
    assert {(asked.peer.multihash,)} == {p.allocations for p in cluster.pinset.state.list()}
    assert asked.kubo.is_recursive(direct.cid)
    asked.kubo.set_pin(taken_back.cid, KuboPin("recursive", "mine again"))
    asked.crash()
    await trio.sleep(20)
    await _unpin(asked, *files)

    assert [taken_back] == [file for file in files if file.is_on(asked)]
    assert {named.cid} == other.kubo.pins.keys()


@pytest.mark.parametrize("has_store", [False, True])
def test_only_copy_stays_until_the_holder_has_it(has_store: bool) -> None:
    @scenario(has_store=has_store)
    async def play(cluster: Cluster) -> None:
        asked, holder = cluster.machines
        file = _own(asked, "only")

        assert (await _adopt(asked, file, options_for(holder))).is_success
        await trio.sleep(30)
        asked.kubo.collect_garbage()
        assert file.is_on(asked)

        cluster.connect_kubos(cluster.machines)
        await trio.sleep(60)
        asked.kubo.collect_garbage()
        assert (False, True) == (file.is_on(asked), file.is_on(holder))

    play()


@scenario()
async def test_refused_adoption_changes_nothing(cluster: Cluster) -> None:
    asked, other = cluster.machines
    file = _own(asked, "mine")
    other_version = cid_text(file.cid[2:] if file.cid[0] == 1 else b"\x01\x70" + file.cid)

    assert "no copy" in str((await _adopt(other, file)).body)
    assert "as a recursive pin" in str((await _adopt(asked, file, "mode=direct")).body)
    assert "not enough peers" in str((await _adopt(asked, file, "replication=3")).body)
    assert file.text in str((await asked.request(f"POST /raft/adopt/{other_version}")).body)
    asked.backend.pins.is_follower = True
    assert "follower" in str((await _adopt(asked, file)).body)
    asked.backend.pins.is_follower = False
    assert 0 == len(cluster.pinset.state)

    await pin(asked, file.cid, asked)
    await _unpin(asked, file)
    assert file.is_on(asked)


@scenario(delay_s=0.02)
async def test_adoption_that_races_with_an_unpin_tells_the_truth(cluster: Cluster) -> None:
    asked, other = cluster.machines
    replies: dict[File, Reply] = {}

    async def adopt(file: File) -> None:
        replies[file] = await _adopt(asked, file)

    for step in range(12):
        file = _own(asked, str(step))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(adopt, file)
            await trio.sleep(step * 0.02)
            await other.request(f"DELETE /pins/{file.text}")
    await _unpin(asked, *replies)

    assert [not r.is_success for r in replies.values()] == [file.is_on(asked) for file in replies]
    assert all(reply.is_success or reply.is_unknown for reply in replies.values())
