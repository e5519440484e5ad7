"""Writes the tables of a part to the pages of the documentation.

Each row stands either in the manual or on the page of the detailed results. A run replaces a
part's whole section, so a table never mixes the figures of two runs.
"""

import re
from pathlib import Path
from typing import Final

from benchmarks.headlines import headlines
from benchmarks.plan import Part
from benchmarks.report import Table, by_series, details, markdown, replace_section, side_by_side
from benchmarks.results import Results

MANUAL_PAGE: Final = Path("docs/reference/performance.md")
RESULTS_PAGE: Final = Path("benchmarks/results.md")
DETAILS_PAGE: Final = Path("benchmarks/README.md")
FIRST_PAGE: Final = Path("README.md")

MANUAL_ROWS: Final = {
    "default-cluster": r".*",
    "until-held": r".*",
    "large-pinset": r".*",
    "commands": r"`pin add` with a folder, .*",
    "raft": r".*, commits/s",
    "log-pin": r".*, pins/s",
    "http": r".*, pins/s",
    "failover": r".*",
}
"""For each part that the manual shows, a pattern for the titles of its rows there."""

SET_UPS: Final = {
    "until-held": "own Kubos",
    "backlog": "dead pins",
    "far": "50 ms apart",
    "many": "12 members",
    "embedding": "a dict",
}
"""These parts repeat the loads of others, so each of their titles begins with the set-up."""

PUBLISHED: Final = MANUAL_ROWS.keys() | SET_UPS.keys() | {"verify", "read"}
"""The parts that have tables in the pages. The other parts only help to judge a change."""


def update_pages(project: Path, part: Part, results: Results, conditions: str) -> list[Path]:
    """Replace the sections of ``part``, and return the pages that were written."""
    metrics = [metric for metric in results.values if not metric.is_detail]
    pattern = MANUAL_ROWS.get(part.name)
    main = [metric for metric in metrics if pattern and re.fullmatch(pattern, str(metric))]
    rest = [metric for metric in metrics if metric not in main]
    tables = {
        MANUAL_PAGE: side_by_side(results, main, part.beside),
        RESULTS_PAGE: side_by_side(results, rest, part.beside)
        if part.beside
        else by_series(results, rest),
        DETAILS_PAGE: details(results),
    }
    shown = {
        page: [markdown(_with_set_up(table, part))]
        for page, table in tables.items()
        if table.lines[1:]
    }
    if not part.beside:
        chart = f"![Bar charts of this part](images/bench-{part.name}.svg)"
        shown.setdefault(RESULTS_PAGE, []).insert(0, chart)
    for page, blocks in shown.items():
        _write(project / page, part.name, "\n\n".join([*blocks, conditions]))
    if MANUAL_PAGE not in shown:
        return [*shown]
    _write(project / FIRST_PAGE, "headlines", headlines((project / MANUAL_PAGE).read_text()))
    return [*shown, FIRST_PAGE]


def _with_set_up(table: Table, part: Part) -> Table:
    if not (set_up := SET_UPS.get(part.name)):
        return table
    header, *lines = table.lines
    titled = ([title and f"{set_up}: {title}", *cells] for title, *cells in lines)
    return Table(table.alignment, [header, *titled])


def _write(page: Path, section: str, text: str) -> None:
    page.write_text(replace_section(page.read_text(), section, text))
