"""The parts of ``Raft``'s calls that wait over several turns: for a leader or an entry."""

from collections.abc import Awaitable, Callable

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.core.ready import LeaderChanged
from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.errors import (
    ForwardingUnsupported,
    NoLeader,
    NotLeader,
    OutcomeUnknown,
    ReadIndexUnsupported,
    TransferInProgress,
)
from raft_over_libp2p.raft.driver import Driver
from raft_over_libp2p.raft.published import PublishedState
from raft_over_libp2p.raft.request_ids import RequestID
from raft_over_libp2p.types import Index


async def with_retries[T](
    driver: Driver, attempt: Callable[[float], Awaitable[T]], timeout_s: float
) -> T:
    """Call ``attempt`` with the seconds that are left, until a leader accepts it.

    Raises:
        NoLeader: every attempt within ``timeout_s`` was definitely not done.

    """
    deadline = trio.current_time() + timeout_s
    left_s = timeout_s
    rejected_at: dict[LeaderChanged, float] = {}
    why = ""
    while True:
        tried = driver.published.leader_changed
        try:
            if driver.published.leader is not None:
                return await attempt(left_s)
        except ForwardingUnsupported:
            raise
        except ReadIndexUnsupported:
            # A Python leader that has stopped rejects the protocol, too, but sends no heartbeats.
            rejected_for_s = trio.current_time() - rejected_at.setdefault(
                tried, trio.current_time()
            )
            if (driver.core_status().last_leader_contact_s or 0) < rejected_for_s:
                raise
        except (NotLeader, TransferInProgress) as error:
            why = f": {error}"
        with trio.move_on_at(deadline):
            await _wait_to_retry(driver.published, tried)
        driver.check_running()
        left_s = time_left_s(deadline)
        if left_s < limits.RETRY_S:  # An attempt that times out has an unknown outcome.
            why = why if driver.published.leader else ""
            raise no_leader(driver, f"no leader was available within {timeout_s:.3g} s{why}")


async def _wait_to_retry(published: PublishedState, tried: LeaderChanged) -> None:
    """Wait for another leader than ``tried``, or for ``RETRY_S`` while that one stays."""
    with trio.move_on_after(limits.RETRY_S):
        while published.leader_changed is tried and not published.end_reason:
            await published.changed()
    while published.leader is None and not published.end_reason:
        await published.changed()


async def read_index(driver: Driver) -> Index:
    """Return ``driver.read_index()``. A follower may read, so no error blames it for not leading."""
    try:
        return await driver.read_index()
    except ReadIndexUnsupported:
        raise
    except NotLeader as error:
        why = (
            f"the leader has changed or does not answer, as in an election. The latest one is {error.leader}"
            if error.leader
            else "there is no leader until an election ends"
        )
        raise NotLeader(error.leader, f"nothing was read: {why}; try again") from None


async def wait_for_request(
    driver: Driver, request: RequestID, index: Index, deadline: float
) -> None:
    """Wait until the entry of ``request`` at ``index`` is applied."""
    with trio.move_on_at(deadline):
        while driver.requests.find(request) == index and not driver.published.end_reason:
            if driver.applied_index >= index:
                return
            await driver.published.changed()
        raise OutcomeUnknown(
            f"entry {index} of request {request} was not applied on this server: ask the leader"
        )
    raise OutcomeUnknown(f"request {request} is entry {index}, which is not committed yet")


def no_leader(driver: Driver, message: str) -> NoLeader:
    """Return a ``NoLeader`` error with the reason: no cluster, or voters that cannot be reached."""
    if obstacle := driver.standing.obstacle or driver.published.obstacle:
        return NoLeader(f"{message}: {obstacle}")
    configuration = driver.published.latest_configuration
    if not configuration.servers:
        message += (
            ": this server belongs to no cluster yet; bootstrap it, or have a member of a "
            "cluster add it"
        )
    elif not configuration.has(driver.folder.server_id):
        message += ": this server was removed from its cluster; have a member add it again"
    return NoLeader(
        message,
        driver.standing.unusable_members()
        | {
            peer: link.last_error or "not connected"
            for peer, link in driver.transport.links().items()
            if peer in configuration.voters and not link.is_connected
        },
    )
