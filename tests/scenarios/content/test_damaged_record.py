"""A member whose record of pins fails does not look healthy, and recovers without losing a copy."""

import errno
from unittest.mock import patch

import pytest
import trio

from tests.simulation.content.cluster import Cluster
from tests.simulation.content.machine import Machine
from tests.simulation.content.stage import File, pin, scenario


async def signs_of_health(machine: Machine, other: Machine) -> dict[str, bool]:
    [status] = (await machine.request("GET /raft/status")).objects
    [overview] = (await other.request("GET /raft/overview")).objects
    return {
        "ready": (await machine.request("GET /health/ready?content=true")).is_success,
        "status": not status["ipfs_error"],
        "member": not any(member["problem"] for member in overview["members"]),
        "verdict": overview["copies"]["verdict"] == "safe",
    }


async def store(name: str, *holders: Machine) -> File:
    file = File(name)
    for holder in holders:
        holder.kubo.add_blocks(file.blocks)
    await pin(holders[0], file.cid, *holders)
    await trio.sleep(10)
    return file


async def check_unhealthy(bad: Machine, good: Machine) -> None:
    for _ in range(10):
        await trio.sleep(7)
        signs = await signs_of_health(bad, good)
        assert not any(signs.values()), signs


async def check_recovers(bad: Machine, good: Machine, file: File) -> None:
    await trio.sleep(90)
    signs = await signs_of_health(bad, good)
    assert all(signs.values()), signs
    assert file.cid in bad.kubo.pins
    assert file.is_on(bad)


@scenario(scrub_interval_s=0)
async def test_member_is_unhealthy_until_it_can_write_its_record(cluster: Cluster) -> None:
    good, bad = cluster.machines
    writer = bad.backend.tracker.tables.record._writer
    writer.execute("PRAGMA query_only = ON")

    file = await store("new", good, bad)

    await check_unhealthy(bad, good)
    [status] = (await bad.request("GET /raft/status")).objects
    assert "let the peer's user write this file" in status["ipfs_error"]
    writer.execute("PRAGMA query_only = OFF")
    await check_recovers(bad, good, file)


@pytest.mark.parametrize("is_disk_full", [False, True])
@scenario(scrub_interval_s=0, size=3)
async def test_copies_are_verified_and_stay_after_the_record_is_replaced(
    cluster: Cluster, is_disk_full: bool
) -> None:
    good, bad, spare = cluster.machines
    file = await store("old", good, bad)
    bad.crash()
    bad.kubo.blocks[next(iter(file.leaves))] = b"altered"
    for path in bad.folder.glob("ipfs-pins.sqlite*"):
        path.write_bytes(b"damaged" * 1000)

    if is_disk_full:
        full = OSError(errno.ENOSPC, "No space left on device")
        with patch("node.tracker.ownership.record_file._build", side_effect=full):
            await check_unhealthy(bad, good)

    await check_recovers(bad, good, file)
    assert file.cid not in spare.kubo.pins


@scenario()
async def test_member_takes_no_content_while_it_checks_its_record(cluster: Cluster) -> None:
    async def check_for_ever(_work: object) -> None:
        await trio.sleep_forever()

    good, slow = cluster.machines
    await store("old", good, slow)
    with patch("node.tracker.ownership.record_tables.run_in_thread", check_for_ever):
        slow.crash()
        await trio.sleep(120)

    signs = await signs_of_health(slow, good)
    assert (await slow.request("GET /health/ready")).is_success
    assert not signs["ready"]
    assert not signs["verdict"]
