"""Writes the generated pages."""

from docgen.pages import DOCS, PAGES

for name, render in PAGES.items():
    (DOCS / name).write_text(render(), encoding="utf-8", newline="\n")
