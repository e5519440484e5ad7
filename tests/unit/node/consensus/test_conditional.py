"""``Consensus.log_if_unchanged`` under leaders with and without the method."""

from collections import Counter
from contextlib import suppress
from itertools import count, permutations
from random import Random

import pytest
import trio
from msgpack import packb

from node.consensus import Consensus
from node.consensus.services import consensus_methods
from node.rpc.client import RpcClient
from node.rpc.errors import RemoteError
from node.rpc.methods import LOG_IF_UNCHANGED, LOG_PIN
from pinstate import LogOp, Pin, PinState
from raft_over_libp2p import NoLeader, OutcomeUnknown, ProposalRefused, RaftError
from tests.support.long_cases import first_in_ci
from tests.support.node.world import PEERS, World, pin, serve, three_peers

A, B, C = pin("a"), pin("b"), pin("c")


@pytest.mark.parametrize("is_leader", [True, False])
async def test_only_changes_of_unchanged_pins_are_committed(autojump_clock, is_leader) -> None:
    async with three_peers() as world:
        peer = world.leader if is_leader else world.followers[0]
        changes = [(None, A), (B, None), (None, C), (A, A.replace(name="x")), (C, None)]

        assert [True, False, True, True, True] == await peer.log_if_unchanged(changes)
        assert ["x"] == [each.name for each in peer.state().list()]


@pytest.mark.parametrize(("is_leader", "expected_s"), [(True, 0.002), (False, 0.004)])
async def test_single_change_takes_as_long_as_any_pin(
    autojump_clock, is_leader, expected_s
) -> None:
    async with three_peers() as world:
        peer = world.leader if is_leader else world.followers[0]

        for change in [(None, C), (None, A), (A, A.replace(name="x")), (C, None)]:
            await trio.sleep(1.03)
            began = trio.current_time()
            assert [True] == await peer.log_if_unchanged([change])
            assert pytest.approx(expected_s) == trio.current_time() - began

        assert ["x"] == [each.name for each in peer.state().list()]


@pytest.mark.parametrize("first", ["pin", "rollback", "same batch"])
async def test_single_change_sees_an_entry_that_is_not_applied_yet(autojump_clock, first) -> None:
    outcomes = []

    async def write() -> None:
        outcomes.extend(await leader.log_if_unchanged([(None, A.replace(name="x"))]))

    async with three_peers() as world:
        leader = world.leader
        await leader.log_pin(C)
        async with trio.open_nursery() as nursery:
            if first == "same batch":
                nursery.start_soon(write)
            else:
                op = LogOp.pin(A)
                entry = (
                    op.encode()
                    if first == "pin"
                    else b"".join(PinState().apply([op]).snapshot_chunks())
                )
                nursery.start_soon(leader.raft.apply, entry)
                await trio.sleep(0.0001)
            nursery.start_soon(write)

    assert [False, *[True] * (first == "same batch")] == sorted(outcomes)


@pytest.mark.parametrize("is_leader", [True, False])
async def test_batch_does_not_overwrite_an_unapplied_write_of_one_of_its_pins(
    autojump_clock, is_leader
) -> None:
    outcomes = {}

    async def write(new: Pin) -> None:
        [outcomes[new.cid]] = await peer.log_if_unchanged([(None, new.replace(name="late"))])

    async with three_peers() as world:
        leader = world.leader
        peer = leader if is_leader else world.followers[0]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(leader.log_pin, A.replace(name="first"))
            await trio.sleep(0.0001)
            for new in (A, B):
                nursery.start_soon(write, new)

        assert {A.cid: False, B.cid: True} == outcomes
        assert "first" == leader.state().get(A.cid).name


async def test_single_change_sees_an_unapplied_entry_that_does_not_spell_its_cid(
    autojump_clock,
) -> None:
    """A rollback entry names a pin by its key in base32, so a search for the CID's bytes misses it."""
    hidden = b"".join(PinState([A]).snapshot_chunks()).replace(A.cid, B.cid)
    async with three_peers() as world, trio.open_nursery() as nursery:
        leader = world.leader
        nursery.start_soon(leader.raft.apply, hidden)
        await trio.sleep(0.0001)

        assert [False] == await leader.log_if_unchanged([(None, A.replace(name="x"))])


async def test_deposed_leader_reports_no_failed_condition(autojump_clock) -> None:
    async with three_peers() as world:
        leader = world.leader
        await leader.log_pin(A)
        world.network.isolate(leader.raft.server_id)

        with pytest.raises((NoLeader, ProposalRefused)):
            await leader.log_if_unchanged([(None, A)], timeout_s=0.3)


@pytest.mark.slow
async def test_concurrent_changes_share_requests_and_survive_a_cancelled_caller(
    autojump_clock,
) -> None:
    results, requests = {}, []

    async def write(number: int) -> None:
        new = pin(str(number))
        with trio.move_on_after(10 if number else 0.0001):
            [results[number]] = await follower.log_if_unchanged(
                [(new if number % 2 else None, new)]
            )

    async def counted(_caller, argument: bytes) -> bytes:
        requests.append(argument)
        return await world.leader.serve_log_if_unchanged(argument, timeout_s=5)

    async with three_peers() as world, trio.open_nursery() as nursery:
        follower = world.followers[0]
        serve(world, world.leader, {LOG_IF_UNCHANGED: counted})
        for number in range(100):
            nursery.start_soon(write, number)

    assert {number: not number % 2 for number in range(1, 100)} == results
    assert 2 == len(requests)


