"""Recognises an ignore rule that is written as a path, and finds the rule that was meant.

A rule is relative to the uploaded folder. So ``site/secrets`` matches nothing in ``add -r site``, although
the shell completes that path, and ``add`` prints it.
"""

import fnmatch
import os
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

_DOTS: Final = frozenset({"", ".", ".."})


class Meant(NamedTuple):
    """What a rule that looks like a path stands for."""

    below: str
    """The rest of the rule after the folder, without slashes at its ends."""
    is_certain: bool
    """True if the rule needs a warning even if the corrected rule matches nothing either."""


class Folders:
    """The folders that the user has given."""

    def __init__(self, paths: Sequence[str]) -> None:
        self._paths = [Path(path) for path in paths if os.path.isdir(path)]  # noqa: PTH112 - raises no error
        self._places = {place for path in self._paths for place in places_of(path)}
        self.count = len(self._paths)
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
        expanded = _expanded(text)
        first = text.lstrip("/").partition("/")[0]
        can_match = first in self._entries
        # A file of rules often serves several folders, so a relative path in it may match in another one.
        is_lenient = is_from_file and not expanded.startswith("/")
        if is_lenient and can_match:
            return None
        is_certain, names = not (is_lenient or can_match), expanded.split("/")
        cuts = [("/".join(names[:end]) or "/", names[end:]) for end in range(1, len(names))]
        cuts = [(start, rest) for start, rest in cuts if ".." not in rest]
        for start, rest in cuts:
            if start != "/" and (_absolute(start) in self._places or start in self._names):
                return Meant(_joined(rest), is_certain)
        if _DOTS.intersection(text.removeprefix("/").split("/")) and ".." not in names:
            return Meant(_joined(names), is_certain)
        for start, rest in cuts:  # A link or a wildcard may lead to the folder.
            if Path(start).name in self._names and not is_lenient:
                return Meant(_joined(rest), is_certain=False)
        return None


def path_test(rule: str) -> Callable[[Path], bool]:
    """Return a function that tells whether ``rule``, read as a shell reads it, names an absolute path."""
    named = _absolute(_expanded(rule))
    matches, depth = re.compile(fnmatch.translate(str(named))).match, len(named.parts)
    return lambda path: len(path.parts) == depth and (path == named or bool(matches(str(path))))


def places_of(path: str | Path) -> set[Path]:
    """Return the absolute paths under which a user may know ``path``."""
    # The shell's $PWD keeps the links through which the user has entered the working directory.
    shell = Path(os.environ.get("PWD", ""))
    return {_absolute(path), _absolute(shell / path), Path(os.path.realpath(path))}


def _expanded(text: str) -> str:
    return os.path.expandvars(os.path.expanduser(text))  # noqa: PTH111 - raises no error


def _absolute(path: str | Path) -> Path:
    try:
        return Path(os.path.abspath(path))  # noqa: PTH100 - resolve() would look at the path
    except OSError:  # The working directory was removed. An upload of a full path still works.
        return Path(path)


def _joined(names: Sequence[str]) -> str:
    return "/".join(name for name in names if name not in _DOTS)
