"""Tests of the settings that are selected for the matrix."""

import ast
from itertools import product
from pathlib import Path

import pytest

from tests.system.interop.matrix.pairwise import cover_pairs, pairs_of
from tests.system.interop.matrix.settings import AXES, CASES, Setting, setting_in_ci, settings_of


def _rows() -> list[tuple[str, ...]]:
    return [
        (case, s.composition, s.release, s.security, s.dialler)
        for case in CASES
        for s in settings_of(case, is_full=False)
    ]


def test_every_case_meets_every_value_of_every_axis_and_these_meet_one_another() -> None:
    all_pairs = set().union(*map(pairs_of, product(CASES, *AXES.values())))

    assert all_pairs == set().union(*map(pairs_of, _rows()))


@pytest.mark.parametrize("axis", AXES)
def test_ci_runs_every_value_of_an_axis(axis: str) -> None:
    assert set(AXES[axis]) == {getattr(setting_in_ci(case), axis) for case in CASES}


def test_the_chosen_settings_are_few() -> None:
    """Each case must run with each composition, so fewer settings than ``fewest`` are impossible."""
    fewest = len(CASES) * len(AXES["composition"])

    assert fewest <= len(_rows()) <= fewest * 1.2


def test_the_full_matrix_has_every_combination_once() -> None:
    settings = settings_of(CASES[0], is_full=True)

    assert 4 * 2 * 2 * 2 == len(settings) == len(set(settings))


def test_the_cases_are_the_tests_that_run_in_a_setting() -> None:
    tests = {
        test.name
        for file in Path(__file__).parent.glob("test_*.py")
        for test in ast.parse(file.read_text()).body
        if isinstance(test, ast.AsyncFunctionDef) and test.name.startswith("test_")
        if "mixed" in (argument.arg for argument in test.args.args)
    }

    assert set(CASES) == tests


def test_a_setting_is_named_by_its_values() -> None:
    assert "G2P1 1.6.0 tls go-dials" == str(Setting("G2P1", "1.6.0", "tls", "go"))


@pytest.mark.parametrize(
    "axes",
    [
        {"a": ["1"], "b": ["2"]},
        {"a": ["1", "2"], "b": ["3", "4", "5"], "c": ["6", "7"]},
        {"a": ["x", "y"], "b": ["x", "y"], "c": ["x", "y"], "d": ["x", "y"]},
    ],
)
def test_rows_cover_all_pairs_and_are_the_same_each_time(axes: dict[str, list[str]]) -> None:
    rows = cover_pairs(axes)

    wanted = set().union(*map(pairs_of, product(*axes.values())))
    assert wanted == set().union(*map(pairs_of, rows))
    assert rows == cover_pairs(axes)
