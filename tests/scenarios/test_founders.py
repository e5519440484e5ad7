"""What peers with a list of founders do in single situations."""

import subprocess
from dataclasses import replace
from functools import wraps
from inspect import signature
from pathlib import Path
from unittest.mock import patch

import pytest
import trio

from keys import Identity
from node.peers.founder_calls import REPORT_FOUNDING, Report
from node.peers.replacing import Replacing
from node.work.task import FAILING_AFTER_S
from raft_over_libp2p.errors import ProposalRefused
from raft_over_libp2p.raft.founding import ListReport, Seat, several_clusters
from raft_over_libp2p.transport.founders import Stage
from tests.simulation.founders.machine import Machine, World, dns_name, ip_address
from tests.simulation.founders.recovery import reports_conflict
from tests.simulation.founders.seeds import HEALING_S, Writes, becomes_whole, describe, simulate
from tests.support.releases import extract_release, python_of

ENTRIES = tuple(map(dns_name, (1, 2, 3)))


def in_a_world(play):
    """Run the test ``play`` with a ``World`` as its first argument."""

    @wraps(play)
    def test(**arguments) -> None:
        assert simulate(1, lambda world: play(world, **arguments), ENTRIES, 0.01).violation is None

    test.__signature__ = signature(play).replace(
        parameters=list(signature(play).parameters.values())[1:]
    )
    del test.__wrapped__
    return test


async def founded(world: World, *unlisted: Machine) -> list[Machine]:
    listed = [world.add(entry) for entry in ENTRIES]
    await restart(*listed, *unlisted)
    assert await becomes_whole(world), describe(world)
    await trio.sleep(2)
    return listed


async def restart(*machines: Machine) -> None:
    await trio.sleep(0.1)
    for machine in machines:
        machine.start()


def obstacle(machine: Machine) -> str:
    return machine.consensus.status().obstacle


@in_a_world
async def test_majority_founds_nothing_and_names_the_silent_founder(world: World) -> None:
    a, b, c = (world.add(entry) for entry in ENTRIES)
    unlisted = world.add(dns_name(4))
    await restart(a, b, unlisted)
    await trio.sleep(30)

    for machine in (a, b, unlisted):
        assert [] == machine.consensus.peers()
        assert f"waiting for {c.address} (connection refused)" in obstacle(machine)
    c.start()
    assert await becomes_whole(world)
    assert {""} == set(map(obstacle, world.machines))


@in_a_world
async def test_founders_with_different_lists_found_nothing_and_say_so(world: World) -> None:
    a, b = world.add(ENTRIES[0]), world.add(ENTRIES[1])
    c = world.add(ENTRIES[2], entries=ENTRIES[::2])
    await restart(a, b, c)
    await trio.sleep(20)

    assert [[], [], []] == [machine.consensus.peers() for machine in (a, b, c)]
    assert f"{c.address} (it has another list of founders" in obstacle(b)
    assert f"{a.address} (it has another list of founders" in obstacle(c)


@in_a_world
async def test_old_copy_of_a_folder_elects_no_leader_that_lacks_a_write(world: World) -> None:
    a, b, c = await founded(world)
    writes = Writes(world)
    c.crash()
    b.crash()
    copy = b.files.crash(world.rng)
    await restart(b)
    await trio.sleep(15)
    assert await writes.write(b)
    a.crash()
    b.crash()

    b.files, b.has_old_copy = copy, True
    await restart(b, c)
    await trio.sleep(15)
    assert (None, False) == (b.process, await writes.write(c))

    await restart(a)
    await trio.sleep(15)
    assert await writes.write(c)


@in_a_world
async def test_last_member_keeps_two_blank_founders_from_founding(world: World) -> None:
    a, b, c = await founded(world)
    for lost in (a, b):
        lost.wipe()
    await restart(a, b)
    await trio.sleep(30)

    assert [] == a.consensus.peers() == b.consensus.peers()
    assert f"waiting for {c.address} (it is not in sync with a leader" in obstacle(a)


