"""What a benchmark run writes, and its exit code."""

import json
import re
from pathlib import Path

import pytest

from benchmarks import headlines, pages, plan, runner
from benchmarks.pages import DETAILS_PAGE, FIRST_PAGE, MANUAL_PAGE, RESULTS_PAGE
from benchmarks.parts import failover
from benchmarks.plan import LeftOut, Part
from benchmarks.report import section_rows
from benchmarks.results import Metric
from benchmarks.validity import InvalidRun

SECTION_B = "<!-- bench:b -->old b<!-- /bench:b -->"
DOCUMENT = f"<!-- bench:a -->old a<!-- /bench:a -->{SECTION_B}"


@pytest.fixture
def folder(tmp_path: Path, monkeypatch) -> Path:
    """Return a folder for the documentation and the output, with fake charts."""
    monkeypatch.setattr(plan, "CACHE", tmp_path)
    monkeypatch.setattr(runner, "describe_machine", lambda _: "2 cores")
    monkeypatch.setattr(runner, "describe_commit", lambda: "abc1234")
    monkeypatch.setattr(runner, "_draw_chart", lambda *_: True)
    (tmp_path / "benchmarks/images").mkdir(parents=True)
    (tmp_path / MANUAL_PAGE).parent.mkdir(parents=True)
    for page in (RESULTS_PAGE, DETAILS_PAGE, MANUAL_PAGE):
        (tmp_path / page).write_text(DOCUMENT)
    for name in "ab":
        (tmp_path / f"bench-{name}.svg").touch()
    return tmp_path


def part(name: str, error: Exception | None = None) -> Part:
    def measure(_, results) -> None:
        results.add(Metric("load", "s"), "Python", 7)
        if error:
            raise error

    return Part(name, "title", measure)


def run(folder: Path, flags: str = "", error_of_b: Exception | None = None) -> tuple[int, str]:
    parts = [part("b", error_of_b), part("a")]
    code = runner.run(parts, [*flags.split(), f"--output={folder}"], project=folder)
    return code, (folder / RESULTS_PAGE).read_text()


def records(folder: Path) -> dict[str, dict]:
    lines = (folder / "results.jsonl").read_text().splitlines()
    return {record["part"]: record for record in map(json.loads, lines)}


def test_full_benchmark_run_updates_all_tables_and_charts(folder) -> None:
    code, document = run(folder)

    assert (0, 2) == (code, document.count("| load, s | Python | 7 |"))
    assert "old" not in document
    assert 2 == len(list((folder / "benchmarks/images").iterdir()))
    record = records(folder)["a"]
    assert ("", "abc1234", "2 cores") == (record["error"], record["commit"], record["machine"])


def test_each_table_states_the_rounds_that_were_run(folder, monkeypatch) -> None:
    async def run_round(contender, subject, _plan, results) -> None:
        results.add(Metric("failover", "s", subject), contender.name, 1)

    monkeypatch.setattr(failover, "_run_round", run_round)
    parts = [Part("a", "title", failover.PART.measure), part("b")]

    runner.run(parts, [f"--output={folder}"], project=folder)

    assert ["5", "1"] == re.findall(r"Rounds: (.*?),", (folder / RESULTS_PAGE).read_text())


@pytest.mark.parametrize("flags", ["--quick", "a", "--only python", "--rounds 1", "--pins 9"])
def test_partial_benchmark_run_leaves_the_documentation_alone(folder, flags) -> None:
    assert (0, DOCUMENT) == run(folder, flags)


@pytest.mark.parametrize("rounds", [2, 5])
def test_update_docs_replaces_only_the_selected_parts(folder, rounds) -> None:
    _, document = run(folder, f"a --update-docs --rounds {rounds}")

    assert "old a" not in document
    assert SECTION_B in document


@pytest.mark.parametrize("flags", ["--quick", "--only go", "--rounds 1", "--seconds 1"])
def test_update_docs_is_refused_for_a_reduced_run(folder, flags) -> None:
    with pytest.raises(SystemExit):
        run(folder, f"--update-docs {flags}")


