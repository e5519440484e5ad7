"""Follows the procedures of the manual one at a time, while requests and faults go on."""

import json
import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from pinstate.log_op import OpCodec
from pinstate.state import PinState
from raft_over_libp2p import Configuration
from raft_over_libp2p.core.ready import SnapshotMeta
from raft_over_libp2p.oplog import OpFSM
from raft_over_libp2p.raft.recover_cluster import recover_cluster, restore_chunks
from tests.simulation.content import upkeep
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.machine import Machine

_PAUSE_S = 20
_RETRY_S = 3


class Administrator:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._rng = cluster.rng
        self._backups: list[tuple[PinState, int]] = []

    async def run(self, until: float) -> None:
        """Return when the last procedure has ended. All machines are voters then."""
        cluster = self._cluster
        while cluster.profile.procedures:
            self._backups.append((cluster.pinset.state, cluster.pinset.index))
            if not await cluster.pause(_PAUSE_S, until):
                return
            cluster.is_disturbed = cluster.has_had_procedure = True
            name, machine = (
                self._rng.choice(cluster.profile.procedures),
                self._rng.choice(cluster.machines),
            )
            cluster.journal.note("operator", f"begins {name}", f"with {machine}")
            await getattr(self, name)(machine)
            if self._rng.random() < 0.4:
                await upkeep.clear_leftovers(cluster, cluster.any_python())

    async def drain(self, machine: Machine) -> None:
        if await upkeep.drain(self._cluster, machine):
            await self.remove_member(machine)
        await upkeep.cancel_drain(self._cluster, machine)

    async def repair(self, _: Machine) -> None:
        await upkeep.repair(self._cluster)

    async def lose_member(self) -> None:
        """Remove a member for good, together with its Kubo."""
        machine = self._rng.choice(self._cluster.machines[1:])
        self._cluster.has_had_procedure = True
        await self.remove(machine)
        self._cluster.journal.note(machine, "is lost for good")
        machine.crash(math.inf)
        self._cluster.copies.destroy(machine)
        self._cluster.machines.remove(machine)

    async def remove_member(self, machine: Machine) -> None:
        """Remove a running member, and later add it again, with or without its log."""
        await self.remove(machine)
        await trio.sleep(self._rng.choice([0, 10, 40]))
        if self._rng.random() < 0.5:
            machine.lose_raft_folder()
        await self.add(machine)

    async def lose_raft_folder(self, machine: Machine) -> None:
        others = self._others(machine)
        if len(others) == 1:
            await self.recover_cluster(others[0])
            return
        machine.lose_raft_folder()
        await self.remove(machine)
        await self.add(machine)

    async def lose_record(self, machine: Machine) -> None:
        machine.lose_record()

    async def lose_folder(self, machine: Machine) -> None:
        machine.lose_record()
        await self.lose_raft_folder(machine)

    async def found_again(self, machine: Machine) -> None:
        machine.lose_raft_folder()
        machine.founders = []
        await self._begin_history([machine], PinState(), 0)

    async def restore(self, machine: Machine) -> None:
        pinset = self._cluster.pinset
        self._backups.append((pinset.state, pinset.index))
        await trio.sleep(self._rng.choice([0, 10, 30]))
        state, index = self._rng.choice(self._backups[-3:])
        machine.lose_raft_folder()
        fsm = OpFSM(PinState(), OpCodec())
        fsm.adopt(state)
        saved = SnapshotMeta(
            index=index + 1, term=2, configuration=Configuration(), configuration_index=1
        )
        with machine.open_raft_folder() as stores:
            restore_chunks(stores, fsm.snapshot(), saved)
        await self._begin_history([machine], state, saved.index)

    async def put_back_folders(self, _: Machine) -> None:
        async with self.undoing():
            await trio.sleep(self._rng.choice([2, 10, 30]))

    @asynccontextmanager
    async def undoing(self) -> AsyncIterator[None]:
        """Copy the Raft folders of all members, and put these copies back after the block."""
        machines, pinset = self._cluster.machines, self._cluster.pinset
        while not self._are_logs_equal():  # noqa: ASYNC110 - nothing tells when
            await trio.sleep(0.5)
        copies = {machine: machine.files.crash(self._rng) for machine in machines}
        state, index = pinset.state, pinset.index
        yield
        self._cluster.known_limits.note_old_folders(index)
        for machine, files in copies.items():
            machine.lose_raft_folder()
            machine.files = files
        await self._begin_history(machines, state, index)

    def _are_logs_equal(self) -> bool:
        machines = self._cluster.machines
        rafts = [machine.backend.consensus.raft for machine in machines if machine.backend]
        indexes = {index for raft in rafts for index in (raft.last_index, raft.applied_index)}
        return len(rafts) == len(machines) and len(indexes) == 1

    async def recover_cluster(self, machine: Machine) -> None:
        """Go on with one or two members, whose logs may lack the latest pins."""
        others = self._others(machine)
        survivors = [machine, *self._rng.sample(others, self._rng.randrange(min(2, len(others))))]
        voters = Configuration.of_voters(*(str(survivor.peer) for survivor in survivors))
        states = {}
        for survivor in survivors:
            survivor.crash()
            survivor.may_have_leftovers = True
            fsm = OpFSM(PinState(), OpCodec())
            fsm.has_state = True
            with survivor.open_raft_folder() as stores:
                snapshot = recover_cluster(stores, fsm, voters).snapshot
            states[snapshot.term, snapshot.index] = fsm.state
        newest = max(states)
        await self._begin_history(survivors, states[newest], newest[1])

    async def _begin_history(self, voters: list[Machine], state: PinState, index: int) -> None:
        for machine in self._others(*voters):
            machine.lose_raft_folder()
        self._cluster.pinset.begin_history(state, index)
        self._cluster.copies.begin_history()
        for machine in self._others(*voters):
            await self.add(machine)

    def _others(self, *machines: Machine) -> list[Machine]:
        return [other for other in self._cluster.machines if other not in machines]

    async def remove(self, machine: Machine) -> None:
        self._cluster.copies.has_changed_members = True
        while str(machine.peer) in (await self._configuration()).ids:
            await self._rng.choice(self._others(machine)).request(f"DELETE /peers/{machine.peer}")
            await trio.sleep(_RETRY_S)

    async def add(self, machine: Machine) -> None:
        body = json.dumps({"peer_id": str(machine.peer)}).encode()
        while str(machine.peer) not in (voters := (await self._configuration()).voters):
            self._cluster.known_limits.note_members()
            members = [other for other in self._cluster.machines if str(other.peer) in voters]
            await self._rng.choice(members).request("POST /peers", body)
            await trio.sleep(_RETRY_S)

    async def _configuration(self) -> Configuration:
        """Return the members once a leader has committed them."""
        while True:
            rafts = {
                str(m.peer): m.backend.consensus.raft for m in self._cluster.machines if m.backend
            }
            for raft in rafts.values():
                if (
                    raft.is_leader
                    and raft.get_configuration().index <= raft.status().core.commit_index
                ):
                    return raft.configuration()
            await trio.sleep(_RETRY_S)
