"""A cluster of the matrix: its connections, its faults and its leaders."""

import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import trio

from raft_over_libp2p.types import LogEntry
from tests.support.processes.peer_process import PeerOptions, PeerProcess, id_of
from tests.support.waiting import eventually
from tests.system.interop.cluster import (
    Language,
    Launch,
    agree,
    assert_one_log,
    await_applied,
    language_of,
    led_by,
    start_all,
)
from tests.system.interop.matrix.settings import Setting

_PATIENCE: Final = float(os.environ.get("INTEROP_PATIENCE", "1"))
"""Factor of the Raft timers, for busy machines."""


def _patient(timer_ms: int) -> str:
    return f"{round(timer_ms * _PATIENCE)}ms"


_OPTIONS: Final = PeerOptions(
    secret="5a" * 32,
    trailing_logs=0,
    heartbeat_timeout=_patient(800),
    election_timeout=_patient(800),
    leader_lease_timeout=_patient(800),
)
_MOST_PEERS: Final = 20
"""Maximum in one test, including peers that are added later."""


def other_than(language: Language) -> Language:
    return "python" if language == "go" else "go"


@dataclass(slots=True)
class MixedCluster:
    """Go and Python peers. Between the languages, only peers of ``setting.dialler`` open connections."""

    setting: Setting
    launch: Launch
    members: list[PeerProcess] = field(default_factory=list)
    _started: int = 0

    async def start(self) -> None:
        """Start the voters of the setting, and connect them."""
        names = [self._next_name(language) for language in self.setting.languages]
        voters = [id_of(name) for name in names]
        self.members = await self._launch_all(names, voters)
        await self._introduce(self.members)

    async def newcomers(self, *languages: Language) -> list[PeerProcess]:
        """Start one blank peer for each language, and connect it to all other peers."""
        started = await self._launch_all([self._next_name(language) for language in languages])
        await self._introduce([*self.members, *started], of=started)
        return started

    def _next_name(self, language: Language) -> str:
        self._started += 1
        return f"{language}{self._started}"

    async def _launch_all(
        self, names: Sequence[str], voters: Sequence[str] = ()
    ) -> list[PeerProcess]:
        async def start(name: str, options: PeerOptions) -> PeerProcess:
            if not name.startswith(self.setting.dialler):
                others = (f"{self.setting.dialler}{n}" for n in range(1, _MOST_PEERS + 1))
                options = replace(options, never_dial=",".join(map(id_of, others)))
            return await self.launch(name, options)

        options = replace(_OPTIONS, security=self.setting.security, voters=voters)
        return await start_all(start, names, options)

    def _dials(self, peer: PeerProcess, other: PeerProcess) -> bool:
        """Return whether ``peer`` may open a connection to ``other``."""
        of_peer, of_other = language_of(peer), language_of(other)
        return peer is not other and of_peer in {of_other, self.setting.dialler}

    async def _introduce(
        self, peers: Sequence[PeerProcess], *, of: Sequence[PeerProcess] | None = None
    ) -> None:
        """Connect all pairs of ``peers``, or only the pairs that include a peer of ``of``."""
        for peer in peers:
            for other in peers:
                if self._dials(peer, other) and (of is None or peer in of or other in of):
                    await peer.connect(other.id, other.address)

    # -- faults

    async def kill(self, peers: Iterable[PeerProcess]) -> None:
        """Kill all ``peers`` at the same time."""
        async with trio.open_nursery() as nursery:
            for peer in peers:
                nursery.start_soon(peer.kill)

    async def restart(self, peers: Sequence[PeerProcess]) -> None:
        """Start killed members again, and connect them to the running members.

        The members start one after another. If two Go peers dial each other from their listening ports
        at the same moment, they open a single TCP connection, and both act as its initiator.
        """
        for peer in peers:
            await peer.start()  # dials all known peers that it may dial
            for other in self.members:
                # Dial now. After failed dials, the other peer would first wait for its backoff.
                if other.is_running and self._dials(other, peer) and not self._dials(peer, other):
                    await other.connect(peer.id, peer.address)

    async def cut(self, one: Sequence[PeerProcess], two: Sequence[PeerProcess]) -> None:
        """Block all connections between the two sides."""
        await _ask_each_about_each("block", one, two)

    async def join(self, one: Sequence[PeerProcess], two: Sequence[PeerProcess]) -> None:
        """Undo :meth:`cut` between the two sides, and connect them again."""
        await _ask_each_about_each("unblock", one, two)
        for peer in one:
            await self._introduce([peer, *two], of=[peer])

    # -- leaders

    def of(self, language: Language) -> list[PeerProcess]:
        """Return the members of ``language``."""
        return [peer for peer in self.members if language_of(peer) == language]

    def is_majority(self, peers: Sequence[PeerProcess]) -> bool:
        return 2 * len(peers) > len(self.members)

    async def agree(self) -> list[PeerProcess]:
        """Wait until all members have the same leader. Return the leader, then the other members."""
        return await agree(self.members)

    async def led_by(self, language: Language) -> list[PeerProcess]:
        """Make a member of ``language`` the leader. Return the leader, then the other members."""
        return await led_by(language, self.members)

    async def have_lead(self, peer: PeerProcess) -> None:
        """Make ``peer`` the leader."""
        leader, *_ = await self.agree()
        if leader is not peer:
            await leader.ask("transfer", peer=peer.id)
            await peer.wait(state="Leader")
            await self.agree()

    async def nobody_leads(self, peers: Sequence[PeerProcess]) -> None:
        """Wait until none of ``peers`` is a leader."""

        async def states() -> set[str]:
            return {(await peer.status()).state for peer in peers}

        await eventually(states, lambda found: "Leader" not in found, within_s=10)

    # -- final checks

    async def settle(self, index: int) -> list[LogEntry]:
        """Wait until all members have applied ``index``, and return their log, which must be equal."""
        await await_applied(self.members, index)
        await self._assert_diallers()
        return await assert_one_log(self.members)

    async def _assert_diallers(self) -> None:
        """Check that peers of ``setting.dialler`` opened all connections between the languages."""
        python = {peer.id for peer in self.of("python")}
        for peer in self.of("go"):
            status = await peer.status()
            expected = python.intersection(status.connected)
            if self.setting.dialler == "python":
                expected = set()
            assert expected == python.intersection(status.dialled), peer.name


async def _ask_each_about_each(
    command: str, one: Sequence[PeerProcess], two: Sequence[PeerProcess]
) -> None:
    async def ask(peer: PeerProcess, other: PeerProcess) -> None:
        await peer.ask(command, peer=other.id)

    async with trio.open_nursery() as nursery:
        for peer in one:
            for other in two:
                nursery.start_soon(ask, peer, other)
                nursery.start_soon(ask, other, peer)
