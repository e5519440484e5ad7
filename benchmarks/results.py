"""Metrics, and their values in each round."""

import statistics
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

OURS: Final = "Python"


@dataclass(frozen=True, slots=True)
class Metric:
    """A quantity that is measured for several series. A series is usually a contender."""

    name: str
    unit: str
    subject: str = OURS
    """The series that is compared with the others."""
    is_detail: bool = False
    """Whether this describes what happened during the step ``name``. ``unit`` then says what."""

    def __str__(self) -> str:
        return f"{self.name}, {self.unit}"


@dataclass(frozen=True, slots=True)
class Row:
    """The summary of one series of a metric."""

    series: str
    values: Sequence[float]
    median: float
    ratio: float | None
    """The subject's median, divided by ``median``."""


class Results:
    """The values of one part, in the order in which the metrics were first measured."""

    def __init__(self) -> None:
        self.values: dict[Metric, dict[str, list[float]]] = {}
        self.failures: dict[tuple[Metric, str], str] = {}
        """Why a step has no value for a series in one of the rounds."""
        self.excused: dict[tuple[Metric, str], str] = {}
        """The cell, "stuck" or "failed", of each step that Go did not finish. That fails no run."""
        self.notes: list[str] = []

    def add(self, metric: Metric, series: str, value: float) -> None:
        """Record the value of one round."""
        self.values.setdefault(metric, {}).setdefault(series, []).append(value)

    def fail(self, metric: Metric, series: str, reason: str) -> None:
        """Record that a step failed. The other steps still count."""
        self.values.setdefault(metric, {})
        self.failures[metric, series] = reason

    def rounds(self) -> str:
        """Return how many rounds were recorded, such as ``5``, or ``3 or 5`` if the rows differ."""
        counts = {len(values) for series in self.values.values() for values in series.values()}
        return " or ".join(map(str, sorted(counts)))

    def summary(self) -> dict[Metric, list[Row]]:
        """Return the rows of each metric. The subject's row is the first."""
        return {metric: list(_rows(metric, values)) for metric, values in self.values.items()}


def _rows(metric: Metric, values: dict[str, list[float]]) -> Iterator[Row]:
    own = values.get(metric.subject)
    if own:
        yield Row(metric.subject, own, statistics.median(own), None)
    for series, other in values.items():
        if series != metric.subject:
            median = statistics.median(other)
            ratio = statistics.median(own) / median if own and median else None
            yield Row(series, other, median, ratio)
