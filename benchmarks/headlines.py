"""Sorts figures of the manual into wins, ties and losses, for the README."""

import re
from collections.abc import Mapping, Sequence
from typing import Final

from benchmarks.report import Table, is_rate, markdown, section_rows

NOISE_PERCENT: Final = 20
"""The rounds of one program can differ by this much, so a smaller difference is a tie."""

OTHER_ROWS: Final = {
    "Raft alone, 64 writers, commits/s": ("raft", "64 in flight, commits/s"),
    "replacing a crashed leader, s": ("failover", "kill -9 to next commit, s"),
    "one HTTP client at a follower, pins/s": ("http", "follower, 1 connection, pins/s"),
    "the command `pin add`, processor s": ("commands", "`pin add` with a folder, processor s"),
    "a million pins: joining the cluster, s": ("large-pinset", "a new peer answers by CID, s"),
    "a million pins: peak memory of a peer, MB": (
        "large-pinset",
        "peak resident memory of a peer, MB",
    ),
}
"""For each label of the second table, the part and the title of its row in the manual."""

_LEGEND: Final = f"""\
Each row comes from one run of both programs. A figure is the median of the rounds, and brackets
hold their range if there were several. A row is a tie if the ranges overlap, or if the medians
differ by at most {NOISE_PERCENT} %, because the rounds of one program can differ by that much."""
_OUTCOMES: Final = ("win", "tie", "loss", "not compared")
_FIGURE: Final = re.compile(r"([\d.]+)(?: \(([\d.]+)-([\d.]+)\))?")


def headlines(manual: str) -> str:
    """Return the README's tables, with the figures that the text ``manual`` has."""
    default = list(section_rows(manual, "default-cluster").items())[2:]  # Below the header.
    others = {
        label: cells
        for label, (part, title) in OTHER_ROWS.items()
        # A row with a single cell comes from a run of only one program.
        if len(cells := section_rows(manual, part).get(title, [])) > 1
    }
    tables = _table("The default cluster", dict(default)), _table("Other benchmarks", others)
    return "\n\n".join([*tables, _LEGEND])


def _table(heading: str, rows: Mapping[str, Sequence[str]]) -> str:
    lines = [
        [_outcome(title, ours, theirs), title, ours, theirs]
        for title, (ours, theirs, *_) in rows.items()
    ]
    lines.sort(key=lambda line: _OUTCOMES.index(line[0]))
    return markdown(Table("<<>>", [["Outcome", heading, "This project", "Go"], *lines]))


def _outcome(title: str, ours: str, theirs: str) -> str:
    """Compare two cells, such as ``2.31 (2.15-2.35)`` and ``61.3``."""
    if ours == "failed":
        return "loss"
    own, other = _figure(ours), _figure(theirs)
    if not own or not other:
        return "not compared"
    (smaller, _, its_highest), (larger, its_lowest, _) = sorted([own, other])
    if its_highest >= its_lowest or 100 * larger <= (100 + NOISE_PERCENT) * smaller:
        return "tie"
    return "win" if (own > other) == is_rate(title) else "loss"


def _figure(cell: str) -> list[float] | None:
    """Return the median, the minimum and the maximum. None if the cell has no figure."""
    found = _FIGURE.fullmatch(cell)
    return [float(text or found[1]) for text in found.groups()] if found else None
