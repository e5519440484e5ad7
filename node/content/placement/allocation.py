"""Chooses the peers that hold the content of a pin, by the rules of IPFS Cluster's balanced allocator.

A peer can hold content if it published all metrics that ``allocator.balanced.allocate_by`` names. A
peer without a working IPFS daemon publishes no free space, so it gets no content.

The peers that the user named come first, and then those that hold the content already. If these are too
few, the others follow. They are grouped by the value of the first metric, such as ``tag:group``. The group
with the fewest holders gives its best peer, which is the one with the most free space.

Go differs in two points. It ignores the groups of kept and named holders, and it ignores the named peers
if the pin has enough holders.
"""

from __future__ import annotations

import hashlib
from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import chain, zip_longest
from typing import TYPE_CHECKING, Final, TypeAlias

from node.space.room import Room
from pinstate.pin import Pin

if TYPE_CHECKING:
    from node.content.placement.metric_store import Metric

FREE_SPACE: Final = "freespace"
"""The metric whose weight is the free space in bytes."""
Metrics: TypeAlias = Mapping[str, Mapping[bytes, "Metric"]]
"""The latest metrics of the members: by name, most important first, and by the peer's multihash."""
Rank: TypeAlias = Callable[[Pin, Sequence[bytes], Sequence[bytes]], Sequence[bytes]]
"""Takes a pin, the chosen peers and the others. Returns the acceptable others, the best first."""


class CannotAllocate(Exception):
    """No peer can do what an option of the pin asks for; the message names the option."""


class NotEnoughPeers(CannotAllocate):
    """Too few members can hold content; the message says how many can."""


def able_peers(metrics: Metrics) -> set[bytes]:
    """Return the members that take new pins."""
    return set.intersection(*map(set, metrics.values()))


def weighed(metrics: Metrics, room: Room) -> Metrics:
    """Return ``metrics`` with the space that ``room`` has left as the weight of ``FREE_SPACE``."""
    if FREE_SPACE not in metrics:
        return metrics
    left = {}
    for member, metric in metrics[FREE_SPACE].items():
        weight = room.weight(member, metric.weight)
        left[member] = metric if weight == metric.weight else replace(metric, weight=weight)
    return {**metrics, FREE_SPACE: left}


def choose_allocations(
    pin: Pin,
    current: Sequence[bytes],
    metrics: Metrics,
    *,
    excluded: Collection[bytes] = (),
    rank: Rank | None = None,
) -> tuple[bytes, ...]:
    """Return the multihashes of the peers that are to hold the content of ``pin``.

    The result is empty if every peer is to hold it. It is ``current`` if enough of these peers are left,
    and no named peer is missing. ``excluded`` peers get no content. ``rank`` replaces the order by metrics.

    Raises:
        NotEnoughPeers: fewer peers than the pin needs can hold content.

    """
    if pin.is_everywhere:
        return ()
    least, most = pin.replication_factor_min, pin.replication_factor_max
    able = able_peers(metrics).difference(excluded)
    named = able.intersection(pin.user_allocations or ())
    kept = [peer for peer in current if peer in able]
    if least <= len(kept) <= most and named.issubset(kept):
        return tuple(current)
    others, needed = able.difference(kept), least - len(kept)
    if len(others) < needed:
        # The first part is the text of IPFS Cluster.
        raise NotEnoughPeers(
            f"not enough peers to allocate CID. Needed at least: {needed}. "
            f"Wanted at most: {most - len(kept)}. "
            f"Available candidates: {len(others)}. A candidate is a member with a working IPFS daemon "
            f"that publishes {', '.join(metrics)} and does not hold the CID yet. A member that is full or "
            "drained is no candidate, nor is one that gets no private content. Ask for fewer copies, or "
            "add a member. If a member has just joined or started, try again in a few seconds"
        )
    chosen: list[bytes] = []
    for peers in (
        [peer for peer in kept if peer in named],
        _by_metrics(pin, others & named, metrics),
        [peer for peer in kept if peer not in named],
    ):
        chosen += _spread(peers, chosen, metrics)[: most - len(chosen)]
    if needed > 0 and len(chosen) < most:
        chosen += best_candidates(pin, chosen, others - named, metrics, rank)[: most - len(chosen)]
        if len(chosen) < least:
            raise NotEnoughPeers(
                f"the pin needs {needed} more holders, but the allocator accepted only "
                f"{len(chosen) - len(kept)} of {len(others)} candidates"
            )
    return tuple(dict.fromkeys([*(peer for peer in kept if peer in chosen), *chosen]))


