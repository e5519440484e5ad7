"""Pairwise testing: selects rows of a table so that every pair of values of two axes occurs."""

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import combinations, product
from typing import TypeAlias

_Pair: TypeAlias = tuple[tuple[int, str], tuple[int, str]]
"""Two values, each with the number of its axis."""


def pairs_of(row: Sequence[str]) -> set[_Pair]:
    """Return all pairs of values in ``row``."""
    return set(combinations(enumerate(row), 2))


def cover_pairs(axes: Mapping[str, Sequence[str]]) -> list[tuple[str, ...]]:
    """Return rows with one value of each axis, so that every pair of values is in at least one row.

    The algorithm is greedy and deterministic. It always adds the row with the most new pairs. Of several
    such rows, it adds the first whose other pairs are the rarest so far.
    """
    rows = list(product(*axes.values()))
    pairs = [pairs_of(row) for row in rows]
    missing = set[_Pair]().union(*pairs)
    met: Counter[_Pair] = Counter()

    def worth(number: int) -> tuple[int, int]:
        of_row = pairs[number]
        return len(of_row & missing), -sum(met[pair] for pair in of_row)

    chosen: list[tuple[str, ...]] = []
    while missing:
        best = max(range(len(rows)), key=worth)
        missing -= pairs[best]
        met.update(pairs[best])
        chosen.append(rows[best])
    return chosen
