"""Writes the tables of a part to the pages of the documentation.

Each row stands either in the manual or on the page of the detailed results. The README copies
its figures from the manual, so it stays complete after a run of only some parts.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from benchmarks.plan import Part
from benchmarks.report import Table, markdown, replace_section, section_rows, split_table

MANUAL_PAGE: Final = Path("docs/reference/performance.md")
RESULTS_PAGE: Final = Path("benchmarks/results.md")
DETAILS_PAGE: Final = Path("benchmarks/README.md")
FIRST_PAGE: Final = Path("README.md")

MANUAL_ROWS: Final = {
    "default-cluster": r".*",
    "until-held": r".*",
    "large-pinset": r"(?!status, errors only).*",  # Its ratio is to another step of Go.
    "commands": r"`pin add` with a folder, .*",
    "raft": r".*, commits/s",
    "log-pin": r".*, pins/s",
    "http": r".*, pins/s",
    "failover": r".*",
}
"""For each part that the manual shows, a pattern for the titles of its rows there."""

HEADLINES: Final = {
    "Raft commits per second, 64 writers": ("raft", "64 in flight, commits/s"),
    "Seconds to replace a crashed leader": ("failover", "kill -9 to next commit, s"),
    "Pin requests per second, one client at a follower": ("http", "follower, 1 connection, pins/s"),
    "Seconds to pin 1000 CIDs, 32 clients": ("until-held", "1000 pins, 32 clients, s"),
    "Seconds to upload 50 small files, one by one": ("until-held", "50 uploads, 1 client, s"),
    "The same, if the client waits for two copies": (
        "until-held",
        "50 uploads, each until two copies, s",
    ),
    "CPU seconds of the command `pin add`": ("commands", "`pin add` with a folder, processor s"),
    "Seconds to join a cluster of a million pins": ("large-pinset", "a new peer answers by CID, s"),
    "Peak memory of a peer with a million pins, MB": (
        "large-pinset",
        "peak resident memory of a peer, MB",
    ),
}
"""For each label in the README, the part and the title of its row in the manual."""


def update_pages(project: Path, part: Part, tables: Sequence[Table], conditions: str) -> list[Path]:
    """Replace the sections of ``part``, and return the pages that were written."""
    results, *details = tables
    shown = {RESULTS_PAGE: [results]}
    if pattern := MANUAL_ROWS.get(part.name):
        figures, goals, rest = split_table(results, re.compile(pattern))
        shown = {MANUAL_PAGE: [figures], RESULTS_PAGE: [goals, rest]}
    if details:
        shown[DETAILS_PAGE] = details
    for page, its_tables in shown.items():
        blocks = [markdown(table) for table in its_tables if len(table.lines) > 1]
        if page == RESULTS_PAGE and not part.beside:
            blocks.insert(0, f"![Bar charts of this part](images/bench-{part.name}.svg)")
        _write(project / page, part.name, "\n\n".join([*blocks, conditions]))
    if MANUAL_PAGE not in shown:
        return [*shown]
    _write(project / FIRST_PAGE, "headlines", headline_table((project / MANUAL_PAGE).read_text()))
    return [*shown, FIRST_PAGE]


def headline_table(manual: str) -> str:
    """Return the README's table, with the medians that the text ``manual`` has."""
    lines = [["Measurement", "This project", "Go"]]
    for label, (part, title) in HEADLINES.items():
        cells = section_rows(manual, part).get(title, ["not measured"] * 2)
        lines.append([label, *(cell.partition(" (")[0] for cell in cells[:2])])
    return markdown(Table("<>>", lines))


def _write(page: Path, section: str, text: str) -> None:
    page.write_text(replace_section(page.read_text(), section, text))
