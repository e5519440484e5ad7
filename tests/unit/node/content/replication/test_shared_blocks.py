"""Drains, repairs and rebalances of versions of one folder, among members with models of Kubo."""

import math
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest
import trio

from keys.identity import Identity
from node.account import space
from node.blocks.serving import block_methods
from node.content.members.receivers import ABSENT_BLOCKS, Receivers
from node.content.replication.progress import MEMBER_FULL, NO_ROOM
from node.content.replication.shared_blocks import BATCH_COUNTS_S
from node.ipfs.blocks import RepoStat
from node.rpc.errors import RemoteError
from node.rpc.wire import ErrorType
from node.tracker.interface import TrackerStatus
from pinstate.state import PinState
from tests.support.node.accounts import account_of, offer_garbage
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD
from tests.support.node.healing_rig import Kubo, daemon_of
from tests.support.node.private_content import NOT_PRIVATE
from tests.support.node.sized_dags import file_of, folder_of, leaf_of
from tests.unit.node.content.replication.rounds_rig import (
    drain,
    drain_of,
    last_of,
    member_with,
    pin_on,
    repair,
)

LARGE, UNRELATED = (file_of(*(leaf_of(bytes([n, k]) * 10_000) for n in range(3))) for k in (0, 1))
VERSIONS = [folder_of(LARGE, leaf_of(b"day %d" % day)) for day in range(200)]
FIVE = VERSIONS[:5]
LIMIT_BYTES = 100_000
FORMER = Identity(bytes(32)).peer_id


class Cluster:
    """``THIRD`` stores the ``dags``, and only the ``receiver`` can take them. It has the blocks ``stored``."""

    def __init__(
        self, dags, stored=(), *, receiver=OTHER, holders=(THIRD,), least=1, limit_bytes=LIMIT_BYTES
    ) -> None:
        pins = [pin_on(*holders, least=least, cid=dag.cid) for dag in dags]
        self.member = member = member_with(*pins, lacking=(receiver,))
        self.receiver, self.calls, self.methods, self.daemons = receiver, [], {}, {}
        member.sizes = {dag.cid: dag.size_bytes for dag in dags}
        member.monitor.space = {receiver: 1, THIRD: 1}
        for number, peer in enumerate((OWN, OTHER, THIRD)):
            held = {THIRD: dags, receiver: stored}.get(peer, ())
            blocks = {cid: data for dag in held for cid, data in dag.blocks.items()}
            # The size of the bystander keeps the receiver from having room for all blocks of the cluster.
            size_bytes = sum(map(len, blocks.values())) if peer in {THIRD, receiver} else 10**9
            max_bytes = (
                limit_bytes if peer == receiver else LIMIT_BYTES if peer == THIRD else 10**10
            )
            member.repos[peer] = RepoStat(size_bytes=size_bytes, max_bytes=max_bytes)
            self._start(peer, Kubo(number, blocks))
        member.ipfs, self._usual_call = self.daemons[OWN], member.client.call
        member.client.call = self._call

    def _start(self, peer, kubo) -> None:
        async def repo_stat() -> RepoStat:
            stat = self.member.repos[peer]
            ipfs.disk.measured.send(stat.size_bytes, stat.max_bytes)
            return stat

        self.daemons[peer] = ipfs = daemon_of(kubo)
        ipfs.repo_stat = repo_stat
        account_of(ipfs)  # The client also stands in for ``IPFSSpace``, which has the account.
        self.methods[peer] = (
            block_methods(ipfs, NOT_PRIVATE)
            | Receivers(None, None, ipfs, ipfs, None, None).methods()
        )

    async def _call(self, peer, method, argument, **options) -> bytes:
        self.calls.append(method)
        if serve := self.methods[peer].get(str(method)):
            return await serve(OWN, argument)
        return await self._usual_call(peer, method, argument, **options)

    def offer(self, garbage_bytes: int) -> None:
        """Make the receiver a managed member, whose next collection frees this much."""
        ipfs = self.daemons[self.receiver]
        offer_garbage(ipfs, garbage_bytes)

    def refuse(self) -> None:
        """Let ``OWN`` report that it has no room for its pins."""
        status = self.member.tracker.status

        async def refused(cid: bytes):
            return replace(await status(cid), status=TrackerStatus.PIN_ERROR, error=space.NO_ROOM)

        self.member.tracker.status = refused

    @property
    def received(self) -> int:
        return sum(
            self.receiver.multihash in pin.allocations for pin in self.member.consensus.pins.list()
        )

    async def rebalance(self):
        return await last_of(
            self.member.content().rebalance.run_round(is_dry_run=True, timeout_s=5)
        )


