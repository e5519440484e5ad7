"""Divides items into batches of a limited size."""

import math
from collections.abc import Callable, Iterable, Iterator


def batched_by_size[T](
    items: Iterable[T], size_of: Callable[[T], int], full_bytes: int, max_items: float = math.inf
) -> Iterator[list[T]]:
    """Yield ``items`` in order, in batches that are never empty.

    A batch ends at ``max_items``, or with the item that brings it to ``full_bytes``. So it may exceed that
    size by less than one item.
    """
    batch: list[T] = []
    size_bytes = 0
    for item in items:
        batch.append(item)
        size_bytes += size_of(item)
        if len(batch) == max_items or size_bytes >= full_bytes:
            yield batch
            batch, size_bytes = [], 0
    if batch:
        yield batch
