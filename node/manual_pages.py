"""Cites pages of the manual in messages. The wheel contains the manual, so the reader needs no clone."""

from pathlib import Path


def page_path(page: str) -> Path:
    """Return where a page such as ``docs/index.md`` is on this machine."""
    package = Path(__file__).parent
    installed = package / "manual"
    return (installed if installed.is_dir() else package.parent) / page


def page_for_clients(page: str) -> str:
    """Cite a page in a response. Its reader may be on another machine, where our paths mean nothing."""
    return f"{page} (`raft-node --help` says where the manual is)"


def describe_missing_package(error: ModuleNotFoundError) -> str:
    """Return the cure for an install that has left a dependency out, as ``pip --no-deps`` can."""
    return (
        f"this installation lacks the Python package {error.name}. Install raft-node again with the "
        f"commands of {page_path('docs/install.md')}"
    )
