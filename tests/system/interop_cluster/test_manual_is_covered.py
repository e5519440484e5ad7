"""Each section of the operator's manual has a test with real content, or is known to need none."""

from __future__ import annotations

import importlib
import re
from pathlib import Path

from tests.support.paths import PROJECT

_HERE = Path(__file__).parent
_DOCS = PROJECT / "docs"
_PAGES = (
    "founding.md",
    "members.md",
    "content.md",
    "access.md",
    "backup.md",
    "lost-folders.md",
    "migration.md",
    "state.md",
    "staging.md",
    "from-crdt.md",
)
_PROCEDURES_OF_OTHER_PAGES = {
    "deployment.md": {"Settings", "Wide networks"},
    "monitoring.md": {"Status and web page"},
    "pin-lists.md": {"Forms"},
    "troubleshooting.md": {"Different pinsets"},
    "upgrading.md": {"Restarting and upgrading"},
}
_WITHOUT_PROCEDURE = {
    "What a peer does",
    "Limits of a list of founders",
    "The member file",
    "The cluster's ID",
    "What this costs",
    "What cannot be detected",
    "What is migrated",
    "What is refused",
    "Refused settings",
    "Files and their owners",
    "Who can read the content",
    "Why it is safe",
    "Time and space",
    "Many members",
    "Room for a new copy",
    "The order of pins, and long queues",
    "Work on the whole pinset",
}


def _headings(page: str) -> list[str]:
    return re.findall(r"(?m)^##+ (.+)$", (_DOCS / page).read_text())


def test_every_procedure_of_the_manual_is_named_by_a_test() -> None:
    sections = [heading for page in _PAGES for heading in _headings(page)]
    for page, procedures in _PROCEDURES_OF_OTHER_PAGES.items():
        sections += procedures.intersection(_headings(page))
    named = {
        heading
        for file in _HERE.glob("test_manual_*.py")
        for name, test in vars(importlib.import_module(f"{__package__}.{file.stem}")).items()
        if name.startswith("test_")
        for heading in getattr(test, "procedures", ())
    }

    assert sorted(named | _WITHOUT_PROCEDURE) == sorted(set(sections))
