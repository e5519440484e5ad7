"""Starts clusters of Go and Python test peers, and makes a peer of a given language the leader."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from typing import Final, Literal, TypeAlias

import pytest
import trio

from raft_over_libp2p.types import LogEntry, LogType, ServerID
from tests.support.processes.peer_process import PeerOptions, PeerProcess, id_of, introduce
from tests.support.waiting import eventually

Language: TypeAlias = Literal["go", "python"]
Launch: TypeAlias = Callable[[str, PeerOptions], Awaitable[PeerProcess]]
"""Starts a peer with the given name. The name begins with the peer's language."""

one_among_two = pytest.mark.parametrize(
    "languages",
    [
        pytest.param(("go", "python", "python"), id="one Go, two Python", marks=pytest.mark.long),
        pytest.param(("python", "go", "go"), id="one Python, two Go"),
    ],
)
each_leads = pytest.mark.parametrize("leading", ["go", "python"])
each_leads_each_mixture = pytest.mark.parametrize(
    ("leading", "languages"),
    [
        pytest.param(
            leading,
            mixture.values[0],
            id=f"{leading}-{mixture.id}",
            marks=() if mixture.values[0].count(leading) == 1 else pytest.mark.long,
        )
        for leading in each_leads.args[1]
        for mixture in one_among_two.args[1]
    ],
)
"""CI runs the cases in which both followers have the other language than the leader."""

_TRANSFERS: Final = 10
_AGREEMENT_S: Final = 20
"""Peers report a dead leader for up to two heartbeat timeouts, and an election may then take 10 s."""


def language_of(peer: PeerProcess) -> Language:
    return "go" if peer.name.startswith("go") else "python"


async def start_cluster(
    launch: Launch, languages: Sequence[Language], options: PeerOptions | None = None
) -> list[PeerProcess]:
    """Start a connected cluster with one voter for each item of ``languages``."""
    names = _names(languages, 1)
    options = replace(options or PeerOptions(), voters=[id_of(name) for name in names])
    started = await start_all(launch, names, options)
    await introduce(*started)
    return started


async def start_blank(
    launch: Launch, languages: Sequence[Language], options: PeerOptions | None = None
) -> list[PeerProcess]:
    """Start one blank, unconnected peer for each item of ``languages``.

    The names are numbered from 4, after those of a cluster of three.
    """
    return await start_all(launch, _names(languages, 4), options or PeerOptions())


async def start_all(
    launch: Launch, names: Sequence[str], options: PeerOptions
) -> list[PeerProcess]:
    """Start a peer for each name, all at the same time."""
    peers: dict[str, PeerProcess] = {}

    async def start(name: str) -> None:
        peers[name] = await launch(name, options)

    async with trio.open_nursery() as nursery:
        for name in names:
            nursery.start_soon(start, name)
    return [peers[name] for name in names]


def _names(languages: Sequence[Language], first: int) -> list[str]:
    return [f"{language}{number}" for number, language in enumerate(languages, start=first)]


async def agree(peers: Sequence[PeerProcess]) -> list[PeerProcess]:
    """Wait until all ``peers`` have the same leader. Return the leader, then the other peers."""

    async def ordered() -> list[PeerProcess]:
        named = {(await peer.wait(leader=True)).leader for peer in peers}
        led = [peer for peer in peers if {peer.id} == named]
        if led and (await led[0].status()).state == "Leader":
            return [*led, *(peer for peer in peers if peer is not led[0])]
        return []  # an election is under way

    return await eventually(ordered, within_s=_AGREEMENT_S, explain=peers[0].log)


async def led_by(language: Language, peers: Sequence[PeerProcess]) -> list[PeerProcess]:
    """Make a peer of ``language`` the leader. Return the leader, then the other peers."""
    return await led_by_one_of([peer for peer in peers if language_of(peer) == language], peers)


async def led_by_one_of(
    heirs: Sequence[PeerProcess], peers: Sequence[PeerProcess]
) -> list[PeerProcess]:
    """Make one of ``heirs`` the leader of ``peers``. Return the leader, then the other peers."""
    for _ in range(_TRANSFERS):
        leader, *others = await agree(peers)
        if leader in heirs:
            return [leader, *others]
        await leader.ask("transfer", peer=heirs[0].id)
    names = [peer.name for peer in heirs]
    raise AssertionError(f"none of {names} came to lead in {_TRANSFERS} transfers")


async def await_applied(peers: Sequence[PeerProcess], index: int) -> None:
    for peer in peers:
        await peer.wait(applied=index)


def voters(*peers: PeerProcess) -> dict[ServerID, str]:
    """Return the members of a configuration in which all ``peers`` are voters."""
    return {peer.id: "Voter" for peer in peers}


async def await_members(peers: Sequence[PeerProcess], members: Mapping[ServerID, str]) -> None:
    """Wait until the configuration of all ``peers`` is ``members`` (suffrage by ID)."""
    for peer in peers:
        await peer.wait(servers=members)


async def assert_one_log(peers: Sequence[PeerProcess]) -> list[LogEntry]:
    """Check that all ``peers`` have equal logs and have applied the same commands.

    Only entries that no peer has compacted are compared. Returns these entries.
    """
    logs = {peer.name: await peer.dump() for peer in peers}
    applied = {peer.name: await peer.applied() for peer in peers}
    first = max(log[0].index for log in logs.values())
    logs = {name: [e for e in log if e.index >= first] for name, log in logs.items()}
    any_name = peers[0].name
    assert dict.fromkeys(logs, logs[any_name]) == logs
    assert dict.fromkeys(applied, applied[any_name]) == applied
    commands = [entry for entry in logs[any_name] if entry.type is LogType.COMMAND]
    expected = [(e.index, e.term, e.data) for e in commands]
    assert expected == [command for command in applied[any_name] if command[0] >= first]
    return logs[any_name]