@pytest.mark.parametrize("keeps_key", [False, True])
@in_a_world
async def test_lost_non_voter_returns_as_one_by_its_dns_name(world: World, keeps_key) -> None:
    holder = world.add(dns_name(4))
    a, *_ = await founded(world, holder)
    await a.consensus.demote_peer(holder.peer)
    await trio.sleep(2)
    holder.wipe(keeps_key=keeps_key)
    await restart(holder)
    await trio.sleep(1)
    holder.is_non_voter = True  # Its running process has the earlier setting.

    assert await becomes_whole(world), describe(world)


@in_a_world
async def test_blank_peer_at_an_unlisted_ip_address_replaces_nobody(world: World) -> None:
    pod = world.add(ip_address(4))
    a, *_ = await founded(world, pod)
    old = pod.peer
    pod.wipe()
    await restart(pod)
    await trio.sleep(HEALING_S)

    assert {old, pod.peer} < set(a.consensus.peers())


@pytest.mark.long
@in_a_world
async def test_refused_late_claim_is_a_failing_task_until_it_succeeds(world: World) -> None:
    *_, replaced = await founded(world)
    replaced.wipe()
    replaced.announced, replaced.unknown_until = ip_address(9), trio.current_time() + 60
    await restart(replaced)
    await trio.sleep(50)
    [task] = replaced.process.founders.tasks

    with patch.object(Replacing, "give_place", side_effect=ProposalRefused("out of order")):
        await trio.sleep(4 * FAILING_AFTER_S)
    assert task.is_failing
    assert "out of order" in task.last_error
    await trio.sleep(30)

    assert not task.consecutive_failures
    assert await becomes_whole(world), describe(world)


@in_a_world
async def test_member_that_only_one_other_reaches_is_not_replaced(world: World) -> None:
    a, b, moved = await founded(world)
    new = world.add(moved.address)
    moved.address = ip_address(9)
    if not b.consensus.raft.is_leader:
        await (a if a.consensus.raft.is_leader else moved).consensus.transfer_leadership(b.peer)
    await restart(new)
    for one, other in ((a, moved), (moved, a)):
        world.network.cut(str(one.peer), str(other.peer))
    await trio.sleep(HEALING_S)

    assert {machine.peer for machine in world.machines} == set(b.consensus.peers())
    assert any("still answers and stays" in line for line in a.process.said)


@in_a_world
async def test_peer_takes_its_place_when_dns_finds_it_only_after_it_has_joined(world) -> None:
    a, _, lost = await founded(world)
    old = lost.peer
    lost.wipe()
    lost.announced, lost.unknown_until = ip_address(7), trio.current_time() + 30
    await restart(lost)
    await trio.sleep(25)
    assert {old, lost.peer} < set(a.consensus.peers())

    assert await becomes_whole(world), describe(world)


@in_a_world
async def test_member_that_missed_a_replacement_makes_the_next_one(world: World) -> None:
    a, b, c = await founded(world, world.add(dns_name(4)), world.add(dns_name(5)))
    a.crash()
    c.wipe()
    await restart(c)
    await trio.sleep(20)
    c.wipe()
    await restart(a)
    await trio.sleep(5)
    b.crash()
    await restart(c)
    await trio.sleep(30)

    assert {machine.peer for machine in world.machines} == set(a.consensus.peers())
    assert await Writes(world).write(c)


@in_a_world
async def test_peer_that_lost_only_its_raft_folder_waits_for_the_operator(world: World) -> None:
    a, _, lost = await founded(world)
    lost.lose_raft_folder()
    await restart(lost)
    await trio.sleep(30)
    assert (True, 3) == (lost.consensus.status().has_lost_state, len(a.consensus.peers()))

    await a.consensus.log_rm_peer(lost.peer)

    assert await becomes_whole(world), describe(world)


