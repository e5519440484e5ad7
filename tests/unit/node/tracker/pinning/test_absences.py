"""Which moves happened in a peer's absence."""

from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from node.pinset.pin_clock import PinClock
from node.tracker.daemon_state import DaemonState
from node.tracker.ownership.pin_record import PinRecord
from node.tracker.pinning.absences import BRIEF_S, SETTLE_S, Absences
from node.tracker.share import Share
from node.work.task import run_all
from pinstate.cid import raw_sha256_cid
from pinstate.log_op import LogOp
from pinstate.pin import Pin, PinMode
from raft_over_libp2p.errors import ProposalRefused
from tests.support.node.cluster_fakes import OTHER, OWN
from tests.support.node.tracker_rig import cid, on_other_peer, pin, running

CID = raw_sha256_cid(b"")


class Peer:
    """Stands in for the consensus, and applies the writes of one pin."""

    def __init__(self, record: PinRecord) -> None:
        self.peer_id, self.raft = OWN, SimpleNamespace(is_in_sync=True)
        self.slept_s = 1000
        self.share = Share(OWN, SimpleNamespace(is_configured=True))
        tables = SimpleNamespace(record=record)
        histories = SimpleNamespace(has_entered=trio.Event())
        histories.has_entered.set()
        self.pin_clock = PinClock(self.clock)
        self.absences = Absences(
            self, tables, histories, self.share, DaemonState(None), self.clock, self.pin_clock
        )

    def status(self) -> SimpleNamespace:
        return SimpleNamespace(links={})

    def clock(self) -> int:
        return int((trio.current_time() + self.slept_s) * 1e9)

    async def wait_for_sync(self, timeout_s: float) -> None:
        if not self.raft.is_in_sync:
            raise ProposalRefused("no leader")

    def write(self, *, stays: bool = False, by_user: bool, is_seen: bool = True) -> None:
        pin = Pin.of(CID, replication_factor_min=1, replication_factor_max=1).replace(
            allocations=((OWN if stays else OTHER).multihash,),
            timestamp=self.pin_clock() if by_user else self.share.state.get(CID).timestamp,
        )
        self.absences.follow(self.share.state, [LogOp.pin(pin)] if is_seen else None)
        self.share.state = self.share.state.apply([LogOp.pin(pin)])

    async def may_take_back(self) -> bool:
        await trio.sleep(1)
        return bool(self.absences.moved_in_absence([self.share.state.get(CID)]))


@pytest.fixture
async def peer(tmp_path: Path, nursery: trio.Nursery) -> AsyncIterator[Peer]:
    """A holder that has been present for a long time."""
    with PinRecord.open(tmp_path / "record", inline=True) as record:
        await record.add([CID], PinMode.RECURSIVE, is_named=True, is_upload=False)
        peer = Peer(record)
        nursery.start_soon(run_all, peer.absences.tasks)
        peer.write(stays=True, by_user=True)
        await trio.sleep(SETTLE_S + 5)
        yield peer


@pytest.mark.parametrize("is_seen", [True, False])
@pytest.mark.parametrize("absent_s", [0, 5, BRIEF_S + 1])
async def test_users_move_stays_unless_the_peer_was_absent_for_long(
    autojump_clock: object, peer: Peer, absent_s: float, is_seen: bool
) -> None:
    peer.raft.is_in_sync = not absent_s
    await trio.sleep(absent_s)
    peer.write(by_user=True, is_seen=is_seen)

    assert (absent_s > BRIEF_S) == await peer.may_take_back()


@pytest.mark.slow
@pytest.mark.parametrize("awake_s", [0, 5, SETTLE_S + 5])
async def test_repair_is_undone_only_shortly_after_the_machine_slept(
    autojump_clock: object, peer: Peer, awake_s: float
) -> None:
    peer.slept_s += 600
    await trio.sleep(awake_s)
    peer.write(by_user=False)

    assert (awake_s < SETTLE_S) == await peer.may_take_back()


async def test_copy_is_no_longer_ceded_when_the_peer_is_to_keep_it(
    autojump_clock: object, peer: Peer
) -> None:
    peer.write(by_user=True)
    assert not await peer.may_take_back()
    peer.write(stays=True, by_user=False)
    peer.raft.is_in_sync = False
    peer.write(by_user=False)

    assert await peer.may_take_back()


@pytest.mark.slow
async def test_copy_that_came_back_during_a_restart_is_no_longer_ceded(autojump_clock, tmp_path):
    async with running(tmp_path, pin("back"), pin("away")) as peer:
        await peer.until_pinned("back", "away")
        record = peer.tracker.tables.record
        await record.write("INSERT INTO ceded VALUES (?), (?)", (cid("back"), cid("away")))
    moved = on_other_peer(pin("away"))
    async with running(tmp_path, pin("back"), moved, ipfs=peer.ipfs) as peer:
        peer.holders.lacking.update(moved.allocations)
        await trio.sleep(30)
        record = peer.tracker.tables.record
        assert [(cid("away"),)] == record.read("SELECT cid FROM ceded")


async def test_new_factor_with_the_old_date_is_a_users_write(autojump_clock, peer: Peer) -> None:
    peer.raft.is_in_sync = False
    new = peer.share.state.get(CID).replace(
        allocations=(OTHER.multihash,), replication_factor_max=2
    )

    peer.absences.follow(peer.share.state, [LogOp.pin(new)])

    assert not await peer.may_take_back()


@pytest.mark.parametrize("offset_s", [-500, 86_400])
async def test_missed_move_is_found_by_its_date_although_the_own_clock_is_wrong(
    autojump_clock, peer, offset_s
) -> None:
    own = peer.pin_clock.read()
    peer.pin_clock.note(own, own + offset_s * 10**9)

    peer.write(by_user=True, is_seen=False)

    assert not await peer.may_take_back()
