"""The file ``results.jsonl``, which gets one line for each part of each run."""

import json
from collections.abc import Mapping
from dataclasses import asdict
from pathlib import Path

from benchmarks.plan import Part, Plan
from benchmarks.results import Results


def history_file(plan: Plan) -> Path:
    return plan.output / "results.jsonl"


def append_results(part: Part, plan: Plan, results: Results, about: Mapping[str, object]) -> None:
    record = {
        "part": part.name,
        "title": part.title.format(plan=plan),
        **about,
        "plan": asdict(plan),
        "failed_steps": [f"{series}, {m}: {why}" for (m, series), why in results.failures.items()],
        "excused_steps": [f"{series}, {m}: {w}" for (m, series), w in results.excused.items()],
        "metrics": [asdict(metric) | {"values": v} for metric, v in results.values.items()],
    }
    plan.output.mkdir(parents=True, exist_ok=True)
    with history_file(plan).open("a") as file:
        file.write(json.dumps(record, default=str) + "\n")
