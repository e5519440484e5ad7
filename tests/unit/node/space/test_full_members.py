"""What whole members do when a disk is full or Kubo is slow. They run in the content simulation."""

import json
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from unittest.mock import patch

import pytest
import trio

from node.content.placement.metric_store import PING
from node.errors import IPFSError
from node.ipfs.disk import DISK_IS_FULL
from node.monitoring.overview_body import MemberView
from node.tracker.interface import TrackerStatus
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.machine import Machine
from tests.simulation.content.stage import File, pin, scenario
from tests.simulation.content.uploading import ADD, body_of

_RARE_RETRIES = {"pin_recover_interval_s": 7200}


@pytest.fixture(autouse=True)
def _small_probes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.ipfs.disk.PROBE_BYTES", 1000)


@contextmanager
def full_disk(machine: Machine) -> Iterator[None]:
    """Refuse new blocks, although the repository is far below its limit."""

    def refuse(*_: object) -> None:
        raise IPFSError("write blocks: no space left on device")

    with patch.object(machine.kubo, "_store", refuse):
        yield


async def _seen_by(asked: Machine, other: Machine) -> MemberView:
    members = (await asked.backend.overview.gather())["members"]
    return next(member for member in members if member["id"] == str(other.peer))


def _says_full(asked: Machine, other: Machine) -> bool:
    return "ipfs_full" in json.loads(asked.backend.monitor.latest(PING)[other.peer].value)


def _takes_pins(asked: Machine, other: Machine) -> bool:
    return other.peer in asked.backend.monitor.latest("freespace")


async def _fail_pin(cluster: Cluster, source: Machine, full: Machine) -> File:
    file = File("refused")
    source.kubo.add_blocks(file.blocks)
    cluster.connect_kubos(cluster.machines)
    await pin(source, file.cid, source, full)
    await trio.sleep(3)
    return file


@scenario(size=3, repair_after_s=5, **_RARE_RETRIES)
async def test_member_stays_full_after_the_repair_has_moved_its_failed_pin(
    cluster: Cluster,
) -> None:
    source, full, spare = cluster.machines
    with full_disk(full):
        file = await _fail_pin(cluster, source, full)
        assert (await full.backend.tracker.status(file.cid)).error.startswith(DISK_IS_FULL)
        assert (True, False) == (_says_full(source, full), _takes_pins(source, full))

        await trio.sleep(90)

        assert file.cid in spare.kubo.pins
        assert 0 == full.backend.tracker.failures[0]
        assert "full" == (await _seen_by(source, full))["ipfs"]
        assert (True, False) == (_says_full(source, full), _takes_pins(source, full))

    await trio.sleep(62)
    assert (False, True) == (_says_full(source, full), _takes_pins(source, full))


@pytest.mark.parametrize("is_recovered", [False, True])
@scenario(**_RARE_RETRIES)
async def test_refused_pin_is_retried_when_there_is_room(
    cluster: Cluster, is_recovered: bool
) -> None:
    source, full = cluster.machines
    with full_disk(full):
        file = await _fail_pin(cluster, source, full)
        full.kubo.add_blocks(File("garbage").blocks)
        await trio.sleep(80)
        assert "not pinned" in (await _seen_by(source, full))["problem"]

    if is_recovered:
        assert (await source.request("POST /pins/recover")).is_success
    await trio.sleep(4 if is_recovered else 62)

    assert TrackerStatus.PINNED == (await full.backend.tracker.status(file.cid)).status
    assert _takes_pins(source, full)


@pytest.mark.parametrize("cause", ["drain", "outage"])
@scenario()
async def test_ping_says_full_only_if_nothing_else_keeps_pins_away(
    cluster: Cluster, cause: str
) -> None:
    asked, full = cluster.machines
    full.kubo.max_bytes = 0
    await trio.sleep(17)
    assert _says_full(asked, full)

    if cause == "drain":
        await full.backend.cordon.set_draining(full.peer, is_draining=True)
    else:
        full.kubo.is_up = False
        full.kubo.restart()
    await trio.sleep(4)

    assert not _says_full(asked, full)


@scenario()
async def test_member_with_a_slow_repo_stat_takes_pins_all_the_time(cluster: Cluster) -> None:
    asked, slow = cluster.machines
    repo_stat = slow.kubo._do_repo_stat

    async def after_7_s(request: object) -> AsyncIterator[object]:
        await trio.sleep(7)
        async for answer in repo_stat(request):
            yield answer

    slow.kubo._do_repo_stat = after_7_s
    slow.crash()
    await trio.sleep(40)

    for _ in range(75):
        assert _takes_pins(asked, slow)
        await trio.sleep(1)


@scenario()
async def test_status_advises_a_collection_after_the_pins_are_removed(cluster: Cluster) -> None:
    asked, full = cluster.machines
    file = File("large")
    full.kubo.add_blocks(file.blocks)
    await pin(asked, file.cid, full)
    await trio.sleep(10)
    full.kubo.max_bytes = size_bytes = full.kubo.size_bytes
    await trio.sleep(60)
    view = await _seen_by(asked, full)
    assert (size_bytes, size_bytes) == (view["pinned_bytes"], view["limit_bytes"])
    assert "pin rebalance" in view["problem"]

    assert (await asked.request(f"DELETE /pins/{file.text}")).is_success
    await trio.sleep(20)
    assert "not pinned; run `raft-node ipfs gc`" in (await _seen_by(asked, full))["problem"]

    assert (await asked.request("POST /ipfs/gc")).is_success
    await trio.sleep(2)
    assert _takes_pins(asked, full)


@pytest.mark.parametrize("options", ["", "local=true", "no-pin=true", "show-replaced=true"])
@scenario()
async def test_upload_without_room_stores_no_block(cluster: Cluster, options: str) -> None:
    asked, full = cluster.machines
    full.kubo.max_bytes = 0
    await trio.sleep(20)

    reply = await asked.request(f"{ADD}&replication=2&{options}", body_of(File("new")))

    assert b"not enough peers" in reply.body
    assert 0 == asked.kubo.size_bytes
    assert not asked.backend.account.garbage.hints


@scenario()
async def test_full_members_take_uploads_that_need_no_allocation(cluster: Cluster) -> None:
    asked, _ = cluster.machines
    held, new = File("held"), File("new")
    assert (await asked.request(f"{ADD}&replication=2", body_of(held))).is_success
    for machine in cluster.machines:
        machine.kubo.limit_bytes = 1
    await trio.sleep(20)
    assert all(_says_full(asked, machine) for machine in cluster.machines)

    keeping = ADD.replace("/add", "/raft/keep-options/add")
    assert (await asked.request(f"{keeping}&replication=2", body_of(held))).is_success
    assert (await asked.request(f"{ADD}&replication=-1", body_of(new))).is_success
