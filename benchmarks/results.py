"""Metrics, their goals, and their values in each round."""

from __future__ import annotations

import statistics
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final, Literal

OURS: Final = "Python"


@dataclass(frozen=True, slots=True)
class Goal:
    """A bound for the median of a metric's subject."""

    relation: Literal[">=", "<="]
    bound: float
    against: str | None = None
    """If set, the bound is for the ratio of the subject's median to the median of this series."""
    in_every_round: bool = False
    """Whether each value must be within the bound. Has no effect on ratios."""

    def allows(self, value: float) -> bool:
        return value >= self.bound if self.relation == ">=" else value <= self.bound

    def __str__(self) -> str:
        return f"{self.relation} {self.bound:g}{'x' if self.against else ''}"


@dataclass(frozen=True, slots=True)
class Metric:
    """A quantity that is measured for several series. A series is usually a contender."""

    name: str
    unit: str
    goals: tuple[Goal, ...] = ()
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
    goal: Goal | None
    is_met: bool | None
    """None if there is no goal, or no ratio to judge."""


class Results:
    """The values of one part, in the order in which the metrics were first measured."""

    def __init__(self) -> None:
        self.values: dict[Metric, dict[str, list[float]]] = {}
        self.failures: dict[tuple[Metric, str], str] = {}
        """Why a step has no value for a series in one of the rounds."""
        self.stuck: set[tuple[Metric, str]] = set()
        """The steps on which another program than ours made no progress. That fails no run."""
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
    goals = {goal.against: goal for goal in metric.goals}
    own = values.get(metric.subject)
    if own:
        goal, median = goals.get(None), statistics.median(own)
        is_met = all(map(goal.allows, own if goal.in_every_round else [median])) if goal else None
        yield Row(metric.subject, own, median, None, goal, is_met)
    for series, other in values.items():
        if series != metric.subject:
            goal, median = goals.get(series), statistics.median(other)
            ratio = statistics.median(own) / median if own and median else None
            is_met = goal.allows(ratio) if goal and ratio is not None else None
            yield Row(series, other, median, ratio, goal, is_met)
