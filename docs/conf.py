"""Settings of Sphinx. ``make docs`` builds the Markdown files of the whole project."""

project = "raft-over-libp2p"
root_doc = "docs/index"
include_patterns = [
    "*.md",
    "docs/**",
    "*/README.md",
    "node/**.md",
    "benchmarks/*.md",
    "tests/**.md",
]
exclude_patterns = [".*", "build"]
extensions = ["myst_parser"]
myst_heading_anchors = 3
html_theme = "sphinx_rtd_theme"
html_show_copyright = False
html_static_path = ["tables.css"]
html_css_files = ["tables.css"]
