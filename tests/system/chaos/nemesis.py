"""Injects the faults of a schedule into a cluster, and reverts them."""

import signal
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import ExitStack, asynccontextmanager
from typing import Final

import trio

from tests.system.chaos.lost_folder import bring_back, waits_for_operator
from tests.system.chaos.network import Network
from tests.system.chaos.partitions import SHAPES, between
from tests.system.chaos.peers import GoPeer, Member, Peer, PythonPeer, Standing
from tests.system.chaos.router import Condition
from tests.system.chaos.schedule import LEADER, Fault, Schedule

_GLANCE_S: Final = 0.5
"""Timeout for each peer's status when the leader is searched."""
_REMOVAL_ATTEMPTS: Final = 3
_CHANGE_ATTEMPTS: Final = 40
_CHANGE_PAUSE_S: Final = 0.5
_FULL_LOG_BYTES: Final = 64 * 1024
"""A log segment reaches this size after some hundred entries. Vote, snapshots and output are smaller."""
_SUPERVISION_S: Final = 0.5
_LAST_WORDS: Final = 3000
"""How many characters of its output a report shows of a daemon that has ended. A traceback fits."""
_LATE_REMOVAL_S: Final = 10.0
"""How long a request for a removal may be on its way after its caller has given up."""


class Nemesis:
    """Injects faults into ``peers``. Each fault is reverted when it ends, or by :meth:`heal`."""

    def __init__(
        self,
        network: Network,
        peers: Sequence[Peer],
        *,
        has_clocks: bool,
    ) -> None:
        self.struck: Counter[str] = Counter()
        """The number of faults that took place, by kind."""
        self.events: list[dict[str, object]] = []
        """Faults and membership changes, with monotonic times as in the history."""
        self.ended: list[str] = []
        """Daemons that ended by themselves. :meth:`supervise` starts them again."""
        self.not_started: list[str] = []
        """Daemons that ended during their start because of a full disk, which is allowed."""
        self.wipes: list[str] = []
        """Each lost folder, and the steps that brought its peer back."""
        self._wiping = trio.Semaphore(1)
        """Held from the preparation of a wipe until its peer has caught up."""
        self._wiped, self._to_bring_back = trio.open_memory_channel[PythonPeer](1)
        self._removals = 0
        """The number of running faults of kind ``removal``."""
        self._no_wipe_before = 0.0
        self._network = network
        self._peers = {peer.number: peer for peer in peers}
        self._python = [peer for peer in peers if isinstance(peer, PythonPeer)]
        self._has_clocks = has_clocks

    async def play(self, schedule: Schedule) -> None:
        """Inject all faults of ``schedule``, and return when the last one has ended."""
        start = trio.current_time()
        async with trio.open_nursery() as nursery:
            for fault in schedule.faults:
                await trio.sleep_until(start + fault.at_s)
                if fault.kind == "wipe" and not self.wipes:
                    await self._strike(fault)  # Later faults could delay it until the end.
                else:
                    nursery.start_soon(self._strike, fault)

    async def supervise(self) -> None:
        """Do the work of an init system and of an operator. Runs until it is cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._restart_ended)
            async for peer in self._to_bring_back:
                since = trio.current_time()
                steps = await bring_back(peer, [p for p in self._python if p is not peer], self)
                self.wipes[-1] += f": {steps} after {trio.current_time() - since:.0f} s"
                self._wiping.release()

    async def wait_for_wiped(self) -> None:
        """Return when no wiped peer is on its way back."""
        while any(peer.is_wiped for peer in self._python):  # noqa: ASYNC110 - a short wait
            await trio.sleep(_SUPERVISION_S)

    async def _restart_ended(self) -> None:
        while True:
            await trio.sleep(_SUPERVISION_S)
            for peer in self._python:
                if peer.is_meant_to_run and not peer.is_up and not waits_for_operator(peer):
                    end = f"{peer.member.name} ended by itself with exit code {peer.exit_code}"
                    end += f", and said last:\n{peer.said()[-_LAST_WORDS:]}"
                    is_excused = peer.had_full_disk and not peer.has_answered
                    (self.not_started if is_excused else self.ended).append(end)
                    await _start_if_down(peer)

    async def heal(self) -> None:
        """Revert all faults, and start all peers that are down."""
        self._network.heal()
        for peer in self._peers.values():
            peer.signal(signal.SIGCONT)
            if isinstance(peer, PythonPeer):
                while peer.disk_faults:
                    peer.free_disk()
                peer.shift_clock(0.0)
        async with trio.open_nursery() as nursery:
            for peer in self._peers.values():
                nursery.start_soon(_start_if_down, peer)

    async def leader(self) -> tuple[Peer, Standing] | None:
        """Return the leader of the latest term, of the peers that answer within ``_GLANCE_S``."""
        leading: list[tuple[Peer, Standing]] = []

        async def look(peer: Peer) -> None:
            with trio.move_on_after(_GLANCE_S):
                standing = await peer.standing()
                if standing is not None and standing.role == "Leader":
                    leading.append((peer, standing))

        async with trio.open_nursery() as nursery:
            for peer in self._peers.values():
                nursery.start_soon(look, peer)
        return max(leading, key=lambda found: found[1].term, default=None)

    async def _strike(self, fault: Fault) -> None:
        victims = await self._victims(fault)
        if fault.kind in {"loss", "delay", "duplication"}:
            await self._disturb(fault, victims, Condition(**fault.settings))
        elif fault.kind in SHAPES:
            addresses = [peer.member.namespace.address for peer in victims]
            await self._disturb(fault, victims, Condition(blocked=SHAPES[fault.kind](addresses)))
        else:
            await _STRIKES[fault.kind](self, fault, victims)

    async def _victims(self, fault: Fault) -> list[Peer]:
        """Return all peers, the affected ones first."""
        numbers = list(fault.victims)
        if numbers[0] == LEADER:
            found = await self.leader()
            numbers = numbers[1:] if found is None else [found[0].number, *numbers[1:]]
        return [self._peers[number] for number in dict.fromkeys(numbers)]

    def _note(self, fault: Fault, victims: Sequence[Peer]) -> None:
        self.struck[fault.kind] += 1
        names = [peer.member.name for peer in victims]
        event = {"at_ns": time.monotonic_ns(), "fault": fault.number, "kind": fault.kind}
        self.events.append({**event, "victims": names, "lasts_s": fault.lasts_s})

    async def _disturb(self, fault: Fault, victims: Sequence[Peer], condition: Condition) -> None:
        self._note(fault, victims)
        self._network.disturb(fault.number, condition)
        await trio.sleep(fault.lasts_s)
        self._network.settle(fault.number)

    async def _swizzle(self, fault: Fault, victims: Sequence[Peer]) -> None:
        """Isolate some peers one after another, and connect them again in another order."""
        self._note(fault, victims)
        chosen = [peer.member.namespace.address for peer in victims[: len(victims) // 2 + 1]]
        everyone = [peer.member.namespace.address for peer in victims]
        cut: list[str] = []
        steps = [(True, address) for address in chosen]
        steps += [(False, address) for address in sorted(chosen)]
        for is_cut, address in steps:
            cut = [*cut, address] if is_cut else [other for other in cut if other != address]
            blocked = between(cut, everyone)
            self._network.disturb(fault.number, Condition(blocked=blocked))
            await trio.sleep(fault.lasts_s / len(steps))
        self._network.settle(fault.number)

    async def _kill(self, fault: Fault, victims: Sequence[Peer]) -> None:
        if victims[0].is_up:
            self._note(fault, victims[:1])
            await self._kill_and_restart(fault, victims[0])

    async def _kill_all(self, fault: Fault, victims: Sequence[Peer]) -> None:
        self._note(fault, victims)
        async with trio.open_nursery() as nursery:
            for peer in victims:
                nursery.start_soon(self._kill_and_restart, fault, peer)

    async def _kill_and_restart(self, fault: Fault, peer: Peer) -> None:
        async with self._held(peer) as is_free:
            if is_free and peer.is_up:
                await peer.kill()
                await trio.sleep(fault.lasts_s / 2)
                await peer.start()

    async def _pause(self, fault: Fault, victims: Sequence[Peer]) -> None:
        async with self._held(victims[0]) as is_free:
            if is_free and victims[0].is_up:
                self._note(fault, victims[:1])
                victims[0].signal(signal.SIGSTOP)
                try:
                    await trio.sleep(fault.lasts_s)
                finally:
                    victims[0].signal(signal.SIGCONT)

    @asynccontextmanager
    async def _held(self, peer: Peer) -> AsyncIterator[bool]:
        """Hold the lock of the peer's process if it is free. Yields whether it was free."""
        try:
            peer.process_lock.acquire_nowait()
        except trio.WouldBlock:
            yield False
            return
        try:
            yield True
        finally:
            peer.process_lock.release()

    async def _full_disk(self, fault: Fault, victims: Sequence[Peer]) -> None:
        peer = next(p for p in victims if isinstance(p, PythonPeer))
        self._note(fault, [peer])
        peer.fill_disk()
        try:
            await trio.sleep(fault.lasts_s)
        finally:
            peer.free_disk()

    async def _full_log(self, fault: Fault, victims: Sequence[Peer]) -> None:
        peer = next(p for p in victims if isinstance(p, PythonPeer))
        self._note(fault, [peer])
        peer.limit_files(_FULL_LOG_BYTES)
        try:
            await trio.sleep(fault.lasts_s)
        finally:
            peer.limit_files(-1)

    async def _slow_disks(self, fault: Fault, victims: Sequence[Peer]) -> None:
        if not self._has_clocks:  # The same library delays the syncs.
            return
        peers = [p for p in victims if isinstance(p, PythonPeer)][: fault.settings["disks"]]
        self._note(fault, peers)
        with ExitStack() as stack:
            for peer in peers:
                stack.enter_context(peer.slow_syncs(fault.settings["sync_s"]))
            await trio.sleep(fault.lasts_s)

    async def _wipe(self, fault: Fault, victims: Sequence[Peer]) -> None:
        """Delete a peer's state as soon as the cluster tolerates that, and start the peer as usual."""
        if len(self._python) < 2 or len(self._peers) < 3:
            return
        peer = next(p for p in victims if isinstance(p, PythonPeer))
        await self._wiping.acquire()
        while not await self._tolerates_wipe():  # noqa: ASYNC110 - only the peers can tell
            await trio.sleep(_CHANGE_PAUSE_S)
        go = next((p for p in victims if isinstance(p, GoPeer)), None)
        if go is not None:
            python = next(p for p in self._python if p is not peer)
            await self.transfer_to(go if fault.settings["go_leads"] else python)
        async with peer.process_lock:
            await peer.kill()
            peer.wipe(only_key_survives=fault.kind == "wipe-to-key")
            others = [other.member for other in self._peers.values() if other is not peer]
            peer.set_origin(others, joins=fault.settings["joins"])
            self._note(fault, [peer])
            origin = "joined peer" if peer.joins else "founder"
            self.wipes.append(f"{fault.kind} of the {origin} {peer.member.name}")
            self._wiped.send_nowait(peer)
            await peer.start()

    async def _tolerates_wipe(self) -> bool:
        """Return whether all peers are voters and stay so. Two voters could not remove one of them."""
        if self._removals or trio.current_time() < self._no_wipe_before:
            return False
        everyone = {peer.peer_id for peer in self._peers.values()}
        for peer in self._peers.values():
            await self.add(peer)
            standing = await peer.standing()
            if standing is None or standing.voters != everyone:
                return False
        return True

    async def _clock_jump(self, fault: Fault, victims: Sequence[Peer]) -> None:
        if not self._has_clocks:
            return
        peer = next(p for p in victims if isinstance(p, PythonPeer))
        self._note(fault, [peer])
        peer.shift_clock(fault.settings["jump_s"])
        await trio.sleep(fault.lasts_s)
        peer.shift_clock(0.0)

    async def _transfer(self, fault: Fault, victims: Sequence[Peer]) -> None:
        target = next(p for p in reversed(victims) if isinstance(p, PythonPeer))
        if await self.transfer_to(target):
            self._note(fault, [target])

    async def transfer_to(self, target: Peer) -> bool:
        """Transfer leadership to ``target``. Return whether the leader reported success."""
        found = await self.leader()
        if found is None:
            return False
        leader = found[0]
        if isinstance(leader, GoPeer):
            return await leader.change("transfer", target.member) is None
        if isinstance(leader, PythonPeer):
            return await leader.change("POST", f"/raft/leader/transfer?to={target.peer_id}") is None
        return False

    async def _remove(self, fault: Fault, victims: Sequence[Peer]) -> None:
        async with self._wiping:  # Removals may overlap each other, but not a wipe.
            self._removals += 1
        peer, *others = victims
        for attempt in range(_REMOVAL_ATTEMPTS):
            asked = others[attempt % len(others)]
            if await self.ask_to_remove(peer, asked):
                self._note(fault, [peer])
                await trio.sleep(fault.lasts_s / 2)
                break
            await trio.sleep(_CHANGE_PAUSE_S)
        with trio.move_on_after(fault.lasts_s):
            await self.add(peer)
        self._removals -= 1

    async def add(self, peer: Peer) -> None:
        """Ask the other peers to add ``peer`` until it is a voter.

        An earlier removal may take effect later, after its caller has given up.
        """
        if isinstance(peer, PythonPeer) and peer.is_wiped:
            return  # `supervise` adds it.
        for attempt in range(_CHANGE_ATTEMPTS):
            found = await self.leader()
            if found is not None and peer.peer_id in found[1].voters:
                return
            others = [other for other in self._peers.values() if other is not peer and other.is_up]
            if others:
                asked = others[attempt % len(others)]
                await self.ask_to_add(peer, asked)
            await trio.sleep(_CHANGE_PAUSE_S)

    async def ask_to_add(self, peer: Peer, asked: Peer) -> bool:
        return await self._is_done("add", peer, asked, asked.add)

    async def ask_to_remove(self, peer: Peer, asked: Peer) -> bool:
        is_done = await self._is_done("remove", peer, asked, asked.remove)
        if not is_done:
            self._no_wipe_before = trio.current_time() + _LATE_REMOVAL_S
        return is_done

    async def _is_done(
        self, verb: str, peer: Peer, asked: Peer, ask: Callable[[Member], Awaitable[str | None]]
    ) -> bool:
        """Request a membership change, and record the answer. Return whether it succeeded."""
        event: dict[str, object] = {"at_ns": time.monotonic_ns(), "asked": asked.member.name}
        event |= {verb: peer.member.name, "answer": "given up on"}
        self.events.append(event)
        said = await ask(peer.member)
        event["answer"] = "done" if said is None else said
        return said is None


async def _start_if_down(peer: Peer) -> None:
    async with peer.process_lock:
        if not peer.is_up:
            await peer.start()


_STRIKES: Final = {
    "swizzle": Nemesis._swizzle,
    "kill": Nemesis._kill,
    "kill-all": Nemesis._kill_all,
    "pause": Nemesis._pause,
    "full-disk": Nemesis._full_disk,
    "full-log": Nemesis._full_log,
    "slow-disks": Nemesis._slow_disks,
    "hanging-disk": Nemesis._slow_disks,
    "wipe": Nemesis._wipe,
    "wipe-to-key": Nemesis._wipe,
    "clock-jump": Nemesis._clock_jump,
    "transfer": Nemesis._transfer,
    "removal": Nemesis._remove,
}
"""Handlers of the kinds of fault that are not a single :class:`Condition` of the network."""
