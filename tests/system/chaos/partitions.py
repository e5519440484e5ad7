"""The blocked links of common kinds of network partitions."""

from collections.abc import Callable, Iterable, Sequence
from typing import Final, TypeAlias

Links: TypeAlias = frozenset[tuple[str, str]]
"""Pairs of addresses: from, to."""


def between(one: Iterable[str], other: Iterable[str]) -> Links:
    """Return the links between two groups, in both directions."""
    others = list(other)
    return frozenset(pair for a in one for b in others for pair in ((a, b), (b, a)))


def isolation(peers: Sequence[str]) -> Links:
    """Isolate the first peer."""
    return between(peers[:1], peers[1:])


def split(peers: Sequence[str]) -> Links:
    """Separate the largest possible minority, which includes the first peer, from the majority."""
    minority = (len(peers) - 1) // 2
    return between(peers[:minority], peers[minority:])


def one_way(peers: Sequence[str]) -> Links:
    """Block the links from the first peer, but not those to it."""
    return frozenset((peers[0], other) for other in peers[1:])


def bridge(peers: Sequence[str]) -> Links:
    """Separate two halves. Only the first peer can reach both."""
    rest = peers[1:]
    half = len(rest) // 2
    return between(rest[:half], rest[half:])


def ring(peers: Sequence[str]) -> Links:
    """Let each peer reach only its two neighbours. Three peers form a chain instead of a ring."""
    count = len(peers)
    if count <= 3:
        return between(peers[:1], peers[1:2])
    near = {0, 1, count - 1}
    return frozenset(
        (a, b)
        for i, a in enumerate(peers)
        for j, b in enumerate(peers)
        if (j - i) % count not in near
    )


SHAPES: Final[dict[str, Callable[[Sequence[str]], Links]]] = {
    "isolation": isolation,
    "split": split,
    "one-way": one_way,
    "bridge": bridge,
    "ring": ring,
}
