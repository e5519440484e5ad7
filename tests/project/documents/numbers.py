"""Ties a number in a page of the manual to the constant that defines it.

A test module lists, for each page and heading, the values that this section must state::

    PAGES = {"docs/guide/pins.md": {"What is refused": [size(limits.MAX_PIN_JSON_BYTES)]}}

The words around a number are free, and so is its form: ``56 KiB``, ``two minutes``, ``a tenth``, ``80%``.
A value that is listed twice must stand twice, as in ``2 * seconds(10)``.
The order does not count, so two swapped numbers pass.

A section may have the same number by chance, which would hide a wrong one. Then name what is counted, as in
``number(2, of="copies")``, or take only the table rows, list items and paragraphs with a term, as in
``"HTTP statuses | 408"``.
"""

import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import pytest

from tests.support.paths import PROJECT

_WORDS: Final[dict[str, float]] = {
    "a": 1, "an": 1, "one": 1, "two": 2, "three": 3, "four": 4, "five": 5, "six": 6, "seven": 7,
    "eight": 8, "nine": 9, "ten": 10, "half": 0.5, "half a": 0.5, "half an": 0.5,
}  # fmt: skip
_SECONDS: Final = {"ms": 1e-3, "s": 1, "second": 1, "minute": 60, "hour": 3600, "day": 86_400}
_BYTES: Final = {
    "byte": 1, "kB": 1e3, "MB": 1e6, "GB": 1e9, "KiB": 2**10, "MiB": 2**20, "GiB": 2**30, "TiB": 2**40,
}  # fmt: skip
_UNITS: Final[dict[str, float]] = _SECONDS | _BYTES | {
    "%": 1e-2, "third": 1 / 3, "quarter": 1 / 4, "fifth": 1 / 5, "tenth": 1 / 10, "twentieth": 1 / 20,
    "hundred": 100, "thousand": 1e3, "million": 1e6,
}  # fmt: skip
_BASE_UNITS: Final = dict.fromkeys(_SECONDS, "s") | dict.fromkeys(_BYTES, "bytes")
_DIGITS: Final = r"\d+\^\d+|\d+(?:[, ]\d{3})*(?:\.\d+)?"
_AMOUNT: Final = "|".join([_DIGITS, *sorted(_WORDS, key=len, reverse=True)])
_UNIT: Final = "|".join(sorted(_UNITS, key=len, reverse=True))
_QUANTITY: Final = re.compile(
    rf"(?<![\w.,^])((?i:{_AMOUNT}))(?:[ -]?({_UNIT})s?)?(?!\w|[.,^]\d)(?=((?: \w+){{0,4}}))"
)
"""The groups are the amount, its unit, and the next words, which may say what it counts."""


@dataclass(frozen=True)
class Quantity:
    value: float
    unit: str = ""
    noun: str = ""

    def count_in(self, text: str) -> int:
        """Return how often ``text`` states this quantity."""
        return sum(
            self.unit == _BASE_UNITS.get(unit, "")
            and self.noun in following
            and math.isclose(self.value, _value(amount, unit), rel_tol=1e-14)
            for amount, unit, following in _QUANTITY.findall(re.sub("[Tt]wice", "two times", text))
            if unit or amount.lower() not in {"a", "an"}
        )


def seconds(*values: float) -> list[Quantity]:
    return [Quantity(value, "s") for value in values]


def size(*values: float) -> list[Quantity]:
    return [Quantity(value, "bytes") for value in values]


def number(*values: float, of: str = "") -> list[Quantity]:
    """Return counts, shares or other values without a unit. The page must have ``of`` shortly after each."""
    return [Quantity(value, noun=of) for value in values]


def release(major: int, minor: int) -> list[Quantity]:
    return number(float(f"{major}.{minor}"))


def _value(amount: str, unit: str) -> float:
    base, _, power = amount.replace(",", "").partition("^")
    factor = _WORDS[base.lower()] if base[0].isalpha() else float(base.replace(" ", ""))
    return factor ** int(power or 1) * _UNITS.get(unit, 1)


def text_at(page: str, place: str) -> str:
    """Return the text of ``place``, which is ``heading`` or ``heading | term``, as one line without links."""
    heading, _, term = place.partition(" | ")
    [section] = re.findall(
        rf"(?ms)^#+ {re.escape(heading)}\n((?:^```.*?^```|.)*?)(?=^#+ |\Z)",
        (PROJECT / page).read_text(),
    )
    if term:
        section = " ".join(part for part in re.split(r"\n\n|\n(?=[|-] )", section) if term in part)
    return " ".join(re.sub(r"\[([^][]*)\]\([^)]*\)", r"\1", section).split())


def missing(quantities: Sequence[Quantity], text: str) -> list[Quantity]:
    """Return those of ``quantities`` that ``text`` states less often than they are listed."""
    return [each for each in quantities if each.count_in(text) < quantities.count(each)]


def each_place(pages: Mapping[str, Mapping[str, Sequence[list[Quantity]]]]) -> pytest.MarkDecorator:
    """Run a test for each place in ``pages``."""
    cases = [
        pytest.param(
            page, place, [each for group in groups for each in group], id=f"{page}: {place}"
        )
        for page, places in pages.items()
        for place, groups in places.items()
    ]
    return pytest.mark.parametrize(("page", "place", "quantities"), cases)
