"""Waits until the members have followed a committed change: ``wait=True`` and ``--wait``."""

import math
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Mapping
from contextlib import aclosing, suppress
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from node import limits
from node.api.errors import ClusterError, causes_in_response
from node.api.results import PeerStatus, PinStatus
from node.errors import Cause
from node.escaping import escape_controls
from node.work.backoff import Backoff

FAILED: Final = frozenset({"cluster_error", "pin_error", "unpin_error", "unexpectedly_unpinned"})
FIRST_POLL_S: Final = 0.05
LAG_S: Final = 30.0
"""For a member that lags to apply a change of the pinset."""
PART_TYPES: Final = "clusterdag-pin,shard-pin"
"""The filter of ``GET /allocations`` for the parts of sharded files."""
_APPLIED_S: Final = 0.5
"""Within this time, all members have usually applied a change of the pinset."""
_FAILING_S: Final = limits.IPFS_CHECK_INTERVAL_S + 1
"""A member's error ends a wait only after this time. A member whose IPFS daemon has just restarted
reports the outage until its next check."""
_EXPLAIN_S: Final = 5.0
"""How long a removal waits before it names the members that it waits for."""
_UNPIN_STALL_S: Final = 600.0
"""How long a removal without a timeout waits while no member finishes. Go tries for hours."""
_UNPINNING: Final = "unpinning,unpin_queued,unpin_error"


@dataclass(frozen=True, slots=True, kw_only=True)
class Waiter:
    """Polls a peer. A wait that fails raises ClusterError, or the error of one of these functions."""

    status: Callable[[str], Awaitable[PinStatus]]
    statuses: Callable[[str], AsyncGenerator[PinStatus]]
    """Yields the statuses that match a filter of ``GET /pins``."""
    is_sharded: Callable[[str], Awaitable[bool]]
    parts: Callable[[], Awaitable[set[str]]]
    """Returns the CIDs of the pins of ``PART_TYPES`` in the peer's own copy of the pinset."""
    now: Callable[[], float]
    sleep: Callable[[float], Awaitable[None]]
    warn: Callable[[str], None]
    explain: Callable[[str], None]
    """Gets the names of the members that hold up a removal, once."""

    async def until_pinned(
        self,
        cid: str,
        minimum: int | None,
        *,
        limit: int | None = None,
        timeout_s: float | None,
        show: Callable[[str], None] = lambda _: None,
    ) -> PinStatus:
        """Wait until ``limit`` holders store the content, by default the pin's ``minimum``.

        Every limit below 1 means all holders. The wait fails if too many holders keep failing.
        """
        least = 1 if limit else max(1, minimum or 0)
        limit = limit or minimum
        started, failed_at = self.now(), math.inf
        deadline = started + (timeout_s or math.inf)
        pause_s = FIRST_POLL_S
        while True:
            status = await self.status(cid)
            if (minimum or 0) < 0:
                status = _for_everywhere(status)
            states = [peer.status for peer in status.holders.values()]
            needed = max(least, min(limit, len(states)) if limit and limit > 0 else len(states))
            if states.count("pinned") >= needed or set(states) == {"sharded"}:
                if status.copies < states.count("pinned"):
                    self.warn(f"holders of {cid} share an IPFS daemon; copies: {status.copies}")
                return status
            progress = f"{cid}  {describe(status)}"
            waited_s = self.now() - started
            # A peer that still says "unpinned" is cut off, or somebody removed the pin.
            hopeless = FAILED | {"unpinned"} if waited_s > LAG_S else FAILED
            alive = sum(state not in hopeless for state in states)
            # A Go member says "unexpectedly_unpinned" for a moment after it has applied the pin.
            failed_at = math.inf if alive >= needed else min(failed_at, self.now())
            if self.now() - failed_at > _FAILING_S or self.now() >= deadline:
                advice = f"See `raft-node pin status {cid}`"
                if states and "pinned" not in states:
                    advice += (
                        ". A member that is down may still have the content. "
                        f"If it is gone, run `raft-node pin rm {cid}`, "
                        "because a pin without a copy blocks garbage collections"
                    )
                raise ClusterError(f"{progress}. {advice}")
            show(progress)
            pause_s = await self.pause(pause_s, deadline)

    async def pause(self, pause_s: float, deadline: float) -> float:
        """Sleep between two polls, at most until ``deadline``, and return the next pause."""
        await self.sleep(max(FIRST_POLL_S, min(pause_s, deadline - self.now())))
        return Backoff(FIRST_POLL_S, limits.CLIENT_POLL_S).after(pause_s)

    async def sharded_parts(self, items: Iterable[str]) -> set[str]:
        """Return the CIDs of all shards and cluster DAGs in the pinset, before ``items`` are removed.

        Listing them reads the whole pinset. So the result is empty unless an item is a sharded file, or
        is an IPFS path, whose type is not known yet.
        """
        for cid in (item.removeprefix("/ipfs/") for item in items):
            may_be_sharded = False
            with suppress(ClusterError):  # The removal that follows reports the error.
                may_be_sharded = "/" in cid or await self.is_sharded(cid)
            if may_be_sharded:
                return await self.parts()
        return set()

    async def until_removed(
        self,
        cids: Iterable[str],
        sharded: Mapping[str, str | None],
        parts: set[str],
        timeout_s: float | None,
    ) -> None:
        """Wait until each member reports that it has unpinned ``cids`` on its IPFS daemon.

        ``sharded`` has the cluster DAG of each of ``cids`` that was a sharded file. Then also wait for
        those of ``parts``, the result of :meth:`sharded_parts`, that have since left the pinset.
        """
        deadline = self.now() + timeout_s if timeout_s else None
        await self._until_unpinned(cids, deadline)
        if sharded:  # A root is removed after its parts, so the peer's pinset lacks them now.
            await self._until_unpinned(sorted(parts - await self.parts()), deadline)
        for root, cluster_dag in sharded.items():
            if cluster_dag not in parts:
                self.warn(f"the shards of {root} were not checked: the peer did not list them")

    async def _until_unpinned(self, cids: Iterable[str], limit: float | None) -> None:
        started = self.now()
        deadline = limit or math.inf
        left, pause_s = list(cids), FIRST_POLL_S
        count, is_explained = 0, False
        # An earlier answer would prove nothing, and each poll may take a request for each CID.
        await self.sleep(max(0, min(_APPLIED_S, deadline - started)))
        while True:
            waited_s = self.now() - started
            remaining = await self._not_unpinned(left)
            if waited_s >= _APPLIED_S:
                left = list(dict.fromkeys(cid for cid, _, _ in remaining))
                if not left:
                    return
            if not limit and len(remaining) != count:
                count, deadline = len(remaining), self.now() + _UNPIN_STALL_S
            is_final = not any(_may_still_unpin(peer, waited_s) for _, _, peer in remaining)
            if remaining and (is_final or self.now() >= deadline):
                raise ClusterError("\n".join(_why_not_removed(*each) for each in remaining))
            if waited_s > _EXPLAIN_S and not is_explained:
                is_explained = True
                names = sorted({peer.peername or peer_id for _, peer_id, peer in remaining})
                self.explain(escape_controls(f"waiting for {', '.join(names)} to unpin"))
            pause_s = await self.pause(pause_s, deadline)

    async def _not_unpinned(self, cids: list[str]) -> list[tuple[str, str, PeerStatus]]:
        """Return the CID, the peer ID and the status for each member that may still hold a CID."""
        # A Go daemon calls a removed CID unpinned without asking the members. Only its list asks them.
        wanted = set(cids)
        async with aclosing(self.statuses(_UNPINNING)) as statuses:
            listed = {status.cid: status async for status in statuses if status.cid in wanted}
        return [
            (cid, peer_id, peer)
            for cid in cids
            for peer_id, peer in (listed.get(cid) or await self.status(cid)).peers.items()
            if peer.status != "unpinned" or peer.error
        ]


