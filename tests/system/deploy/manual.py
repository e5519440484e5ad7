"""The commands of ``docs/guide/deploy.md``, picked by section so that each platform gets only its own."""

import re

from tests.support.paths import PROJECT

PAGE = PROJECT / "docs/guide/deploy.md"


def blocks_of(heading):
    """Return the ``sh`` blocks below the second-level ``heading``, with those of its subsections."""
    section = PAGE.read_text().partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    blocks = re.findall(r"(?ms)^```sh\n(.*?)^```", section)
    assert blocks, f"{PAGE.name} has no commands below the heading {heading!r}"
    return blocks