@pytest.mark.parametrize("receiver", [OWN, OTHER], ids=["own", "other"])
@pytest.mark.parametrize("stored", [[], [LARGE]], ids=["empty", "older"])
async def test_one_round_of_a_drain_moves_all_versions(autojump_clock, stored, receiver) -> None:
    cluster = Cluster(FIVE, stored, receiver=receiver)
    assert (0, 5) == ((await drain(cluster.member)).stuck, cluster.received)


@pytest.mark.parametrize(("spare_bytes", "placed"), [(0, 5), (-1, 4)])
@pytest.mark.parametrize("is_dry_run", [False, True])
async def test_repair_charges_each_block_exactly_once(
    autojump_clock, spare_bytes, placed, is_dry_run
) -> None:
    needed_bytes = Cluster(FIVE).member.repos[THIRD].size_bytes
    cluster = Cluster(FIVE, least=2, limit_bytes=needed_bytes + spare_bytes)
    progress = await repair(cluster.member, is_dry_run=is_dry_run)
    assert (placed, 5 - placed) == (progress.changed, progress.stuck)


async def test_versions_that_fitted_with_their_whole_size_give_room_back(autojump_clock) -> None:
    cluster = Cluster(FIVE, limit_bytes=2 * FIVE[0].size_bytes)
    assert (0, 5) == ((await drain(cluster.member)).stuck, cluster.received)


async def test_blocks_of_a_refused_version_are_charged_to_the_next_one(autojump_clock) -> None:
    cluster = Cluster(FIVE, [UNRELATED])
    progress = await drain(cluster.member)
    assert (5, 0, 0) == (progress.reasons[NO_ROOM].count, progress.waiting, cluster.received)


@pytest.mark.slow
async def test_shared_blocks_of_many_versions_are_asked_for_once(autojump_clock) -> None:
    cluster = Cluster(VERSIONS)
    await drain(cluster.member)
    assert 200 == cluster.received
    assert cluster.calls.count(ABSENT_BLOCKS) < 2 * 200 + 10


@pytest.mark.parametrize("is_go", [True, False])
async def test_receiver_without_an_answer_is_charged_the_whole_size(autojump_clock, is_go) -> None:
    cluster = Cluster(FIVE, [LARGE])

    async def fail(*_) -> None:
        await trio.sleep(0 if is_go else math.inf)
        raise RemoteError("rpc: can't find method AbsentBlocks", ErrorType.SERVER)

    cluster.methods[OTHER][str(ABSENT_BLOCKS)] = fail
    with trio.fail_after(BATCH_COUNTS_S + 5):
        progress = await drain(cluster.member)
    assert (5, 0, 1) == (progress.stuck, cluster.received, cluster.calls.count(ABSENT_BLOCKS))


async def test_daemon_that_reports_no_absent_block_is_not_believed(autojump_clock) -> None:
    cluster = Cluster(FIVE, [UNRELATED])
    cluster.daemons[OTHER].absent_among = AsyncMock(return_value=set())
    assert (5, 0) == ((await drain(cluster.member)).stuck, cluster.received)


async def test_blocks_that_arrive_after_the_measurement_stay_charged(autojump_clock) -> None:
    cluster = Cluster([UNRELATED, LARGE], [UNRELATED], least=2)
    member, arriving = cluster.member, pin_on(THIRD, OTHER, cid=UNRELATED.cid)
    member.consensus.pins = PinState([arriving, member.consensus.pins.get(LARGE.cid)])
    member.repos[OTHER] = RepoStat(size_bytes=0, max_bytes=LIMIT_BYTES)
    assert (1, 1) == ((await repair(member)).stuck, cluster.received)


async def test_repinning_moves_all_versions(autojump_clock) -> None:
    cluster = Cluster(FIVE, [LARGE])
    await cluster.member.content().repinning.vacate(THIRD)
    assert 5 == cluster.received


# -- garbage


@pytest.mark.slow
@pytest.mark.parametrize("is_full", [False, True])
@pytest.mark.parametrize(("garbage_bytes", "received"), [(61_000, 5), (1000, 0)])
async def test_member_whose_garbage_is_in_the_way_gets_the_pins(
    autojump_clock, is_full, garbage_bytes, received
) -> None:
    cluster = Cluster(FIVE, [UNRELATED])
    cluster.member.monitor.full = {OTHER} if is_full else set()
    cluster.offer(garbage_bytes)
    progress = await drain(cluster.member)
    assert (received, received, 5 - received) == (
        cluster.received,
        progress.waiting,
        progress.stuck,
    )


