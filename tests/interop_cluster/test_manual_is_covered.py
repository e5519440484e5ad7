"""Each section of the operator's manual has a test with real content, or is known to need none."""

from __future__ import annotations

import importlib
import re
from pathlib import Path

_HERE = Path(__file__).parent
_PAGES = ("operations.md", "lost-folders.md", "migration.md")
_WITHOUT_PROCEDURE = {
    "Error messages",
    "What a peer does",
    "The member file",
    "The cluster's ID",
    "What this costs",
    "What cannot be detected",
    "What is migrated",
    "What is refused",
    "Why it is safe",
    "Time and space",
}


def test_every_procedure_of_the_manual_is_named_by_a_test() -> None:
    manual = "".join((_HERE.parents[1] / "docs" / page).read_text() for page in _PAGES)
    named = {
        heading
        for file in _HERE.glob("test_manual_*.py")
        for name, test in vars(importlib.import_module(f"{__package__}.{file.stem}")).items()
        if name.startswith("test_")
        for heading in getattr(test, "procedures", ())
    }

    assert sorted(named | _WITHOUT_PROCEDURE) == sorted(re.findall(r"(?m)^##+ (.+)$", manual))
