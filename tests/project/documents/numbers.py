"""Ties a number in a page of the manual to the constant that defines it.

A test module lists, for each page, pieces of its text. ``{}`` stands for a quantity, and its value follows::

    @each_number({"docs/guide/pins.md": [("a pin above {} of JSON", limits.MAX_PIN_JSON_BYTES)]})
    def test_page_has_the_number_of_the_code(number: Number) -> None:
        assert number.in_code == number.in_page()

The page may write a quantity as a reader likes it: ``56 KiB``, ``two minutes``, ``a tenth``, ``80%``.
Its value is in bytes, in seconds, or without a unit.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final

import pytest

from tests.support.paths import PROJECT

_WORDS: Final[dict[str, float]] = {
    "a": 1, "an": 1, "one": 1, "two": 2, "three": 3, "four": 4, "five": 5, "six": 6, "seven": 7,
    "eight": 8, "nine": 9, "ten": 10, "once": 1, "twice": 2, "half": 0.5, "half a": 0.5, "half an": 0.5,
}  # fmt: skip
_UNITS: Final[dict[str, float]] = {
    "ms": 1e-3, "s": 1, "second": 1, "minute": 60, "hour": 3600, "day": 86_400,
    "byte": 1, "kB": 1e3, "MB": 1e6, "GB": 1e9, "KiB": 2**10, "MiB": 2**20, "GiB": 2**30, "TiB": 2**40,
    "%": 1e-2, "third": 1 / 3, "quarter": 1 / 4, "fifth": 1 / 5, "tenth": 1 / 10, "twentieth": 1 / 20,
    "hundred": 100, "thousand": 1e3, "million": 1e6,
}  # fmt: skip
_DIGITS: Final = r"\d+\^\d+|\d+(?:[, ]\d{3})*(?:\.\d+)?"
_AMOUNT: Final = "|".join([_DIGITS, *sorted(_WORDS, key=len, reverse=True)])
_UNIT: Final = "|".join(sorted(_UNITS, key=len, reverse=True))
_QUANTITY: Final = rf"(?<![\w.,^])((?i:{_AMOUNT}))(?: ?({_UNIT})s?)?(?!\w|[.,^]\d)"


@cache
def _text_of(page: Path) -> str:
    """Return ``page`` as one line, with each link replaced by its text."""
    return " ".join(re.sub(r"\[([^][]*)\]\([^)]*\)", r"\1", page.read_text()).split())


def _value(amount: str, unit: str | None) -> float:
    base, _, power = amount.replace(",", "").partition("^")
    number = _WORDS[base.lower()] if base[0].isalpha() else float(base.replace(" ", ""))
    return number ** int(power or 1) * (_UNITS[unit] if unit else 1)


def _rounded(values: Sequence[float]) -> tuple[float, ...]:
    """Drop the error of floating point, by which three tenths are not 0.3."""
    return tuple(round(float(value), 9) for value in values)


@dataclass(frozen=True)
class Number:
    """A piece of a page, with ``{}`` in place of each quantity, and the values that the code has for them."""

    page: Path
    text: str
    values: Sequence[float]

    @property
    def in_code(self) -> set[tuple[float, ...]]:
        return {_rounded(self.values)}

    def in_page(self) -> set[tuple[float, ...]]:
        """Return the values at each place where the page has the text. The set is empty if it has none."""
        pattern = _QUANTITY.join(map(re.escape, self.text.split("{}")))
        found = (match.groups() for match in re.finditer(pattern, _text_of(self.page)))
        return {
            _rounded([*map(_value, groups[::2], groups[1::2], strict=False)]) for groups in found
        }


def each_number(
    table: Mapping[str, Sequence[tuple[str, *tuple[float, ...]]]],
) -> pytest.MarkDecorator:
    """Run a test for each row of ``table``, which has the rows of each page under the page's path."""
    numbers = [
        Number(PROJECT / page, text, values)
        for page, rows in table.items()
        for text, *values in rows
    ]
    return pytest.mark.parametrize("number", numbers, ids=lambda n: f"{n.page.stem}: {n.text}")
