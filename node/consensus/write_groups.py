"""Lets concurrent conditional writes share one request to the leader."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

import trio

from node.consensus.conditional import MAX_REQUEST_CHANGES, Write
from raft_over_libp2p.errors import OutcomeUnknown, ProposalRefused, RaftError

_GATHER_S: Final = 0.02
"""The longest time for which a group waits for the previous one, and takes more changes."""
_DEADLINE_SPREAD_S: Final = 0.5
"""A change joins a group whose deadline is this near to its own. The earlier one then applies."""


@dataclass(slots=True)
class _Group:
    deadline: float
    changes: list[Write] = field(default_factory=list)
    is_sent: bool = False
    has_ended: trio.Event = field(default_factory=trio.Event)
    outcome: Sequence[bool] | RaftError | None = None


class WriteGroups:
    """Each group has a task of its own, so a caller that is cancelled does not affect the others."""

    def __init__(
        self, nursery: trio.Nursery, send: Callable[[Sequence[Write], float], Awaitable[list[bool]]]
    ) -> None:
        """``send`` takes changes and a deadline."""
        self._nursery = nursery
        self._send = send
        self._latest: _Group | None = None

    async def log(self, change: Write, deadline: float) -> bool:
        """Return the result of ``change``, or raise the error of its group."""
        await trio.lowlevel.checkpoint_if_cancelled()
        group = self._latest
        if (
            group is None
            or group.is_sent
            or len(group.changes) == MAX_REQUEST_CHANGES
            or abs(deadline - group.deadline) > _DEADLINE_SPREAD_S
        ):
            group = _Group(deadline)
            try:
                self._nursery.start_soon(self._run, group, self._latest)
            except RuntimeError:  # The nursery is closed.
                raise ProposalRefused("consensus is shut down") from None
            self._latest = group
        place, group.deadline = len(group.changes), min(deadline, group.deadline)
        group.changes.append(change)
        await group.has_ended.wait()
        if group.outcome is None:
            raise OutcomeUnknown("the change may be applied: this peer was shut down")
        if isinstance(group.outcome, RaftError):
            raise group.outcome
        return group.outcome[place]

    async def _run(self, group: _Group, previous: _Group | None) -> None:
        try:
            if previous is not None:
                with trio.move_on_at(min(group.deadline, trio.current_time() + _GATHER_S)):
                    await previous.has_ended.wait()
            group.is_sent = True
            group.outcome = await self._send(group.changes, group.deadline)
        except RaftError as error:
            group.outcome = error
        finally:
            group.has_ended.set()
