"""Which pairs of members ``status`` names as unable to connect."""

import pytest

from node.monitoring.connections import unconnected_pairs, unconnected_problems

HUB = {"a": True, "b": True}


@pytest.mark.parametrize(
    ("reports", "pairs"),
    [
        pytest.param(
            {"h": HUB, "a": {"b": False}, "b": {"a": False}}, [["a", "b"]], id="both say so"
        ),
        pytest.param({"h": HUB, "b": {"a": False}}, [["a", "b"]], id="one gave no report"),
        pytest.param({"h": HUB}, [], id="none gave a report"),
        pytest.param({"h": HUB, "a": {"b": False}, "b": {}}, [], id="one has just started"),
        pytest.param({"h": HUB, "a": {"b": False}, "b": {"a": True}}, [], id="just connected"),
        pytest.param({"h": {"a": True, "b": False}, "a": {"b": False}}, [], id="one is down"),
        pytest.param({"h": {"x": True}, "a": {"x": False}}, [], id="no member"),
    ],
)
def test_a_pair_is_named_only_if_both_run_and_no_report_disagrees(reports, pairs):
    assert unconnected_pairs("abh", reports) == pairs


def test_many_pairs_are_counted():
    problems = unconnected_problems([["a", "b"]] * 40, {"a": "東京", "b": "Köln"})

    assert problems[0] == "東京 and Köln cannot connect to each other"
    assert problems[6:] == ["40 pairs of members cannot connect; `status --json` lists all"]
