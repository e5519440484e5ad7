"""How the README sorts the recorded figures into wins, ties and losses."""

import re

import pytest

from benchmarks.headlines import OTHER_ROWS, headlines
from benchmarks.report import Table, markdown

HEADER = ["Measurement", "Python", "Go"]


def outcomes(sections: dict[str, list[list[str]]]) -> list[tuple[str, str]]:
    """Return the outcome and the label of each row, for a manual with the tables ``sections``."""
    manual = ""
    for part in {"default-cluster", *(part for part, _ in OTHER_ROWS.values())}:
        lines = sections.get(part, [HEADER])
        table = markdown(Table("<" * len(lines[0]), lines))
        manual += f"<!-- bench:{part} -->\n{table}\n<!-- /bench:{part} -->\n"
    return re.findall(r"(?m)^\| ([a-z ]+) \| (.*?) \|", headlines(manual))


@pytest.mark.parametrize(
    ("title", "ours", "theirs", "outcome"),
    [
        ("load, s", "1 (0.9-1.1)", "2 (1.9-2.1)", "win"),
        ("load, s", "10 (9-11)", "2 (1.9-2.1)", "loss"),
        ("load, pins/s", "1 (0.9-1.1)", "2 (1.9-2.1)", "loss"),
        ("load, pins/s", "10 (9-11)", "2 (1.9-2.1)", "win"),
        pytest.param("load, s", "1 (1-1.8)", "2 (1.7-2)", "tie", id="overlap"),
        pytest.param("load, s", "2 (1.7-2)", "1 (1-1.8)", "tie", id="overlap-behind"),
        pytest.param("load, s", "1 (1-1.7)", "2 (1.7-2)", "tie", id="ranges-touch"),
        pytest.param("load, s", "100 (100-100)", "120 (120-120)", "tie", id="noise"),
        pytest.param("load, s", "100 (100-100)", "121 (121-121)", "win", id="above-noise"),
        pytest.param("load, s", "2 (1-3)", "60", "win", id="one-round"),
        ("load, s", "0", "0", "tie"),
        ("load, s", "failed", "2", "loss"),
        ("load, s", "2", "failed", "not compared"),
        ("load, s", "2", "", "not compared"),
    ],
)
def test_row_is_a_win_or_a_loss_only_beyond_ranges_and_noise(title, ours, theirs, outcome) -> None:
    assert [(outcome, title)] == outcomes({"default-cluster": [HEADER, [title, ours, theirs]]})


def test_default_cluster_comes_first_with_wins_then_ties_then_losses() -> None:
    default = [HEADER, ["a, s", "9", "1"], ["b, s", "1", "1"], ["c, s", "1", "9"]]
    raft = [HEADER, ["64 in flight, commits/s", "9", "1"]]

    assert [
        *[("win", "c, s"), ("tie", "b, s"), ("loss", "a, s")],
        ("win", "Raft alone, 64 writers, commits/s"),
    ] == outcomes({"default-cluster": default, "raft": raft})


def test_million_pins_are_shown_only_if_one_table_has_both_programs() -> None:
    memory = "peak resident memory of a peer, MB"
    apart = [["Measurement", "Python"], [memory, "1"], ["Measurement", "Go"], [memory, "9"]]

    assert [] == outcomes({"large-pinset": apart})
    assert [("win", "a million pins: peak memory of a peer, MB")] == outcomes(
        {"large-pinset": [HEADER, [memory, "1", "9"]]}
    )
