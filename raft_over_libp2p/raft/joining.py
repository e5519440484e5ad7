"""Check a server before and while the leader adds it (``Raft.join``)."""

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.core.membership_change import ChangeKind, MembershipChange
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.errors import ChangeConflict, OutcomeUnknown, PeerNotAdded, RaftError
from raft_over_libp2p.raft.driver import Driver
from raft_over_libp2p.types import Index, ServerID


async def check_new_member(driver: Driver, member: ServerID, timeout_s: float) -> None:
    """Raise ``PeerNotAdded`` if a new greeting shows that ``member`` cannot follow this cluster."""
    driver.host_claim.check_may_add(member)
    greeting = None
    if member != driver.folder.server_id:
        with trio.move_on_after(max(min(timeout_s, limits.GREET_NEW_MEMBER_S), 0)):
            greeting = await driver.transport.greet(member)
    if greeting is None:
        return
    if mismatch := driver.standing.mismatch(member):
        raise PeerNotAdded(f"{member} was not added: {mismatch}")
    if greeting.has_lost_state and driver.published.latest_configuration.is_voter(member):
        raise PeerNotAdded(
            f"{member} was not added again: it has lost its Raft state, and is still a voter. Remove it "
            "first"
        )


async def wait_for_promotion(
    driver: Driver, member: ServerID, deadline: float, timeout_s: float
) -> Index:
    """Return the index of a committed configuration in which ``member`` votes (``Raft.join``)."""
    why = ""
    with trio.move_on_at(deadline):
        while True:
            core = driver.core_status()
            # Until the promotion is committed, further changes are refused.
            if core.configuration.is_voter(member) and core.configuration_committed:
                return core.configuration_index
            if not core.configuration.has(member):
                # Not PeerNotAdded: the peer was a member until now.
                raise ChangeConflict(
                    f"{member} did not answer after it was added, and was removed again{why}"
                )
            if core.role is not Role.LEADER:
                raise OutcomeUnknown(
                    f"{member} is a member; the next leader decides whether it votes"
                )
            if driver.standing.mismatch(member):
                await _remove_if_foreign(driver, member, core.configuration_index, deadline)
                await trio.sleep(limits.RETRY_S)  # The mismatch was that of an earlier folder.
                continue
            why = _link_error(driver, member)
            await driver.published.changed()
    raise OutcomeUnknown(
        f"{member} is a member without a vote, and had not caught up in {timeout_s:.3g} s"
        f"{_link_error(driver, member)}"
    )


async def _remove_if_foreign(
    driver: Driver, member: ServerID, added: Index, deadline: float
) -> None:
    """Remove a learner of another cluster, whose address the leader did not know before it added it."""
    try:
        await check_new_member(driver, member, time_left_s(deadline))
    except PeerNotAdded as refusal:
        removal = MembershipChange(ChangeKind.REMOVE_SERVER, member)
        try:
            await driver.change_membership(removal, added, deadline)
        except RaftError as error:
            raise OutcomeUnknown(f"{refusal}. It may still be a learner: {error}") from error
        raise


def _link_error(driver: Driver, member: ServerID) -> str:
    """Return the last error of ``member``, as the end of a message, or an empty text."""
    link = driver.transport.links().get(member)
    errors = [link.last_error] if link is not None else []
    errors += [
        "it is still loading a snapshot" if peer.is_loading else peer.last_failure
        for peer in driver.core_status().peers
        if peer.peer == member
    ]
    return next((f": {error}" for error in errors if error), "")
