"""Writes the generated pages."""

from __future__ import annotations

from docgen.pages import PAGES, REFERENCE

for name, render in PAGES.items():
    (REFERENCE / name).write_text(render(), encoding="utf-8", newline="\n")