@pytest.mark.slow
async def test_pins_are_compared_in_their_stored_form(autojump_clock) -> None:
    exact = A.replace(timestamp=5_500_000_000, user_allocations=(PEERS[0].multihash,))
    later = exact.replace(timestamp=6_000_000_000)
    async with three_peers() as world:
        await world.leader.log_pin(exact)

        changes = [(None, A), (later, None), (exact, None)]
        assert [False, False, True] == await world.followers[0].log_if_unchanged(changes)


@pytest.mark.parametrize("bad", [(None, None), (A, B), (None, B.replace(name="\udcff"))])
async def test_batch_with_a_malformed_change_commits_nothing(autojump_clock, bad) -> None:
    async with three_peers() as world:
        before = world.leader.raft.last_index
        with pytest.raises(ValueError, match=r"a change needs|cannot be stored"):
            await world.leader.log_if_unchanged([(None, A), (A, A), bad])

        assert before == world.leader.raft.last_index


@pytest.mark.parametrize(
    "value",
    [
        5,
        [(b"", b"\xc1")],
        [(b"", LogOp.pin(A).encode())] * 2,
        [(b"", LogOp.rm_peer(b"p").encode())],
    ],
    ids=["no list", "no operation", "one CID twice", "no pin"],
)
async def test_leader_refuses_a_malformed_conditional_request(autojump_clock, value) -> None:
    async with three_peers() as world:
        client = RpcClient(world.swarm.host(world.followers[0].peer_id))
        with pytest.raises(RemoteError, match=r"^\[refused\]"):
            await client.call(world.leader.peer_id, LOG_IF_UNCHANGED, packb(value), timeout_s=1)


@pytest.mark.slow
@pytest.mark.parametrize(("count", "size_bytes"), [(130, 3800), (9, 64 * 1024)])
async def test_follower_forwards_a_batch_that_exceeds_one_message(
    autojump_clock, count, size_bytes
) -> None:
    changes = [(None, pin(str(n)).replace(name="x" * size_bytes)) for n in range(count)]
    async with three_peers() as world:
        follower = world.followers[0]

        assert [True] * count == await follower.log_if_unchanged(changes)
        with pytest.raises(ProposalRefused, match="only the leader"):
            await follower.log_if_unchanged([(None, A.replace(name="x" * 300_000))])


@pytest.mark.slow
async def test_leader_decides_for_a_follower_whose_disk_is_full(autojump_clock) -> None:
    async with three_peers() as world:
        follower = world.followers[0]
        disk = world.disks[follower.peer_id]
        disk.full_writes = range(disk.writes, disk.writes + 10**6)
        await world.leader.log_pin(A)
        await trio.sleep(0.5)
        assert follower.raft.is_disk_full

        assert [False, True] == await follower.log_if_unchanged([(None, A), (A, None)])
        serve(world, world.leader, {LOG_IF_UNCHANGED: None})
        with pytest.raises(ProposalRefused, match="not in sync"):
            await follower.log_if_unchanged([(None, B)], timeout_s=3)
        assert 0 == len(world.leader.state())


@pytest.mark.parametrize("is_old", [False, True])
async def test_failure_after_a_committed_change_is_unknown(autojump_clock, is_old) -> None:
    name = LOG_PIN if is_old else LOG_IF_UNCHANGED
    async with three_peers() as world:
        once = [consensus_methods(world.leader)[str(name)]]

        async def refuse_after_first(caller, argument) -> bytes:
            if not once:
                raise ProposalRefused("too many wait")
            return await once.pop()(caller, argument)

        serve(world, world.leader, {LOG_IF_UNCHANGED: None, name: refuse_after_first})
        changes = [(None, A), (None, B), (A, None)]

        with pytest.raises(OutcomeUnknown, match="too many wait"):
            await world.followers[0].log_if_unchanged(changes)
        with pytest.raises(ProposalRefused, match="too many wait"):
            await world.followers[0].log_if_unchanged([(None, C), (None, pin("d"))])


@pytest.mark.parametrize("is_go", [False, True])
async def test_follower_syncs_and_compares_if_the_leader_cannot(autojump_clock, is_go) -> None:
    async with three_peers() as world:
        leader, follower = world.leader, world.followers[0]
        serve(world, leader, {LOG_IF_UNCHANGED: None})
        if is_go:
            world.network.speak_only_go(leader.raft.server_id)
        assert [True, True] == await follower.log_if_unchanged([(None, A), (None, B)])
        await leader.log_pin(A.replace(name="later"))

        assert [False, True] == await follower.log_if_unchanged([(A, None), (B, None)])
        assert ["later"] == [each.name for each in follower.state().list()]


