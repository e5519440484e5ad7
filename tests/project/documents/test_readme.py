"""The README's figures are those of the page on performance.

``tests/system/daemon/test_first_contact.py`` and ``tests/project/packaging/check_install.py`` run its commands and programs.
"""

from typing import Final

import pytest

from benchmarks.headlines import OTHER_ROWS, headlines
from benchmarks.pages import MANUAL_PAGE, MANUAL_ROWS
from benchmarks.report import section_rows
from tests.support.paths import PROJECT

README: Final = PROJECT / "README.md"


def test_figures_of_the_readme_are_medians_of_the_benchmarks() -> None:
    table = headlines((PROJECT / MANUAL_PAGE).read_text())

    assert f"<!-- bench:headlines -->\n\n{table}\n\n<!-- /bench:headlines -->" in README.read_text()
    assert "not compared" not in table


def test_manual_has_each_row_that_the_readme_selects() -> None:
    manual = (PROJECT / MANUAL_PAGE).read_text()

    for part, title in OTHER_ROWS.values():
        assert title in section_rows(manual, part)


@pytest.mark.parametrize("part", MANUAL_ROWS)
def test_comparison_in_the_manual_begins_with_the_columns_that_the_readme_copies(part) -> None:
    header = section_rows((PROJECT / MANUAL_PAGE).read_text(), part)["Measurement"]

    assert len(header) == 1 or header[:2] in (["Python", "Go"], ["Python", "ipfs-cluster-ctl"])