def _for_everywhere(status: PinStatus) -> PinStatus:
    """Count as ``unpinned`` each member with an IPFS daemon that is ``remote`` for a pin on all members.

    A Go daemon reports that while it, or the member, still has the earlier pin of the CID.
    """
    peers = {
        peer_id: replace(peer, status="unpinned")
        if peer.status == "remote" and peer.ipfs_id
        else peer
        for peer_id, peer in status.peers.items()
    }
    return replace(status, peers=peers)


def _may_still_unpin(peer: PeerStatus, waited_s: float) -> bool:
    if Cause.KEPT_FOR_UPLOAD in causes_in_response(peer.error):
        # A holder can keep the early pin of a finished upload for longer than ``_FAILING_S``.
        return waited_s <= LAG_S
    if peer.error or peer.status in FAILED:
        return waited_s <= _FAILING_S
    return peer.status in {"unpin_queued", "unpinning"} or waited_s <= LAG_S


def _why_not_removed(cid: str, peer_id: str, peer: PeerStatus) -> str:
    fate = "not removed" if peer.status == "unpinned" else "may still be pinned"
    lags = "its pinset still has the pin; it lags, or the CID was pinned again"
    reason = peer.error or (peer.status if peer.status.startswith("unpin") else lags)
    return escape_controls(f"{cid}  {fate} on {peer.peername or peer_id}: {reason}")


def describe(status: PinStatus) -> str:
    """Return on how many holders a CID is pinned, and one reason why not on all."""
    holders = status.holders
    if not holders:
        return "no peer has an IPFS daemon to store it"
    if all(peer.status == "sharded" for peer in holders.values()):
        return "sharded; each part has a status of its own"
    reached = sum(peer.status == "pinned" for peer in holders.values())
    reasons = (
        f"; {peer.peername or peer_id}: {reason_of(peer)}"
        for peer_id, peer in holders.items()
        # A member that has not applied the pin yet describes the CID as a removed one.
        if peer.error and peer.status != "unpinned"
    )
    return f"pinned on {reached} of {len(holders)} peers{escape_controls(next(reasons, ''))}"


def reason_of(peer: PeerStatus) -> str:
    """Return a member's error, with advice if there is any."""
    advice = "; run `raft-node pin recover`" if peer.status == "unexpectedly_unpinned" else ""
    return f"{peer.error}{advice}"
