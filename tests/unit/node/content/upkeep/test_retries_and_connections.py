"""Failed pins are retried, and IPFS daemons are connected."""

from types import SimpleNamespace

import pytest
import trio

from keys.identity import Identity
from keys.peer_id import PeerID
from node.content.upkeep.pin_retries import RETRY_PAUSE_FACTOR
from node.errors import IPFSError, IPFSUnavailable
from node.rpc.causes import ipfs_error
from node.rpc.peer_description import IPFSDescription
from node.tracker.interface import TrackerStatus
from pinstate.pin import Pin
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Member
from tests.unit.node.content.upkeep_rig import (
    CIDS,
    FOURTH,
    RECOVER_S,
    task_of,
    upkeep,
)


@pytest.mark.slow
async def test_failed_pins_are_retried_regularly_also_after_an_error(autojump_clock) -> None:
    member = Member()
    member.tracker.report(TrackerStatus.PIN_ERROR, CIDS[0])

    async with upkeep(member):
        member.tracker.error = IPFSUnavailable("connection refused")
        await trio.sleep(RECOVER_S + 1)
        member.tracker.error = None
        await trio.sleep(2 * RECOVER_S)

    assert 3 == member.tracker.rounds


@pytest.mark.slow
async def test_slow_retry_in_a_large_pinset_is_repeated_rarely(autojump_clock, monkeypatch) -> None:
    monkeypatch.setattr("node.content.upkeep.pin_retries._LISTED_PIN_S", 30)
    member = Member()
    recover_all = member.tracker.recover_all

    async def slowly():
        await trio.sleep(30)
        async for info in recover_all():
            yield info

    member.tracker.recover_all = slowly
    async with upkeep(member, Pin.of(CIDS[0])):
        await trio.sleep(RECOVER_S + 30 * RETRY_PAUSE_FACTOR)
        assert 1 == member.tracker.rounds
        await trio.sleep(61)

    assert 2 == member.tracker.rounds


def _ipfs(peer: PeerID) -> IPFSDescription:
    return IPFSDescription(id=str(peer), addresses=(f"/ip4/10.0.0.1/tcp/4001/p2p/{peer}",))


async def test_ipfs_daemons_of_members_are_connected_and_reconnected(autojump_clock) -> None:
    member = Member()
    daemons = {
        peer: _ipfs(Identity(bytes([n]) * 32).peer_id)
        for n, peer in enumerate((OWN, OTHER, THIRD, FOURTH))
    }
    member.directory.ipfs = daemons
    member.ipfs.unreachable = {daemons[OTHER].addresses}
    both = {daemons[OTHER].addresses, daemons[THIRD].addresses}

    async with upkeep(member):
        await trio.sleep(2)
        assert both == set(member.ipfs.dialled)
        member.ipfs.connected = [PeerID.parse(daemons[THIRD].id)]
        await trio.sleep(2)

    assert [daemons[OTHER].addresses] == member.ipfs.dialled[2:]


@pytest.mark.slow
async def test_ipfs_daemon_with_a_new_address_is_connected_at_once(autojump_clock) -> None:
    member = Member()
    member.directory.ipfs = {OTHER: _ipfs(FOURTH)}
    moved = IPFSDescription(id=str(FOURTH), addresses=(f"/ip4/10.0.0.2/tcp/4001/p2p/{FOURTH}",))

    async with upkeep(member):
        await trio.sleep(130)
        member.directory.ipfs = {OTHER: moved}
        await trio.sleep(1.5)

    assert moved.addresses == member.ipfs.dialled[-1]
    assert len(member.ipfs.dialled) < 10


@pytest.mark.slow
async def test_restarted_managed_kubo_is_connected_at_once(autojump_clock) -> None:
    member = Member()
    member.directory.ipfs = {OTHER: _ipfs(FOURTH)}
    member.ipfs.kubo = SimpleNamespace(task=SimpleNamespace(total_failures=0))

    async with upkeep(member):
        await trio.sleep(130)
        member.ipfs.connected.clear()
        member.ipfs.dialled.clear()
        member.ipfs.kubo.task.total_failures = 1
        await trio.sleep(1.5)

    assert [_ipfs(FOURTH).addresses] == member.ipfs.dialled


@pytest.mark.slow
async def test_ipfs_daemons_are_connected_when_the_own_one_is_back(autojump_clock) -> None:
    member = Member()
    member.directory.ipfs = {OTHER: _ipfs(FOURTH)}
    member.ipfs.error = IPFSUnavailable("connection refused")

    async with upkeep(member):
        await trio.sleep(60)
        member.ipfs.error = None
        await trio.sleep(60)

    assert [_ipfs(FOURTH).addresses] == member.ipfs.dialled


@pytest.mark.slow
@pytest.mark.parametrize(
    ("error", "has_daemon", "fails"),
    [
        (ipfs_error("forbidden"), True, True),
        (ipfs_error("this action must be run in online mode"), True, False),
        (IPFSError("this peer has no IPFS daemon"), False, False),
        (None, True, False),
    ],
    ids=["refused", "offline", "no daemon", "apart"],
)
async def test_connections_fail_only_while_the_own_daemon_does(
    autojump_clock, error, has_daemon, fails
) -> None:
    member = Member()
    member.directory.ipfs = {OTHER: _ipfs(FOURTH)}
    member.ipfs.unreachable = {_ipfs(FOURTH).addresses}
    member.ipfs.error, member.ipfs.has_daemon = error, has_daemon

    async with upkeep(member) as content:
        task = task_of(content, "ipfs-connections")
        await trio.sleep(200)
        assert fails == task.is_failing == bool(task.total_failures)
        member.ipfs.error = None
        await trio.sleep(31)
        assert not task.is_failing
