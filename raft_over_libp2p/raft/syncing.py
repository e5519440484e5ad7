"""Wait until a server has applied what its leader had committed (``Raft.wait_for_sync``).

A server's own commit index does not tell: a Python leader limits it to the entries that it has sent
(mixed-cluster rule 1). So the server asks for a read index. A Go leader has none, but it sends its whole
commit index with each AppendEntries. So the server waits for one that the leader built after the call
(``leader_commits``). No majority confirms that index: a deposed Go leader states an old one until its
lease ends.
"""

import math

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.errors import ProposalRefused, ReadIndexUnsupported
from raft_over_libp2p.raft.driver import Driver
from raft_over_libp2p.raft.leader_support import READ_INDEX
from raft_over_libp2p.raft.waiting import no_leader, with_retries
from raft_over_libp2p.types import NO_INDEX, Index


async def wait_for_sync(driver: Driver, timeout_s: float) -> None:
    """Return when the server has applied an index that covers the leader's commits."""
    target = NO_INDEX
    with trio.move_on_after(max(timeout_s, 0)):
        while not (target := await _leader_commit_index(driver)):  # noqa: ASYNC110 - no event tells
            await trio.sleep(limits.RETRY_S)
        leader = driver.published.leader_changed
        while driver.applied_index < target or driver.is_loading:
            await driver.published.changed()
            driver.check_running()
        driver.synced_with = leader
        return
    message = f"this server was not in sync within {timeout_s:.3g} s"
    if driver.published.leader is None:
        raise no_leader(driver, f"{message}, and knows no leader")
    if driver.is_loading:
        raise ProposalRefused(f"{message}: it is still loading a snapshot")
    known = (
        f"of {target} entries" if target else "entries, and does not know how many are committed"
    )
    raise ProposalRefused(f"{message}: it applied {driver.applied_index} {known}")


async def _leader_commit_index(driver: Driver) -> Index:
    """Return the commit index of the leader, or ``NO_INDEX`` if it is not known yet."""
    driver.check_running()
    try:
        return await with_retries(driver, lambda _left_s: driver.read_index(), math.inf)
    except ReadIndexUnsupported as error:
        is_current = error.leader == driver.published.leader
        return await _go_commit_index(driver) if is_current else NO_INDEX
    except ProposalRefused:
        return NO_INDEX


async def _go_commit_index(driver: Driver) -> Index:
    """Return a commit index that the Go leader had after this call began, or ``NO_INDEX``."""
    leader = driver.published.leader_changed
    driver.leader_support.note_missing(READ_INDEX, leader.term)
    fresh = driver.leader_commits.expect_fresh()
    while driver.published.leader_changed is leader:
        if driver.leader_commits.count >= fresh:
            return driver.core.leader_commit_index
        await driver.published.changed()
    return NO_INDEX


def is_in_sync(driver: Driver) -> bool:
    """Return whether the server got in sync with its leader, and a Go leader still replicates to it."""
    leader = driver.published.leader_changed
    if driver.published.leader is None or driver.synced_with is not leader:
        return False
    if driver.is_loading or driver.snapshots.holds_any or driver.core.is_disputed:
        return False
    if not driver.leader_support.lacks(READ_INDEX, leader.term):
        return True
    return not driver.leader_commits.is_stalled(driver.applied_index, trio.current_time())