@pytest.mark.slow
async def test_entry_that_is_never_committed_does_not_count_as_a_change(autojump_clock) -> None:
    async with three_peers() as world, trio.open_nursery() as nursery:
        leader = world.leader
        for follower in world.followers:
            world.network.set_delay(follower.raft.server_id, leader.raft.server_id, 0.1)

        @nursery.start_soon
        async def pin_while_the_leader_is_being_confirmed() -> None:
            await trio.sleep(0.05)
            for follower in world.followers:
                world.network.cut(leader.raft.server_id, follower.raft.server_id)
            with pytest.raises(OutcomeUnknown):
                await leader.raft.apply(LogOp.pin(A).encode())
            await trio.sleep(5)
            world.network.heal()

        # Several changes wait until the leader is confirmed. A single one would be appended at once.
        assert [True, False] == await leader.log_if_unchanged([(None, A), (B, None)])


async def test_single_change_at_the_leader_may_take_its_whole_timeout(autojump_clock) -> None:
    async with three_peers() as world, trio.open_nursery() as nursery:
        leader = world.leader
        world.network.isolate(leader.raft.server_id)

        @nursery.start_soon
        async def heal_after_the_network_timeout() -> None:
            await trio.sleep(12)
            world.network.heal()

        assert [True] == await leader.log_if_unchanged([(None, A)], timeout_s=60)


@pytest.mark.slow
async def test_conditional_write_succeeds_among_constant_writes(autojump_clock) -> None:
    async def write(peer) -> None:
        while True:
            await peer.log_pin(B)

    async with three_peers() as world, trio.open_nursery() as nursery:
        for peer in [*world.peers.values()] * 3:
            nursery.start_soon(write, peer)
            await trio.sleep(0.0007)

        assert [True] == await world.followers[0].log_if_unchanged([(None, A)], timeout_s=0.1)
        nursery.cancel_scope.cancel()


class Race:
    """Writers of two CIDs on all peers. Each pin has a name of its own, by which the log shows it."""

    def __init__(self, world: World, seed: int) -> None:
        self.world, self.rng = world, Random(seed)
        self.names = map(str, count())
        self.expected: dict[str, Pin | None] = {}
        self.outcomes: dict[str, bool] = {}

    async def write(self, peer: Consensus) -> None:
        for _ in range(25):
            await trio.sleep(self.rng.uniform(0, 0.2))
            pins = [each.replace(name=next(self.names)) for each in self.rng.sample([A, B], 2)]
            pins = pins[: self.rng.randint(1, 2)]  # A single change takes another way.
            with suppress(NoLeader, ProposalRefused, OutcomeUnknown):
                match self.rng.randrange(8):
                    case 0:
                        await peer.log_unpin(pins[0])
                    case 1:  # A follower passes a forwarded call on by RPC, like a Go peer.
                        await peer.log_pin(pins[0], forwarded_by=peer.peer_id)
                    case 2:
                        await peer.log_pin(pins[0])
                    case _:
                        await self.replace(peer, pins)

    async def replace(self, peer: Consensus, pins: list[Pin]) -> None:
        changes = [(peer.state().get(new.cid), new) for new in pins]
        self.expected |= {new.name: old for old, new in changes}
        try:
            done = await peer.log_if_unchanged(changes, timeout_s=self.rng.choice([0.1, 1, 5]))
        except NoLeader, ProposalRefused:
            done = [False] * len(pins)
        self.outcomes.update(zip([new.name for new in pins], done, strict=True))

    async def change_leaders(self) -> None:
        for is_cut in self.rng.sample([True, True, False, False], 4):
            await trio.sleep(self.rng.uniform(0.3, 1.5))
            for peer in [peer for peer in self.world.peers.values() if peer.raft.is_leader]:
                if is_cut:
                    self.world.network.isolate(peer.raft.server_id)
                    await trio.sleep(self.rng.uniform(0.5, 3))
                    self.world.network.heal()
                else:
                    with suppress(RaftError):
                        await peer.transfer_leadership()


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(2, range(4)))
async def test_conditional_entry_follows_its_expected_pin_in_any_race(autojump_clock, seed) -> None:
    async with three_peers() as world:
        race, witness = Race(world, seed), world.leader
        for peer in world.peers.values():
            await peer.log_pin(C)
        for source, target in permutations(PEERS, 2):
            world.network.set_delay(str(source), str(target), race.rng.uniform(0.001, 0.04))
        changes = witness.changes()
        state = changes.take().state
        async with trio.open_nursery() as nursery:
            nursery.start_soon(race.change_leaders)
            for peer in [*world.peers.values()] * 2:
                nursery.start_soon(race.write, peer)
        await trio.sleep(5)
        await witness.wait_for_sync(timeout_s=60)
        ops = changes.take().ops

    for op in ops:
        if op.subject.name in race.expected:
            assert race.expected[op.subject.name] == state.get(op.subject.cid)
        state = state.apply([op])
    committed = Counter(op.subject.name for op in ops)
    assert race.outcomes == {name: committed[name] for name in race.outcomes}
    assert {False, True} == set(race.outcomes.values())