def best_candidates(
    pin: Pin, holders: Sequence[bytes], others: Iterable[bytes], metrics: Metrics, rank: Rank | None
) -> Sequence[bytes]:
    """Return those of the able ``others`` that may join the ``holders`` of ``pin``, the best first.

    Raises ``NotEnoughPeers`` if ``rank`` fails.
    """
    ordered = _spread(_by_metrics(pin, others, metrics), holders, metrics)
    return rank(pin, holders, ordered) if rank and ordered else ordered


def crowding(peer: bytes, holders: Iterable[bytes], metrics: Metrics) -> list[int]:
    """Count the ``holders`` in the group of ``peer``, for each level of groups from the widest one."""
    counts = []
    for metric in metrics.values():
        own = metric.get(peer)
        if own is None or not own.is_partitionable:
            break
        holders = [each for each in holders if each in metric and metric[each].value == own.value]
        if not holders:
            break
        counts.append(len(holders))
    return counts


def _spread(peers: Iterable[bytes], holders: Iterable[bytes], metrics: Metrics) -> list[bytes]:
    """Order ``peers`` so that each is from a group with the fewest holders so far. Ties keep their order."""
    waiting: dict[tuple[str, ...], deque[tuple[int, bytes]]] = {}
    for place, peer in enumerate(peers):
        group = tuple(m[peer].value for m in metrics.values() if m[peer].is_partitionable)
        waiting.setdefault(group, deque()).append((place, peer))
    holders, ordered = list(holders), list[bytes]()
    while len(queues := [queue for queue in waiting.values() if queue]) > 1:
        best = min(queues, key=lambda q: (crowding(q[0][1], holders + ordered, metrics), q[0][0]))
        ordered.append(best.popleft()[1])
    return ordered + [peer for queue in queues for _, peer in queue]


def _by_metrics(pin: Pin, peers: Iterable[bytes], metrics: Metrics) -> Iterable[bytes]:
    # The hash decides between equal peers, and spreads the pins. Go chooses at random.
    shuffled = sorted(peers, key=lambda peer: hashlib.sha256(pin.cid + peer).digest())
    return _best_first(shuffled, list(metrics.values()))


def _best_first(
    peers: Iterable[bytes], metrics: Sequence[Mapping[bytes, Metric]]
) -> Iterable[bytes]:
    """Sort ``peers`` by ``metrics``, the most important of which is the first."""
    if not metrics:
        return peers
    groups: dict[tuple[str, bytes], list[bytes]] = {}
    for peer in peers:
        metric = metrics[0][peer]
        groups.setdefault((metric.value, b"" if metric.is_partitionable else peer), []).append(peer)

    def preference(key: tuple[str, bytes]) -> tuple[int, int, str]:
        weights = [sum(metric[peer].weight for peer in groups[key]) for metric in metrics]
        return -weights[0], -sum(weights), key[0]

    ordered = [_best_first(groups[key], metrics[1:]) for key in sorted(groups, key=preference)]
    # Each group in turn gives one peer.
    turns = chain.from_iterable(zip_longest(*ordered))
    return [peer for peer in turns if peer is not None]


def nearest_peers(cid: bytes, peers: Iterable[bytes]) -> list[bytes]:
    """Return ``peers``, beginning with the one that is responsible for the pin of ``cid``.

    In IPFS Cluster the responsible peer removes the pin when it expires, and chooses other peers for
    it when one of them fails. It is the peer whose BLAKE2b-256 hash is nearest to that of the CID by
    XOR (``distanceChecker`` in ``util.go``).
    """
    target = _position(cid)
    return sorted(peers, key=lambda peer: _position(peer) ^ target)


def _position(data: bytes) -> int:
    return int.from_bytes(hashlib.blake2b(data, digest_size=32).digest(), "big")
