"""The README's figures are those of the page on performance.

``tests/system/daemon/test_first_contact.py`` and ``tests/project/packaging/check_install.py`` run its commands and programs.
"""

from __future__ import annotations

from typing import Final

from benchmarks.pages import MANUAL_PAGE, headline_table
from tests.support.paths import PROJECT

README: Final = PROJECT / "README.md"


def test_figures_of_the_readme_are_medians_of_the_benchmarks() -> None:
    table = headline_table((PROJECT / MANUAL_PAGE).read_text())

    assert f"<!-- bench:headlines -->\n\n{table}\n\n<!-- /bench:headlines -->" in README.read_text()
    assert "not measured" not in table
