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
extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx.ext.napoleon"]
myst_heading_anchors = 3
autodoc_default_options = {"members": True}
autodoc_member_order = "bysource"
python_use_unqualified_type_names = True
autodoc_preserve_defaults = True
html_theme = "sphinx_rtd_theme"
html_show_copyright = False
html_static_path = ["tables.css"]
html_css_files = ["tables.css"]
