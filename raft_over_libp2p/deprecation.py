"""Warnings about deprecated forms. docs/guide/upgrading.md lists the forms."""

import inspect
import pkgutil
import warnings
from collections.abc import Callable, Mapping
from typing import Any, Final

_INNER_MODULES: Final = ("raft_over_libp2p.", "node.", "contextlib", "dataclasses")


def warn_deprecated(form: str, replacement: str) -> None:
    """Warn at the nearest caller outside of this project, because Python filters by that place."""
    frame, level = inspect.currentframe(), 1
    while frame is not None and frame.f_globals.get("__name__", "").startswith(_INNER_MODULES):
        frame, level = frame.f_back, level + 1
    warnings.warn(f"{form} is deprecated; use {replacement}", DeprecationWarning, stacklevel=level)


def moved_names(module: str, homes: Mapping[str, str]) -> Callable[[str], Any]:
    """Return a ``__getattr__`` for ``module`` that imports a name from its new home, and warns.

    ``homes`` maps each module to the names that moved there, separated by spaces.
    """

    def get(name: str) -> object:
        for home, names in homes.items():
            if name in names.split():
                warn_deprecated(f"{module}.{name}", f"{home}.{name}")
                return pkgutil.resolve_name(f"{home}:{name}")
        raise AttributeError(f"module {module!r} has no attribute {name!r}")

    return get
