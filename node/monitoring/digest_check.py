"""Compares the digest of this peer's pinset with those of the other members, as etcd's corruption check does.

Each member asks each other one for its recent checkpoints (:mod:`node.pinset.digest`). Invariants:

1. Two digests are compared only at the same index, and only if both members follow the same leader, which
   appended that entry in its current term. Raft then guarantees equal pinsets. Positions that a recovery or
   a restore made up are of earlier terms, so they are never compared.
2. The newest common checkpoint decides, and never one before the last that was compared. So a difference
   that was cured does not return.
3. A difference stays until a comparison finds none, or the member leaves or stops serving digests. Equality
   expires, because an old result says nothing about the present.
4. A member without a common checkpoint is not compared, and is asked again soon.

The overview combines the results of all members, to tell whose pinset differs.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import trio

from keys.peer_id import PeerID
from node.consensus.digests import PINSET_DIGESTS, PinsetDigests, own_digests
from node.monitoring.events import Events
from node.monitoring.overview_body import OverviewBody, PinsetView
from node.rpc.asking import call_each
from node.rpc.client import RpcClient
from node.rpc.errors import MethodMissing, RpcError
from node.rpc.peer_report import PinsetReport
from node.work.worker import Worker

if TYPE_CHECKING:
    from node.consensus import Consensus


INTERVAL_S: Final = 120.0
"""Between two comparisons with a member whose pinset is equal, or that has no digests."""
RETRY_S: Final = 5.0
"""The same for a member that differs, or that could not be compared. It is also the time for a call."""
EXPIRY_S: Final = 3 * INTERVAL_S


@dataclass(frozen=True, slots=True)
class _Result:
    is_equal: bool
    position: tuple[int, int]
    """The term and the index."""
    compared_at: float


class DigestCheck:
    """Keeps the result of the latest comparison with each member."""

    def __init__(self, consensus: Consensus, client: RpcClient, events: Events) -> None:
        self._consensus = consensus
        self._client = client
        self._events = events
        self._results: dict[PeerID, _Result] = {}
        self._due_at: dict[PeerID, float] = {}
        worker = Worker("pinset-comparison", self._compare_due, interval_s=RETRY_S, delay_s=RETRY_S)
        self.tasks = (worker,)

    def reports(self) -> Mapping[str, PinsetReport]:
        """Return the results by the members' IDs. A member that is not compared is absent."""
        now, members = trio.current_time(), self._consensus.peers()
        return {
            str(peer): PinsetReport(is_equal=result.is_equal, age_s=round(age_s, 1))
            for peer, result in self._results.items()
            if peer in members
            and ((age_s := now - result.compared_at) < EXPIRY_S or not result.is_equal)
        }

    async def _compare_due(self) -> None:
        others = [peer for peer in self._consensus.peers() if peer != self._consensus.peer_id]
        self._due_at = {peer: self._due_at.get(peer, 0) for peer in others}
        self._results = {peer: each for peer, each in self._results.items() if peer in others}
        links, now = self._consensus.status().links, trio.current_time()
        connected = {peer for peer, link in links.items() if link.is_connected}
        due = []
        for peer in others:
            if str(peer) not in connected:  # It may return with other data, or upgraded.
                self._due_at[peer] = 0
            elif self._due_at[peer] <= now and own_digests(self._consensus).by_index:
                due.append(peer)
        await call_each(self._ask, due)

    async def _ask(self, peer: PeerID) -> None:
        try:
            digests = await PINSET_DIGESTS.call(self._client, peer, None, timeout_s=RETRY_S)
            self._compare(peer, own_digests(self._consensus), digests)
        except MethodMissing:
            self._results.pop(peer, None)
            self._due_at[peer] = trio.current_time() + INTERVAL_S
        except RpcError:  # The status shows the member as "not compared".
            return

    def _compare(self, peer: PeerID, own: PinsetDigests, other: PinsetDigests) -> None:
        index = max(own.by_index.keys() & other.by_index.keys(), default=None)
        if index is None or (own.leader, own.term) != (other.leader, other.term):
            return
        last, now = self._results.get(peer), trio.current_time()
        if last and (own.term, index) < last.position:
            return
        is_equal = own.by_index[index] == other.by_index[index]
        self._results[peer] = _Result(is_equal, (own.term, index), now)
        self._due_at[peer] = now + INTERVAL_S if is_equal else now
        if is_equal != (last is None or last.is_equal):
            self._report(peer, index, is_equal=is_equal)

    def _report(self, peer: PeerID, index: int, *, is_equal: bool) -> None:
        pinsets = f"the pinsets of this peer and {peer}"
        if is_equal:
            self._events.add("info", "pinset", f"{pinsets} are equal again")
        else:
            text = f"{pinsets} differ at log index {index}; run `raft-node check`"
            self._events.add("error", "pinset", text)


def pinset_views(reports: Mapping[str, Mapping[str, PinsetReport]]) -> dict[str, PinsetView]:
    """Return a view of each compared member. ``reports`` has each member's results, by the members' IDs.

    Among members that differ, a majority counts as right. Without a majority, all of them differ.
    """
    newest: dict[str, dict[str, PinsetReport]] = {}
    pairs = [
        (a, b, each) for a, results in reports.items() for b, each in results.items() if a != b
    ]
    for a, b, report in sorted(pairs, key=lambda pair: -pair[2].age_s):
        newest.setdefault(a, {})[b] = newest.setdefault(b, {})[a] = report
    unequal = {
        member: sorted(other for other, each in results.items() if not each.is_equal)
        for member, results in newest.items()
    }
    involved = sum(map(bool, unequal.values()))
    odd = {member for member, others in unequal.items() if 0 < involved <= 2 * len(others)}
    # While comparisons are missing, a difference may have no member that is outvoted.
    odd |= {member for member, others in unequal.items() if set(others) - odd}
    return {
        member: PinsetView(
            verdict="differs" if member in odd else "equal",
            differs_from=unequal[member],
            age_s=min(each.age_s for each in results.values()),
        )
        for member, results in newest.items()
    }


def pinset_problems(body: OverviewBody) -> Iterator[str]:
    """Yield a sentence for each member whose pinset differs."""
    names = {member["id"]: member["name"] for member in body["members"]}
    for member in body["members"]:
        view = member.get("pinset")
        if view and view["verdict"] == "differs":
            others = ", ".join(sorted(names[other] for other in view["differs_from"]))
            yield f"{member['name']}: its pinset differs from {others}; run `raft-node check`"
