"""No file in ``changelog.d/`` is left out of the changelog."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import PROJECT


def _draft(project: Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "towncrier", "build", "--draft", "--version", "9"]
    return subprocess.run(command, cwd=project, capture_output=True, text=True)


def _flat(text: str) -> str:
    return " ".join(text.split())


def test_draft_of_the_changelog_has_every_fragment() -> None:
    draft = _draft(PROJECT)

    assert 0 == draft.returncode, draft.stderr
    fragments = {path.name: path.read_text() for path in (PROJECT / "changelog.d").iterdir()}
    assert [] == [
        name for name, text in fragments.items() if _flat(text) not in _flat(draft.stdout)
    ]


@pytest.mark.parametrize(("name", "is_built"), [(".gitkeep", True), ("a.changed.md", False)])
def test_changelog_is_built_without_fragments_but_not_with_an_unknown_type(
    tmp_path: Path, name: str, is_built: bool
) -> None:
    shutil.copy(PROJECT / "pyproject.toml", tmp_path)
    (tmp_path / "changelog.d").mkdir()
    (tmp_path / "changelog.d" / name).touch()

    draft = _draft(tmp_path)

    assert (is_built, is_built) == (draft.returncode == 0, name not in draft.stderr)
