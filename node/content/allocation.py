"""Chooses the peers that hold the content of a pin, by the rules of IPFS Cluster's balanced allocator.

A peer can hold content if it published all metrics that ``allocator.balanced.allocate_by`` names. A
peer without a working IPFS daemon publishes no free space, so it gets no content.

Peers that hold the content already are kept. If there are too few, the peers that the user named
come next, and then the others. These are grouped by the value of the first metric, such as
``tag:group``. Each group in turn gives its best peer, which is the one with the most free space.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from itertools import chain, zip_longest
from typing import TYPE_CHECKING, TypeAlias

from pinstate.pin import Pin

if TYPE_CHECKING:
    from node.content.metric_store import Metric

Metrics: TypeAlias = Mapping[str, Mapping[bytes, "Metric"]]
"""The latest metrics of the members: by name, most important first, and by the peer's multihash."""
Rank: TypeAlias = Callable[[Pin, Sequence[bytes], Sequence[bytes]], Sequence[bytes]]
"""Takes a pin, the chosen peers and the others. Returns the acceptable others, the best first."""


class CannotAllocate(Exception):
    """No peer can do what an option of the pin asks for; the message names the option."""


class NotEnoughPeers(CannotAllocate):
    """Too few members can hold content; the message says how many can."""


def choose_allocations(
    pin: Pin,
    current: Sequence[bytes],
    metrics: Metrics,
    *,
    excluded: Collection[bytes] = (),
    fill: bool = False,
    rank: Rank | None = None,
) -> tuple[bytes, ...]:
    """Return the multihashes of the peers that are to hold the content of ``pin``.

    The result is empty if every peer is to hold it, and ``current`` if enough of these peers are
    left. ``excluded`` peers get no content. With ``fill``, only ``replication_factor_max`` is enough.
    ``rank`` replaces the order by metrics.

    Raises:
        NotEnoughPeers: fewer peers than the pin needs can hold content.

    """
    if pin.is_everywhere:
        return ()
    able = set.intersection(*map(set, metrics.values())).difference(excluded)
    wanted = pin.user_allocations or ()
    kept = [peer for peer in current if peer in able]
    if len(kept) > pin.replication_factor_max:
        kept.sort(key=lambda peer: peer not in wanted)
        return tuple(kept[: pin.replication_factor_max])
    can_fill = fill and len(kept) < min(pin.replication_factor_max, len(able))
    if len(kept) >= pin.replication_factor_min and not can_fill:
        return tuple(current)
    needed = pin.replication_factor_min - len(kept)
    missing = pin.replication_factor_max - len(kept)
    # The order decides between equal peers, and spreads the pins. Go chooses at random.
    others = sorted(able.difference(kept), key=lambda peer: hashlib.sha256(pin.cid + peer).digest())
    if len(others) < needed:
        # The first part is the text of IPFS Cluster.
        raise NotEnoughPeers(
            f"not enough peers to allocate CID. Needed at least: {needed}. Wanted at most: {missing}. "
            f"Available candidates: {len(others)}. A candidate is a member with a working IPFS daemon "
            f"that publishes {', '.join(metrics)} and does not hold the CID yet. A member that is full or "
            "drained is no candidate"
        )
    order = list(metrics.values())
    named = list(_best_first([peer for peer in others if peer in wanted], order))
    unnamed = list(_best_first([peer for peer in others if peer not in wanted], order))
    if rank is not None and len(named) < missing:
        unnamed = list(rank(pin, [*kept, *named], unnamed))
        if (accepted := len(named) + len(unnamed)) < needed:
            raise NotEnoughPeers(
                f"the pin needs {needed} more holders, but the allocator accepted only {accepted} of "
                f"{len(others)} candidates"
            )
    return (*kept, *[*named, *unnamed][:missing])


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
