"""The README is short, and its figures are those of the page on performance.

``tests/system/daemon/test_first_contact.py`` and ``tests/project/packaging/check_install.py`` run its commands and programs.
"""

from collections import Counter
from typing import Final

import pytest

from benchmarks.headlines import JOBS, headlines, lead_of_go
from benchmarks.pages import MANUAL_PAGE, MANUAL_ROWS, PUBLISHED, RESULTS_PAGE
from benchmarks.report import section_rows
from tests.support.paths import PROJECT

README: Final = (PROJECT / "README.md").read_text()
MANUAL: Final = (PROJECT / MANUAL_PAGE).read_text()


def test_readme_has_at_most_150_lines_and_eight_rows_of_figures():
    assert len(README.splitlines()) <= 150
    assert len(JOBS) <= 8


def test_figures_of_the_readme_are_medians_of_the_benchmarks():
    assert f"<!-- bench:headlines -->\n\n{headlines(MANUAL)}\n\n<!-- /bench:headlines -->" in README
    assert [] == [job.label for job in JOBS if f"| {job.label} |" not in README]


def test_readme_shows_the_load_at_which_the_default_cluster_loses_most():
    _, _, *rows = section_rows(MANUAL, "default-cluster").items()
    worst, _ = max(rows, key=lambda row: lead_of_go(row[0], *row[1][:2]))

    assert worst.partition(": ")[2] in [job.title.partition(": ")[2] for job in JOBS]


@pytest.mark.parametrize(
    ("title", "ours", "theirs", "lead"),
    [
        ("a load, s", "3.00 (2.90-3.10)", "1.50", 2),
        ("a load, s", "1.50", "3.00", 0.5),
        ("a load, pins/s", "100", "200", 2),
        ("a load, s", "1.19", "1.00", 1),
        ("a load, s", "3.00 (1.60-3.10)", "1.50 (1.40-1.70)", 1),
    ],
)
def test_go_leads_only_by_more_than_the_noise(title, ours, theirs, lead):
    assert lead == lead_of_go(title, ours, theirs)


@pytest.mark.parametrize("part", MANUAL_ROWS)
def test_comparison_in_the_manual_begins_with_the_columns_that_the_readme_copies(part):
    header = section_rows(MANUAL, part)["Measurement"]

    assert header[:2] in (["Python", "Go"], ["Python", "ipfs-cluster-ctl"])


def test_no_title_of_a_figure_stands_for_two_set_ups():
    titles = Counter(
        title
        for page in (MANUAL, (PROJECT / RESULTS_PAGE).read_text())
        for part in PUBLISHED
        if f"<!-- bench:{part} -->" in page
        for title in section_rows(page, part).keys() - {"", "Measurement", "---"}
    )

    assert titles
    assert [] == [title for title, count in titles.items() if count > 1]
