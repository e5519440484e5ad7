"""Links, anchors and source paths in the documents exist, and so do the pages that the code names."""

import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Final

import pytest

from tests.support.paths import PROJECT

PAGES: Final = sorted(
    page
    for pattern in ("*.md", "docs/**/*.md", "benchmarks/*.md", "node/*/README.md", "tests/**/*.md")
    for page in PROJECT.glob(pattern)
)
_FOLDERS: Final = (
    "benchmarks", "docgen", "docs", "examples", "keys", "node", "packaging", "pinstate",
    "raft_over_libp2p", "requirements", "tests",
)  # fmt: skip
_FENCED: Final = re.compile(r"^```.*?^```", re.DOTALL | re.MULTILINE)
_LINK: Final = re.compile(r"\]\((?!\w+:)([^)\s]+)\)")
_FULL_PATH: Final = re.compile(rf"(?<![\w/.$-])(?:{'|'.join(_FOLDERS)})/[\w/.-]*[\w/]")
_CREATED_BY_USERS: Final = {"packaging/.env"}
_MODULE: Final = re.compile(r"`(\w+/[\w/]+\.py)`")
_PAGE_IN_CODE: Final = re.compile(r"\b(?:benchmarks|docs|tests)/[\w/-]+\.md(?:#[\w-]+)?")


@cache
def anchors(page: Path) -> set[str]:
    """Return the anchors that GitHub and MyST give to the headings of ``page``."""
    headings = re.findall(r"(?m)^#+ (.+)$", _FENCED.sub("", page.read_text()))
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def is_target(link: str, page: Path) -> bool:
    """Return whether the relative ``link`` in ``page`` leads to a file, and to a heading in it."""
    path, _, anchor = link.partition("#")
    target = page.parent / path if path else page
    return target.exists() and (not anchor or anchor in anchors(target))


def broken_references(page: Path) -> Iterator[str]:
    text = page.read_text()
    yield from (link for link in _LINK.findall(_FENCED.sub("", text)) if not is_target(link, page))
    paths = (path for path in _FULL_PATH.findall(text) if path not in _CREATED_BY_USERS)
    yield from (path for path in paths if not (PROJECT / path).exists())
    for module in _MODULE.findall(text):
        if not any((PROJECT / base / module).exists() for base in ("", "raft_over_libp2p", "node")):
            yield module


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(PROJECT)))
def test_links_and_source_paths_of_a_page_exist(page: Path) -> None:
    assert [] == list(broken_references(page))


def test_pages_that_the_code_names_exist() -> None:
    files = [PROJECT / "Makefile", *filter(Path.is_file, PROJECT.glob("packaging/**/*"))]
    files = [file for file in files if file.suffix != ".pyc"]  # An install compiles the build hook.
    files += [file for folder in _FOLDERS for file in (PROJECT / folder).rglob("*.py")]
    named = {link for file in files for link in _PAGE_IN_CODE.findall(file.read_text())}

    assert named
    assert [] == sorted(link for link in named if not is_target(link, PROJECT / "README.md"))


def test_missing_file_heading_and_module_are_found(tmp_path: Path) -> None:
    page = tmp_path / "page.md"
    page.write_text(
        "# A peer's `key`\n"
        "[a](#a-peers-key) [b](page.md#gone) [c](gone.md) [d](https://example.org/gone.md)\n"
        "`pytest tests/unit/raft_over_libp2p/core tests/gone`, `core/leader.py`, `core/gone.py`\n"
    )

    assert ["page.md#gone", "gone.md", "tests/gone", "core/gone.py"] == [*broken_references(page)]
