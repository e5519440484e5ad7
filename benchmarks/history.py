"""The file ``results.jsonl``, which gets one line for each part of each run."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path

from benchmarks.plan import Part, Plan
from benchmarks.results import Goal, Metric, Results


@dataclass(frozen=True, slots=True)
class Earlier:
    """What an earlier run of a part measured."""

    commit: str
    values: Mapping[Metric, Mapping[str, list[float]]]


def history_file(plan: Plan) -> Path:
    return plan.output / "results.jsonl"


def append_results(part: Part, plan: Plan, results: Results, about: Mapping[str, object]) -> None:
    record = {
        "part": part.name,
        "title": part.title.format(plan=plan),
        **about,
        "plan": asdict(plan),
        "failed_steps": [f"{series}, {m}: {why}" for (m, series), why in results.failures.items()],
        "stuck_steps": sorted(f"{series}, {metric}" for metric, series in results.stuck),
        "metrics": [asdict(metric) | {"values": v} for metric, v in results.values.items()],
    }
    plan.output.mkdir(parents=True, exist_ok=True)
    with history_file(plan).open("a") as file:
        file.write(json.dumps(record, default=str) + "\n")


def earlier_results(part: Part, plan: Plan, series: str) -> Earlier | None:
    """Return the latest run of ``part`` with the same sizes that measured all steps of ``series``."""
    path = history_file(plan)
    for line in reversed(path.read_text().splitlines() if path.exists() else []):
        record = json.loads(line)
        if record["title"] != part.title.format(plan=plan) or record["plan"]["steps"]:
            continue
        values = {}
        for fields in record["metrics"]:
            goals = tuple(Goal(**goal) for goal in fields.pop("goals"))
            measured = fields.pop("values")
            values[Metric(goals=goals, **fields)] = measured
        if not record["error"] and any(series in measured for measured in values.values()):
            return Earlier(record["commit"], values)
    return None
