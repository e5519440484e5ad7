"""The parts of a Markdown page. Each function returns a block without a line break at its end."""

import re
from collections.abc import Iterable, Sequence


def page(title: str, source: str, blocks: Iterable[str]) -> str:
    """Return a whole page. Empty blocks are left out."""
    note = f"<!-- `make reference` generates this page from {source}. Do not edit it. -->"
    return "\n\n".join([f"# {title}", note, *filter(None, blocks)]) + "\n"


def table(columns: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table, or an empty text if there are no rows."""
    lines = [_row(row) for row in rows]
    return "\n".join([_row(columns), _row(["---"] * len(columns)), *lines]) if lines else ""


def _row(cells: Sequence[str]) -> str:
    return "| " + " | ".join(one_line(cell).replace("|", r"\|") for cell in cells) + " |"


def one_line(text: str) -> str:
    """Return ``text`` with single spaces between its words."""
    return " ".join(text.split())


def link(text: str, heading: str) -> str:
    """Return a link to a heading on the same page, with the anchor that GitHub and MyST give it."""
    anchor = re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")
    return f"[{text}](#{anchor})"
