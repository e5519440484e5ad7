"""Writes the README's section on speed from the figures of the manual: a conclusion, and a short table."""

import re
import textwrap
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from benchmarks.report import Table, is_rate, markdown, section_rows

NOISE: Final = 1.2
"""The rounds of one program can differ by this factor, so a smaller difference is a tie."""


class Job(NamedTuple):
    """A row of the README."""

    label: str
    noun: str
    """Names the job in the conclusion."""
    part: str
    title: str
    """The title of the row in the manual."""


JOBS: Final = (
    Job(
        "Store a folder of 2000 files",
        "folders",
        "default-cluster",
        "fast disk: a folder of 2000 files, s",
    ),
    Job(
        "The same on a slow disk, if Go's Kubos sync, too",
        "synced folders on a slow disk",
        "default-cluster",
        "slow disk: a folder of 2000 files, if Go's Kubos sync, s",
    ),
    Job(
        "Store 1 GB again after 1% has changed",
        "new versions of a large folder",
        "default-cluster",
        "fast disk: a second version of 1000 MB, s",
    ),
    Job(
        "50 small uploads, one by one",
        "small uploads",
        "default-cluster",
        "fast disk: 50 uploads, 1 client, s",
    ),
    Job("Download 2000 files", "downloads", "default-cluster", "fast disk: `get` of 2000 files, s"),
    Job(
        "Pins with replication 2, one client",
        "single pins",
        "http",
        "replication 2 with Kubo, leader, 1 connection, pins/s",
    ),
    Job(
        "Processor time of the command `pin add`",
        "starting a command",
        "commands",
        "`pin add` with a folder, processor s",
    ),
    Job(
        "Commits of Raft alone, 64 writers",
        "concurrent commits",
        "raft",
        "64 in flight, commits/s",
    ),
)

_FIGURE: Final = re.compile(r"([\d.]+)(?: \(([\d.]+)-([\d.]+)\))?")
_WIDTH: Final = 140


def headlines(manual: str) -> str:
    """Return the conclusion and the table, with the figures that the text ``manual`` has."""
    factors, lines = {}, [["Three members on two shared cores", "This project", "Go"]]
    for job in JOBS:
        # A run of only some steps leaves the manual without the rows of the others.
        if cells := section_rows(manual, job.part).get(job.title):
            # The medians are rounded, so their quotient could contradict the manual's own ratio.
            ratio = float(cells[2].removesuffix("x"))
            lead = 1 / ratio if is_rate(job.title) else ratio
            factors[job.noun] = 1 if lead_of_go(job.title, *cells[:2]) == 1 else lead
            unit = "/s" if is_rate(job.title) else " s"
            lines.append([job.label, *(_rounded(cell) + unit for cell in cells[:2])])
    return f"{textwrap.fill(_conclusion(factors), _WIDTH)}\n\n{markdown(Table('<>>', lines))}"


def lead_of_go(title: str, ours: str, theirs: str) -> float:
    """Return how many times as fast Go is, given cells such as ``2.31 (2.15-2.35)``. A tie gives 1."""
    own, other = _figure(ours), _figure(theirs)
    (smaller, _, its_highest), (larger, its_lowest, _) = sorted([own, other])
    if its_highest >= its_lowest or larger <= NOISE * smaller:
        return 1
    return other[0] / own[0] if is_rate(title) else own[0] / other[0]


def _conclusion(leads_of_go: Mapping[str, float]) -> str:
    losses = {noun: lead for noun, lead in leads_of_go.items() if lead > 1}
    wins = {noun: 1 / lead for noun, lead in leads_of_go.items() if lead < 1}
    sentences = [
        f"{winner} is faster at {_listed(f'{noun} ({_two_digits(by)}x)' for noun, by in jobs.items())}."
        for winner, jobs in (("Go", losses), ("This project", wins))
        if jobs
    ]
    if ties := [noun for noun, lead in leads_of_go.items() if lead == 1]:
        sentences.append(f"The two are level at {_listed(ties)}.")
    return " ".join(sentences)


def _listed(items: Iterable[str]) -> str:
    *others, last = items
    return f"{', '.join(others)} and {last}" if others else last


def _rounded(cell: str) -> str:
    return _two_digits(_figure(cell)[0])


def _two_digits(value: float) -> str:
    return f"{value:#.2g}" if value < 9.95 else f"{float(f'{value:.2g}'):.0f}"


def _figure(cell: str) -> Sequence[float]:
    """Return the median, the minimum and the maximum."""
    if not (found := _FIGURE.fullmatch(cell)):
        raise ValueError(f"the README needs a figure, and the manual has {cell!r}")
    return [float(text or found[1]) for text in found.groups()]
