"""The hand-written pages use the words of the glossary: Kubo is Kubo, and the daemon is ``raft-node daemon``."""

import re
from pathlib import Path
from typing import Final

import pytest

from docgen.pages import DOCS
from docgen.pages import PAGES as GENERATED
from tests.support.paths import PROJECT

_WRONG_WORDS: Final = re.compile(
    r"\b(?:IPFS|Kubo|Go|Kubo's) daemons?\b|\b(?:leavings|stocked|cramped|roomy)\b", re.IGNORECASE
)
_NOT_PROSE: Final = re.compile(r'(?ms)^```.*?^```|`[^`]*`|"[^"]*"|\]\([^)]*\)')
"""Code, quoted messages and the targets of links keep the words of the program."""
_KEPT_HEADINGS: Final = re.compile(
    r"(?m)^#+ (IPFS daemons that cannot reach each other|Checks that kill the IPFS daemon"
    r"|A full IPFS daemon|Clients of a Go daemon)$"
)
"""Other words would change the anchors of these headings, and break links to them."""
PAGES: Final = [
    page
    for page in (
        PROJECT / "README.md",
        PROJECT / "SECURITY.md",
        *sorted(PROJECT.glob("docs/**/*.md")),
    )
    if page not in {DOCS / name for name in GENERATED}
]


def wrong_words(text: str) -> list[str]:
    prose = _NOT_PROSE.sub("_", _KEPT_HEADINGS.sub("", text))
    return _WRONG_WORDS.findall(" ".join(prose.split()))


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(PROJECT)))
def test_page_uses_the_words_of_the_glossary(page: Path) -> None:
    assert [] == wrong_words(page.read_text())


def test_wrong_words_are_found_in_prose_but_not_in_code_or_messages() -> None:
    text = (
        "Start the IPFS\ndaemon, two Kubo daemons and a Go daemon on a roomy disk.\n"
        'Run `ipfs daemon` after "no IPFS daemon answers".\n```\nthe IPFS daemon is down\n```\n'
    )

    assert ["IPFS daemon", "Kubo daemons", "Go daemon", "roomy"] == wrong_words(text)
