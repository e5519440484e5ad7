"""Keeps libraries from importing what no command uses. Imports take most of a short command's time."""

import importlib
import sys
from typing import Final

_EVENT_LOOPS: Final = ("trio", "anyio")


def skip_httpx_command_line() -> None:
    """Make httpx import without its own command line, which needs rich and pygments."""
    _hide("httpx._main")


def import_blocking_httpcore() -> None:
    """Import httpcore, which sends the requests of httpx, as if no event loop were installed.

    httpx can then make only blocking calls in this process. Other code can still import trio. If the
    process has imported trio already, this function changes nothing.
    """
    if sys.modules.keys().isdisjoint(_EVENT_LOOPS):
        for name in _EVENT_LOOPS:
            _hide(name)
        try:
            importlib.import_module("httpcore")
        finally:
            for name in _EVENT_LOOPS:
                del sys.modules[name]


def _hide(module: str) -> None:
    """Make the import of ``module`` raise ImportError, unless it is imported already."""
    sys.modules.setdefault(module, None)  # type: ignore[arg-type]