def test_failed_part_does_not_count_and_the_others_do(folder, capsys) -> None:
    error = ExceptionGroup("tasks", [InvalidRun("the states differ")])

    code, document = run(folder, error_of_b=error)

    assert (1, True, False) == (code, SECTION_B in document, "old a" in document)
    assert "does not count. InvalidRun: the states differ" in capsys.readouterr().out
    assert ["b"] == [name for name, record in records(folder).items() if record["error"]]


def test_table_has_no_figure_of_an_earlier_run(folder) -> None:
    def run_with(*series: str) -> None:
        def measure(_, results) -> None:
            for name in series:
                results.add(Metric("load", "s"), name, len(series))

        parts = [Part("a", "title", measure, beside="Go")]
        runner.run(parts, [f"--output={folder}"], project=folder)

    run_with("Python", "Go")
    run_with("Python")

    assert ["1", "", ""] == section_rows((folder / RESULTS_PAGE).read_text(), "a")["load, s"]


def test_details_of_steps_go_to_the_page_of_the_benchmarks(folder) -> None:
    def measure(_, results) -> None:
        results.add(Metric("load", "s"), "Python", 7)
        results.add(Metric("load", "elections", is_detail=True), "Python", 2)

    parts = [Part("a", "title", measure, beside="Go"), part("b")]
    runner.run(parts, [f"--output={folder}"], project=folder)

    results, details = ((folder / page).read_text() for page in (RESULTS_PAGE, DETAILS_PAGE))
    assert "| load, s | 7 |  |" in results
    assert "During" not in results
    assert "| load | Python | 2 |\n\nCommit abc1234" in details
    assert "Measurement" not in details
    assert SECTION_B in details


def test_benchmark_part_that_is_left_out_keeps_its_table(folder, capsys) -> None:
    code, document = run(folder, error_of_b=LeftOut("needs root"))

    assert 0 == code
    assert SECTION_B in document
    assert "left out: needs root" in capsys.readouterr().out


@pytest.fixture
def with_headlines(folder, monkeypatch) -> None:
    """Show the row "load" of both parts in the manual and in the README."""
    monkeypatch.setattr(pages, "MANUAL_ROWS", dict.fromkeys("ab", "load, s"))
    monkeypatch.setattr(headlines, "OTHER_ROWS", {"A": ("a", "load, s"), "B": ("b", "load, s")})
    with (folder / MANUAL_PAGE).open("a") as manual:
        manual.write("<!-- bench:default-cluster --><!-- /bench:default-cluster -->")
    (folder / FIRST_PAGE).write_text("<!-- bench:headlines --><!-- /bench:headlines -->")


def run_against_go(folder: Path, name: str, ours: int, beside: str = "") -> None:
    def measure(_, results) -> None:
        load = Metric("load", "s")
        for value in (ours - 1, ours + 1):
            results.add(load, "Python", value)
        results.add(load, "Go", 6)
        results.add(Metric("other", "s"), "Python", 77)

    argv = [name, "--update-docs", f"--output={folder}"]
    runner.run([Part(name, "title", measure, beside=beside)], argv, project=folder)


@pytest.mark.usefixtures("with_headlines")
@pytest.mark.parametrize("beside", ["", "Go"])
def test_figure_stands_on_one_page(folder, beside) -> None:
    run_against_go(folder, "a", 3, beside)

    manual, results = ((folder / page).read_text() for page in (MANUAL_PAGE, RESULTS_PAGE))
    assert "| Measurement | Python | Go | Ratio to Go |\n" in manual
    assert "---: |\n| load, s | 3 (2-4) | 6 | 0.500x |\n\nCommit abc1234" in manual
    assert "load" not in results.replace("per load", "")
    assert "77" not in manual
    assert "| 77 |" in results
    assert "2-4" not in results


@pytest.mark.usefixtures("with_headlines")
def test_run_of_one_part_keeps_the_other_rows_of_the_readme(folder) -> None:
    run_against_go(folder, "a", 3)
    assert "| B |" not in (folder / FIRST_PAGE).read_text()

    run_against_go(folder, "b", 4, beside="Go")
    run_against_go(folder, "a", 5)

    rows = "| win | B | 4 (3-5) | 6 |\n| tie | A | 5 (4-6) | 6 |"
    assert rows in (folder / FIRST_PAGE).read_text()