@pytest.mark.parametrize("receiver", [OWN, OTHER], ids=["own", "other"])
@pytest.mark.parametrize("free_bytes", [-1000, 0, LIMIT_BYTES])
@pytest.mark.parametrize("has_blocks", [True, False])
async def test_restored_pin_goes_only_to_the_full_member_that_has_its_blocks(
    autojump_clock, receiver, free_bytes, has_blocks
) -> None:
    cluster = Cluster(
        [LARGE], [LARGE if has_blocks else UNRELATED], receiver=receiver, holders=(FORMER,)
    )
    member, [other] = cluster.member, {OWN, OTHER} - {receiver}
    member.monitor.space, member.monitor.full = {receiver: 1, other: 1}, {receiver, other}
    member.repos[receiver] = RepoStat(size_bytes=LIMIT_BYTES, max_bytes=LIMIT_BYTES + free_bytes)
    member.repos[other] = RepoStat(size_bytes=LIMIT_BYTES, max_bytes=LIMIT_BYTES)
    ipfs = cluster.daemons[other]
    offer_garbage(ipfs, LIMIT_BYTES)

    await repair(member)

    assert [(receiver.multihash,)] * has_blocks == [
        p.allocations for p in member.consensus.committed
    ]


async def test_garbage_stays_if_another_member_has_room(autojump_clock) -> None:
    cluster = Cluster(FIVE, [UNRELATED])
    cluster.member.monitor.space[OWN] = 1
    cluster.offer(61_000)
    assert (5, 0) == ((await drain(cluster.member)).changed, cluster.received)


async def test_garbage_stays_for_a_copy_above_the_minimum(autojump_clock) -> None:
    cluster = Cluster([LARGE], [UNRELATED])
    cluster.member.consensus.pins = PinState([pin_on(THIRD, most=2, cid=LARGE.cid)])
    cluster.offer(61_000)
    assert (True, 0) == ((await repair(cluster.member)).is_done, cluster.received)


async def test_drain_waits_only_until_a_collection_has_freed_too_little(autojump_clock) -> None:
    cluster = Cluster(FIVE[:1], [UNRELATED], receiver=OWN)
    cluster.refuse()
    command, waiting = drain_of(cluster.member), []
    for garbage_bytes in (61_000, 61_000, 61_000, 0, 0):
        cluster.offer(garbage_bytes)
        waiting.append((await last_of(command.run_round(THIRD, timeout_s=5))).waiting)
    assert ([1, 1, 1, 1, 0], 1) == (waiting, len(cluster.member.consensus.committed))


async def test_holder_without_room_is_replaced_once(autojump_clock) -> None:
    cluster = Cluster(FIVE[:1], [UNRELATED], receiver=OWN, holders=(OWN, THIRD), least=2)
    cluster.refuse()
    stuck = await repair(member := cluster.member)
    member.monitor.space[OTHER] = 1
    for _ in range(2):
        await repair(member)

    assert (0, {NO_ROOM}) == (stuck.waiting, stuck.reasons.keys())
    assert [(THIRD.multihash, OTHER.multihash, OWN.multihash)] == [
        pin.allocations for pin in member.consensus.committed
    ]


@pytest.mark.parametrize("command", [repair, drain])
@pytest.mark.parametrize("collects", [False, True])
async def test_command_waits_for_a_pin_for_all_only_if_room_is_coming(
    autojump_clock, command, collects
) -> None:
    cluster = Cluster(FIVE[:1], [UNRELATED], receiver=OWN, holders=(), least=0)
    cluster.refuse()
    cluster.offer(61_000 * collects)
    progress = await command(cluster.member)
    assert (collects, not collects) == (progress.waiting, MEMBER_FULL in progress.reasons)


# -- rebalance


async def test_rebalance_leaves_members_alone_that_store_equally_much(autojump_clock) -> None:
    cluster = Cluster(FIVE, [UNRELATED])
    member = cluster.member
    member.consensus.pins = PinState(
        [*member.consensus.pins.list(), pin_on(OTHER, cid=UNRELATED.cid)]
    )
    member.sizes[UNRELATED.cid] = UNRELATED.size_bytes
    progress = await cluster.rebalance()

    assert (0, 0) == (progress.changed, progress.missing_bytes)
    assert [member.repos[peer].size_bytes for peer in (OTHER, THIRD)] == [
        share.before_bytes for share in progress.shares
    ]


async def test_rebalance_does_not_merely_double_the_blocks_of_versions(autojump_clock) -> None:
    assert 0 == (await Cluster(FIVE).rebalance()).changed


async def test_rebalance_charges_versions_only_their_different_blocks(autojump_clock) -> None:
    """The receiver has room for one whole version."""
    cluster = Cluster(FIVE, [UNRELATED])
    cluster.member.repos[OTHER] = RepoStat(size_bytes=1_935_000, max_bytes=2_000_000)
    progress = await cluster.rebalance()

    assert (4, 0) == (progress.changed, progress.missing_bytes)
    assert all(share.after_bytes < share.limit_bytes for share in progress.shares)
