"""Recognises an ignore rule that is written as a path, and finds the rule that was meant.

A rule is relative to the uploaded folder. So ``site/secrets`` matches nothing in ``add -r site``, although
the shell completes that path, and ``add`` prints it.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

_DOTS: Final = frozenset({"", ".", ".."})


class Meant(NamedTuple):
    """What a rule that looks like a path stands for."""

    below: str
    """The rest of the rule after the folder, without slashes at its ends."""
    is_certain: bool
    """Whether the rule cannot have been meant as it stands."""


class Folders:
    """The folders that the user has given."""

    def __init__(self, paths: Sequence[str]) -> None:
        self._paths = [Path(path) for path in paths if os.path.isdir(path)]  # noqa: PTH112 - raises no error
        # The shell's $PWD keeps the links through which the user has entered the working directory.
        shell = Path(os.environ.get("PWD", ""))
        self._places = {
            place
            for path in self._paths
            for place in (_absolute(path), _absolute(shell / path), path.resolve())
        }
        self._names = {place.name for place in self._places}
        self._entries = set[str]()
        for path in self._paths:
            with suppress(OSError):  # The upload names that error.
                self._entries.update(entry.name for entry in path.iterdir())

    def meant_by(self, rule: str, *, is_from_file: bool) -> Meant | None:
        """Return None if ``rule``, which has no leading ``!``, does not look like a path.

        No place that the rule names is looked at, because it may be a dead mount.
        """
        text = rule.rstrip("/ ")
        if "/" not in text or not self._paths:
            return None
        expanded = os.path.expandvars(os.path.expanduser(text))  # noqa: PTH111 - raises no error
        first = text.lstrip("/").partition("/")[0]
        # Files of rules are often shared between folders, so only a full path is a sure mistake there.
        is_certain = (expanded.startswith("/") or not is_from_file) and (
            first in _DOTS or first not in self._entries
        )
        names = expanded.split("/")
        cuts = [("/".join(names[:end]) or "/", names[end:]) for end in range(1, len(names))]
        cuts = [(start, rest) for start, rest in cuts if ".." not in rest and "*" not in start]
        for start, rest in cuts:
            if start != "/" and (_absolute(start) in self._places or start in self._names):
                return Meant(_joined(rest), is_certain)
        if _DOTS.intersection(text.removeprefix("/").split("/")) and ".." not in names:
            return Meant(_joined(names), is_certain)
        for start, rest in cuts:  # The path may lead to the folder through a link.
            if Path(start).name in self._names:
                return Meant(_joined(rest), is_certain=False)
        return None


def _absolute(path: str | Path) -> Path:
    return Path(os.path.abspath(path))  # noqa: PTH100 - resolve() would look at the path


def _joined(names: Sequence[str]) -> str:
    return "/".join(name for name in names if name not in _DOTS)
