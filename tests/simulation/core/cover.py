"""A small set of seeds that reaches every mark, so that CI notices when a rare event stops occurring."""

from collections import Counter
from collections.abc import Mapping

from tests.simulation.core.marks import MARKS

TIMES = 3
"""Seeds that reach each mark, if so many exist. After a change of the core, some may miss it."""

COVER = (
    15,
    21,
    35,
    45,
    59,
    60,
    88,
    89,
    99,
    135,
    196,
    245,
    261,
    315,
    345,
    390,
    410,
    432,
    440,
    458,
    516,
    568,
    616,
    666,
    670,
    695,
    722,
    740,
    748,
    770,
    837,
    838,
    894,
)
"""``python -m tests.simulation.core --seeds 0-999 --cover`` finds such seeds."""


def find_cover(reached: Mapping[int, Counter[str]]) -> list[int]:
    """Return seeds that together reach each mark ``TIMES`` times, or as often as all seeds do.

    Each step adds the seed that reaches most of the marks that are still needed. Of several such
    seeds, it adds the lowest.
    """
    seeds = {seed: MARKS.intersection(+marks) for seed, marks in reached.items()}
    found = Counter(mark for marks in seeds.values() for mark in marks)
    needed = Counter({mark: min(TIMES, count) for mark, count in found.items()})
    chosen: list[int] = []
    while needed:
        best = max(sorted(seeds), key=lambda seed: sum(1 for m in seeds[seed] if needed[m]))
        needed -= Counter(seeds.pop(best))
        chosen.append(best)
    return sorted(chosen)
