"""The numbers in the pages about content are those of the constants that define them."""

from __future__ import annotations

from pathlib import Path

import pytest

from node import limits
from node.pinlist import limits as list_limits
from tests.project.documents.numbers import Number, each_number

PINS = [
    ("a new name above {}", limits.MAX_PIN_NAME_BYTES),
    ("a line above {} characters", list_limits.MAX_LINE_CHARS),
    ("a pin above {} of JSON", limits.MAX_PIN_JSON_BYTES),
]


@each_number({"docs/guide/pins.md": PINS})
def test_page_has_the_number_of_the_code(number: Number) -> None:
    assert number.in_code == number.in_page()


@pytest.mark.parametrize(
    ("written", "value"),
    [
        ("56 KiB", 57_344),
        ("1,000,000", 1e6),
        ("30 000", 30_000),
        ("20 million", 2e7),
        ("2^28", 268_435_456),
        ("0.2 s", 0.2),
        ("Two\nminutes", 120),
        ("half a minute", 30),
        ("[three tenths](page.md)", 0.3),
        ("80%", 0.8),
    ],
)
def test_quantity_is_read_with_its_unit(written: str, value: float, tmp_path: Path) -> None:
    (tmp_path / "page.md").write_text(f"The limit is {written}, and no more.")
    number = Number(tmp_path / "page.md", "limit is {}", [value])

    assert {(value,)} == number.in_code == number.in_page()


@pytest.mark.parametrize(
    "page", ["Wait 15 s.", "Wait 5 minutes.", "Wait 5.5 s.", "Pause 5 s.", "Wait 5 s. Wait 6 s."]
)
def test_other_number_other_unit_and_missing_text_are_found(page: str, tmp_path: Path) -> None:
    (tmp_path / "page.md").write_text(page)
    number = Number(tmp_path / "page.md", "Wait {}", [5])

    assert number.in_code != number.in_page()
