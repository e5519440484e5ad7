"""The test tree keeps the shape that docs/internals/testing.md describes."""

import grimp
import pytest

from tests.support.paths import PROJECT

TESTS = PROJECT / "tests"


@pytest.fixture(scope="module")
def imports() -> list[tuple[str, str]]:
    """Each module of the tests, paired with each module of the tests that it imports."""
    graph = grimp.build_graph("tests", cache_dir=None)
    pairs = [
        (module, imported)
        for module in sorted(graph.modules)
        for imported in graph.find_modules_directly_imported_by(module)
    ]
    assert ("tests.project.test_layout", "tests.support.paths") in pairs
    return pairs


def test_each_folder_of_unit_tests_mirrors_a_package() -> None:
    unit = TESTS / "unit"
    folders = {file.parent.relative_to(unit) for file in unit.rglob("test_*.py")}

    assert [] == [folder for folder in folders if not (PROJECT / folder / "__init__.py").exists()]


def test_no_module_imports_a_test_file(imports) -> None:
    assert [] == [pair for pair in imports if ".test_" in pair[1] or ".conftest" in pair[1]]


def test_support_imports_no_suite(imports) -> None:
    of_support = [pair for pair in imports if pair[0].startswith("tests.support")]

    assert [] == [pair for pair in of_support if not pair[1].startswith("tests.support")]
