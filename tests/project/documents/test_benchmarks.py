"""The benchmarks publish only figures that compare both programs."""

import pytest

from benchmarks import runner
from benchmarks.__main__ import PARTS
from benchmarks.arguments import parse_arguments
from benchmarks.headlines import JOBS, headlines
from benchmarks.parts import large_pinset
from benchmarks.plan import Part, Plan
from benchmarks.report import side_by_side
from benchmarks.results import OURS, Metric, Results

RESTART = Metric("restart", "s")


def compared(monkeypatch, *, most_pins):
    """Return the results of ``large-pinset``, if each program restarts only up to its ``most_pins``."""

    def run_round(name, plan, results):
        if plan.pins <= most_pins[name]:
            results.add(RESTART, name, plan.pins / 1000)
        else:
            results.fail(RESTART, name, "it has ended")

    monkeypatch.setattr(large_pinset, "_run_round", run_round)
    results = Results()
    large_pinset.PART.measure(Plan(pins=8000), results)
    return results


def test_large_pinset_is_halved_until_go_survives(monkeypatch):
    results = compared(monkeypatch, most_pins={OURS: 8000, "Go": 2000})

    assert side_by_side(results, results.values, "Go").lines[1:] == [
        ["8,000 pins: restart, s", "8", "failed", ""],
        ["4,000 pins: restart, s", "4", "failed", ""],
        ["2,000 pins: restart, s", "2", "2", "1x"],
    ]
    assert not results.failures


def test_our_own_failure_at_a_large_pinset_fails_the_run(monkeypatch):
    results = compared(monkeypatch, most_pins={OURS: 4000, "Go": 8000})

    assert results.failures == {(Metric("8,000 pins: restart", "s"), OURS): "it has ended"}


@pytest.mark.parametrize(
    ("arguments", "cause"),
    [
        ("wide", "the documentation has no table of wide"),
        ("raft --only python", "refuses --only"),
        ("raft --rounds 1", "a single round"),
        ("large-pinset --pins 1000", "other sizes"),
    ],
)
def test_run_that_compares_too_little_cannot_update_the_pages(capsys, arguments, cause):
    with pytest.raises(SystemExit):
        parse_arguments(PARTS, [*arguments.split(), "--update-docs"])

    assert cause in capsys.readouterr().err


def test_conclusion_of_the_readme_names_losses_wins_and_ties():
    figures = {
        "folders": "3 | 1 | 2.9x",
        "small uploads": "1 | 2 | 0.5x",
        "downloads": "1.1 | 1 | 1.1x",
    }
    rows = "".join(
        f"| {job.title} | {figures[job.noun]} |\n" for job in JOBS if job.noun in figures
    )
    manual = "".join(
        f"<!-- bench:{part} -->\n{rows}<!-- /bench:{part} -->"
        for part in {job.part for job in JOBS}
    )

    assert headlines(manual).splitlines()[0] == (
        "Go is faster at folders (2.9x). This project is faster at small uploads (2.0x). "
        "The two are level at downloads."
    )


@pytest.mark.parametrize(("unit", "ending"), [("pins/s", "1, with 2 s per load."), ("s", "1.")])
def test_only_a_table_with_rates_names_a_time_for_each_load(monkeypatch, tmp_path, unit, ending):
    captions = []
    monkeypatch.setattr(runner, "update_pages", lambda *given: captions.append(given[-1]) or [])
    results = Results()
    results.add(Metric("a load", unit), OURS, 1)
    part = Part("part", "A part", print, beside="Go")
    about = {"commit": "abc", "date": "today", "machine": "2 cores"}

    runner._update_docs(part, Plan(), results, about, tmp_path)

    assert captions == [f"Commit abc, today. Rounds: {ending}\n2 cores."]
