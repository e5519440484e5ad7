"""A state machine belongs to one start of one server."""

import logging
import threading
import weakref
from collections import deque

import pytest
from rpds import HashTrieMap

from raft_over_libp2p import DecodingFSM, JSONState, LocalProtocolError, Raft, recover_cluster
from raft_over_libp2p.replicated import Add, Counters, Dictionary
from raft_over_libp2p.storage.memory import MemoryStores
from raft_over_libp2p.testing import memory_cluster
from raft_over_libp2p.transport.memory import MemoryNetwork
from tests.unit.raft_over_libp2p.raft.cluster import ListFSM
from tests.unit.raft_over_libp2p.raft.stopped_folders import ALONE, ME, fill
from tests.unit.raft_over_libp2p.raft.sums import ENTRIES, Sum, disk, single


@pytest.mark.parametrize(("make", "op"), [(Sum, 1), (Counters, Add("n"))])
async def test_used_state_machine_is_refused_at_the_next_start(autojump_clock, make, op) -> None:
    machine = make()
    async with memory_cluster(1, state_machine=lambda: machine) as cluster:
        await cluster.running[0].raft.propose(op)

    with pytest.raises(LocalProtocolError, match=f"create a new {make.__name__}"):
        async with memory_cluster(1, state_machine=lambda: machine):
            pass


async def test_second_server_of_one_state_machine_stops_before_it_applies(autojump_clock) -> None:
    machine = Counters()

    async def run() -> None:
        async with memory_cluster(2, state_machine=lambda: machine) as cluster:
            await cluster.running[0].raft.propose(Add("n"))
            await cluster.catch_up()

    with pytest.raises(LocalProtocolError, match="applied twice"):
        await run()
    assert {"n": 1} == machine.counts


@pytest.mark.parametrize("has_snapshot", [False, True])
async def test_start_is_retried_with_a_machine_without_operations(
    autojump_clock, has_snapshot
) -> None:
    fs, machine = disk(), Sum()
    if has_snapshot:
        async with single(Sum(), fs) as raft:
            await raft.apply(1)
            await raft.snapshot()
    async with single(machine, fs):
        pass

    async with single(machine, fs) as raft:
        assert 5 + has_snapshot == await raft.apply(5)


async def test_emptied_state_machine_is_served_again(autojump_clock) -> None:
    machine = Counters()
    async with memory_cluster(1, state_machine=lambda: machine) as cluster:
        server = cluster.running[0]
        await server.raft.propose(Add("n"))
        await cluster.stop(server)
        machine.counts.clear()
        await cluster.start(server)

        assert 2 == await server.raft.propose(Add("n"))


def test_server_does_not_apply_on_top_of_another_servers_snapshot() -> None:
    machine = Sum()
    first, second, third = (DecodingFSM(machine) for _ in range(3))
    first.adopt((0.0, 10))
    second.adopt((0.0, 20))

    for other in (first, third):
        with pytest.raises(LocalProtocolError, match="another server"):
            other.apply(ENTRIES[:1])
    assert [21] == second.apply(ENTRIES[:1])
    with pytest.raises(LocalProtocolError, match="another server"):
        third.adopt((0.0, 30))


async def test_fsm_of_a_rehearsal_is_neither_recovered_nor_served(autojump_clock) -> None:
    stores, fsm = MemoryStores(ME), ListFSM()
    fill(stores)
    recover_cluster(stores, fsm, ALONE, is_rehearsal=True)

    with pytest.raises(LocalProtocolError, match="new ListFSM"):
        recover_cluster(stores, fsm, ALONE)
    with pytest.raises(LocalProtocolError, match="new ListFSM"):
        async with Raft.open_fsm(folder=stores, transport=MemoryNetwork().transport(ME), fsm=fsm):
            pass


def test_abandoned_state_machines_are_freed_by_the_next_start() -> None:
    machine = Sum()
    DecodingFSM(machine).apply(ENTRIES[:1])
    DecodingFSM(Dictionary({"part": machine}))
    reference = weakref.ref(machine)
    del machine

    assert [1] == DecodingFSM(Sum()).apply(ENTRIES[:1])
    assert reference() is None


@pytest.mark.parametrize(
    "helper", [threading.Lock(), threading.RLock(), logging.getLogger(), print]
)
@pytest.mark.parametrize("container", [deque, HashTrieMap])
def test_machine_with_a_helper_is_served_again_only_when_emptied(helper, container) -> None:
    machine = Sum()
    machine.helper, machine.items = helper, container()
    DecodingFSM(machine).apply(ENTRIES[:1])
    machine.total = 0
    del machine.now_s

    machine.items = container({"a": 1})
    with pytest.raises(LocalProtocolError, match="another server"):
        DecodingFSM(machine)
    machine.items = container()
    assert [1] == DecodingFSM(machine).apply(ENTRIES[:1])


def test_machine_without_state_is_served_again() -> None:
    class Echo(JSONState):
        def apply(self, op: int, now_s: float) -> int:
            return op

    machine = Echo()

    assert [[1], [1]] == [DecodingFSM(machine).apply(ENTRIES[:1]) for _ in range(2)]


def test_failed_second_start_does_not_stop_a_server_whose_state_is_empty() -> None:
    machine = Sum()
    running = DecodingFSM(machine)
    running.adopt((0.0, 0))
    second = DecodingFSM(machine)

    assert [1] == running.apply(ENTRIES[:1])
    with pytest.raises(LocalProtocolError, match="another server"):
        second.apply(ENTRIES[:1])
