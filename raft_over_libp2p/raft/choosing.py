"""Append operations that depend on all earlier entries (``Raft.apply_chosen``, ``Raft.propose_if``).

Invariants of :func:`apply_chosen`
----------------------------------
- No checkpoint lies between the choice and the append. So the operations directly follow the entries
  that the choice saw, in every log that contains them (Raft §5.3, log matching).
- The call returns only when those entries are committed, also if it chose no operation.
- Other proposals never wait for a choice, and the driver keeps no record for it.
"""

from collections.abc import Callable, Sequence
from typing import Any

import trio

from raft_over_libp2p.core.ready import Role, RoleChanged
from raft_over_libp2p.errors import NotLeader, OutcomeUnknown, ProposalRefused
from raft_over_libp2p.raft.driver import Driver
from raft_over_libp2p.raft.pending import Proposal
from raft_over_libp2p.types import Index, LogEntry, LogType


async def apply_chosen(
    driver: Driver, choose: Callable[[Sequence[LogEntry]], tuple[bytes, ...]], timeout_s: float
) -> list[Any]:
    """Commit the data that ``choose`` returns for the commands that are not applied yet."""
    deadline = trio.current_time() + timeout_s
    leading = driver.published.role_changed
    _check_leading(driver, leading)
    with trio.move_on_at(deadline) as waiting:
        # A deposed leader must not choose. And a new one applies its backlog first, so that only the
        # entries in flight are read in one step.
        await _wait_applied(driver, leading, await driver.read_index())
        entries = driver.core.entries_after(driver.applied_index)
        data = choose([entry for entry in entries if entry.type is LogType.COMMAND])
        if not data:
            await _wait_applied(driver, leading, Index(driver.applied_index + len(entries)))
            return []
    if waiting.cancel_called:
        raise ProposalRefused(
            f"nothing was proposed: the leader did not commit its log within {timeout_s:.3g} s"
        )
    return await driver.append(Proposal(data, LogType.COMMAND, b""), deadline)


async def propose_if(
    driver: Driver, data: tuple[bytes], condition: bytes, timeout_s: float, apply_s: float
) -> None:
    """Commit ``data`` as ``raft.conditions`` describes. Then wait up to ``apply_s`` until it is applied."""
    proposal = Proposal(data, LogType.COMMAND, b"", is_for_any_leader=True)
    is_committed = False
    with trio.CancelScope() as applying:

        def on_commit() -> None:
            nonlocal is_committed
            is_committed = True
            applying.relative_deadline = apply_s

        proposal.condition, proposal.on_commit = condition, on_commit
        try:
            await driver.propose(proposal, timeout_s)
        except OutcomeUnknown:
            if not is_committed:
                raise


async def _wait_applied(driver: Driver, leading: RoleChanged, index: Index) -> None:
    _check_leading(driver, leading)
    while driver.applied_index < index:
        await driver.published.changed()
        _check_leading(driver, leading)


def _check_leading(driver: Driver, leading: RoleChanged) -> None:
    if leading.role is not Role.LEADER or driver.published.role_changed != leading:
        raise NotLeader(driver.published.leader)
