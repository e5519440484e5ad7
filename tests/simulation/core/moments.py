"""Moments at which a server has safety-relevant state in memory that is not on disk.

"What a restart forgets" in raft_over_libp2p/README.md says why losing this state is safe. The
simulator crashes servers at each of these moments, and replaces their cores after a full disk.
``marks.py`` counts both.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final, TypeAlias

from raft_over_libp2p.core.machine import Machine
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.core.state import State

if TYPE_CHECKING:
    from tests.simulation.core.server import Server


_IsNow: TypeAlias = Callable[["Server", Machine, State], bool]


def _has_voted(_: Server, __: Machine, state: State) -> bool:
    return state.hard_state.vote not in {None, state.id} and state.term_leader is None


def _is_outdated_founder(_: Server, __: Machine, state: State) -> bool:
    return state.is_catching_up and state.membership.latest.configuration.voters == (state.id,)


MOMENTS: Final[Mapping[str, _IsNow]] = {
    "it catches up from an empty log": lambda _, __, state: state.is_catching_up,
    "it catches up and is a founder that was wiped": _is_outdated_founder,
    "it hands over its leadership": lambda _, __, state: state.transfer is not None,
    "it leads": lambda _, __, state: state.role is Role.LEADER,
    "it stores a snapshot of its leader": lambda _, core, __: (
        core._snapshots._installing is not None
    ),
    "its disk is full": lambda _, __, state: state.is_disk_full,
    "its last campaign was refused": lambda _, __, state: state.rounds_refused > 0,
    "its leader was in contact lately": lambda _, __, state: (
        not state.is_quiet and state.leader is not None
    ),
    "its snapshot conflicts with the cluster's log": lambda _, __, state: state.is_disputed,
    "it holds a reply back": lambda _, __, state: len(state.held_replies) > 0,
    "it has voted, and does not know the new leader": _has_voted,
    "a snapshot is sealed and not adopted": lambda server, _, __: server.keeping.has_sealed,
}
"""The condition of each moment, by a text that completes "a server crashed while ..."."""


def moments_of(server: Server) -> list[str]:
    """Return the moments that ``server`` is in. A Go peer or a stopped server has none."""
    core = server.machine
    if server.is_go or core is None:
        return []
    return [moment for moment, is_now in MOMENTS.items() if is_now(server, core, core._state)]
