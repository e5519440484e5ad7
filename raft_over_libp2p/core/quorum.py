"""The arithmetic of majorities."""

from collections.abc import Sequence


def majority(voters: int) -> int:
    """Return the size of a majority of ``voters``. Returns 1 for 0, so no voters are no majority."""
    return voters // 2 + 1


def reached_by_majority[Number: (int, float)](values: Sequence[Number], lowest: Number) -> Number:
    """Return the largest value that a majority of the voters has reached.

    ``values`` contains one value for each voter. Returns ``lowest`` if there are no voters.
    """
    count = len(values)
    if not count:
        return lowest
    # In ascending order the last majority(count) values are at least this one.
    return sorted(values)[count - majority(count)]