@in_a_world
async def test_name_that_several_members_announce_replaces_nobody(world: World) -> None:
    service = dns_name(9)
    first, second = (world.add(ip_address(n), announced=service) for n in (4, 5))
    a, *_ = await founded(world, first, second)
    await trio.sleep(15)
    first.crash()
    await trio.sleep(25)
    await restart(first)
    second.crash()
    new = world.add(service)
    await restart(new)
    await trio.sleep(30)

    assert {machine.peer for machine in world.machines} == set(a.consensus.peers())


@pytest.mark.parametrize("is_listed", [True, False])
@in_a_world
async def test_settled_member_replaces_nobody_if_an_entry_leads_to_it(world, is_listed) -> None:
    unlisted = world.add(dns_name(4))
    a, replaced, restarting = await founded(world, unlisted)
    replaced.wipe()
    await restart(replaced)
    assert await becomes_whole(world)
    await trio.sleep(0 if is_listed else 300)

    restarting.crash()
    (replaced if is_listed else unlisted).address = restarting.address
    await trio.sleep(30)

    assert restarting.peer in a.consensus.peers()


@in_a_world
async def test_two_clusters_behind_one_list_are_reported_and_not_joined(world: World) -> None:
    others = tuple(map(dns_name, (4, 5)))
    foreign, partner = (world.add(address, entries=others) for address in others)
    a, b, c = (world.add(entry) for entry in ENTRIES)
    await restart(*world.machines)
    await trio.sleep(20)
    c.crash()
    foreign.address = c.address
    new = world.add(dns_name(6))
    await restart(new)
    await trio.sleep(20)

    conflict = "the list of founders leads to different clusters"
    assert [] == new.consensus.peers()
    assert conflict in obstacle(new)
    assert all(any(conflict in line for line in each.process.said) for each in (a, b))
    assert partner.peer not in a.consensus.peers()


@in_a_world
async def test_peer_that_lost_its_log_joins_only_when_one_cluster_is_left(world: World) -> None:
    extra = world.add(dns_name(4))
    survivor, *returned = await founded(world, extra)
    await survivor.consensus.log_rm_peer(extra.peer)
    await trio.sleep(5)
    extra.lose_raft_folder()
    survivor.crash()
    await trio.sleep(0.1)
    survivor.recover([survivor])
    await restart(survivor)
    await trio.sleep(15)
    await restart(extra)
    await trio.sleep(30)
    assert ([], True) == (extra.consensus.peers(), reports_conflict(extra))

    for machine in returned:
        machine.wipe()
    await restart(*returned)

    assert await becomes_whole(world), describe(world)


def test_member_of_0_4_is_compared_without_the_suffix_of_a_recovery(tmp_path: Path) -> None:
    origin, seat = "ab" * 16, Seat(str(Identity.generate().peer_id))
    own = ListReport(seat, Stage.ACTIVE, cluster_id=origin, current_id=f"{origin}-01234567")
    echo = (
        "import sys; from node.peers.founder_calls import decode_report, encode; "
        "sys.stdout.buffer.write(encode(decode_report(sys.stdin.buffer.read())))"
    )
    python = python_of(extract_release("6ca4be5", tmp_path))

    reply = subprocess.check_output(
        [*python, "-c", echo], input=REPORT_FOUNDING.reply.encode(Report(own))
    )

    old = REPORT_FOUNDING.reply.decode(reply).founding
    assert replace(own, current_id="") == old
    assert "" == several_clusters({"new": own, "old": old})
    assert several_clusters({"new": own, "old": replace(old, cluster_id="cd" * 16)})


@in_a_world
async def test_peer_that_only_announces_a_place_replaces_nobody(world: World) -> None:
    a, _, down = await founded(world)
    down.crash()
    claimant = world.add(ip_address(7), announced=down.address)
    await restart(claimant)
    await trio.sleep(30)

    assert down.peer in a.consensus.peers()
    assert f"it does not reach this peer at {down.address}" in obstacle(claimant)
