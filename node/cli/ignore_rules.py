"""Reads the rules of ``add --ignore`` and ``--ignore-rules-path``, which mean what they mean in git."""

import json
import os
import re
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, TypeAlias

import click
import gitmatch

from node.api.upload_parts import first_of, rule_of
from node.cli.path_rules import Folders, Meant, path_test, places_of

MAX_FILE_BYTES: Final = 256 * 1024
MAX_RULE_BYTES: Final = 1024
_FLAG: Final = "--ignore"
_MAX_WARNINGS: Final = 20
_WILDCARDS: Final = (rb"(?:[^/\0]+/)*", rb"[^/\0]*")
"""The regular expressions that gitmatch writes for ``**/`` and for ``*``."""
_SPELLINGS: Final = (
    (rb"(^!?|/)\*{3,}", rb"\1**"),  # a/***/b is a/**/b.
    (rb"^(!?)/(?=\*\*(/| *\Z))", rb"\1"),  # /**/b is **/b.
    (rb"(?<![\[\\])(?<!\[[!^])\]-", rb"]\\-"),  # In [0-9]-b, the hyphen makes no range.
)
"""Forms that gitmatch 0.3 misreads, each with an equal form that it reads as git does."""
_Line: TypeAlias = tuple[str, "gitmatch.Pattern[bytes]"]
"""Where a rule was written, such as a file and a line number, and the compiled rule."""


class Rules:
    """The rules of ``files``, followed by ``rules``, for an upload of ``paths``. Raises click.UsageError."""

    def __init__(
        self, files: Sequence[str], rules: Sequence[str], paths: Sequence[str] = ()
    ) -> None:
        lines = [line for file in files for line in _lines_of(file)]
        # As with git's --exclude, a rule on the command line is no comment: '#*#' matches backups of Emacs.
        lines += [(_FLAG, re.sub(rb"^#", rb"\\#", os.fsencode(rule))) for rule in rules]
        found = [(place, pattern) for place, rule in lines if (pattern := _pattern_of(place, rule))]
        self._patterns = [pattern for _, pattern in reversed(found)]
        folders = Folders(paths)
        self._has_several_folders = folders.count > 1
        # With `add * --ignore secrets`, the user expects the rule to leave out one of several paths.
        self._given = _given_paths_by_rule(found, paths) if paths[1:] else {}
        suspects = (_Suspect.of(*line, folders) for line in found if _key(line) not in self._given)
        self._suspects = list(filter(None, suspects))

    def is_ignored(self, path: str, is_folder: bool) -> bool:  # noqa: FBT001 - the signature of a callback
        """Tell whether a relative path is ignored. The last rule that matches decides.

        The path's parents are not tested, so the caller must not enter an ignored folder.
        """
        data = os.fsencode(path)
        matches = (not each.negative for each in self._patterns if each.match(data, is_folder))
        is_ignored = next(matches, False)
        for suspect in self._suspects:
            suspect.see(path, is_folder=is_folder, is_ignored=is_ignored)
        return is_ignored

    def warnings(self) -> list[str]:
        """Return a warning for each rule that cannot do what was meant. Call this after the walk."""
        texts = [
            f"{place}: the rule {rule!r} matches {first_of(paths)}, but a rule "
            "never leaves out a PATH of the command. Remove that PATH, or add the folder above it"
            for (place, rule), paths in self._given.items()
        ]
        note = ", which applies to each folder that you add" * self._has_several_folders
        texts += [each.warning() + note for each in self._suspects if each.is_mistake]
        if rest := texts[_MAX_WARNINGS:]:
            return [*texts[:_MAX_WARNINGS], f"{len(rest)} more rules are paths, and match nothing"]
        return texts


def _key(line: _Line) -> tuple[str, str]:
    return line[0], os.fsdecode(line[1].pattern)


def _given_paths_by_rule(
    lines: Sequence[_Line], paths: Sequence[str]
) -> dict[tuple[str, str], list[str]]:
    """Return the ``paths`` that each rule seems to leave out, by their last names or as whole paths."""
    tests = [
        (line, path_test(rule))
        for line in reversed(lines)
        # Users write the rule * before exceptions such as !*.txt. It is not meant to match the paths.
        if (rule := _key(line)[1].removeprefix("!")).strip("*/")
    ]
    found: dict[tuple[str, str], list[str]] = {}
    for path in paths:
        name, is_folder, places = os.fsencode(Path(path).name), Path(path).is_dir(), places_of(path)
        matches = (
            line for line, test in tests if line[1].match(name, is_folder) or any(map(test, places))
        )
        if (line := next(matches, None)) and not line[1].negative:
            found.setdefault(_key(line), []).append(path)
    return found


@dataclass(slots=True)
class _Suspect:
    """A rule that looks like a path. It is no mistake if it matches, as ``app/tests`` may in ``app``."""

    place: str
    pattern: gitmatch.Pattern[bytes]
    meant: Meant
    right: gitmatch.Pattern[bytes]
    has_matched: bool = False
    has_missed: bool = False
    """Whether the suggested rule, ``right``, would have changed what the upload contains."""

    @classmethod
    def of(cls, place: str, pattern: gitmatch.Pattern[bytes], folders: Folders) -> _Suspect | None:
        rule = os.fsdecode(pattern.pattern).removeprefix("!")
        meant = folders.meant_by(rule, is_from_file=place != _FLAG)
        if meant and meant.below and (right := _like(pattern, f"/{meant.below}")):
            return cls(place, pattern, meant, right)
        return None

    def see(self, path: str, *, is_folder: bool, is_ignored: bool) -> None:
        data = os.fsencode(path)
        # The advice must escape a name such as [id].js, and must not end the name of a link with a slash.
        if path == self.meant.below:
            exact = replace(self.pattern, dir_only=self.pattern.dir_only and is_folder)
            self.right = _like(exact, rule_of(path)) or self.right
        self.has_matched |= self.pattern.match(data, is_folder)
        self.has_missed |= is_ignored == self.right.negative and self.right.match(data, is_folder)

    @property
    def is_mistake(self) -> bool:
        return not self.has_matched and (self.meant.is_certain or self.has_missed)

    def warning(self) -> str:
        rule, right = (os.fsdecode(each.pattern) for each in (self.pattern, self.right))
        advice = f"--ignore {shlex.quote(right)}" if self.place == _FLAG else right
        return (
            f"{self.place}: the rule {rule!r} matches nothing, because rules are relative to the "
            f"folder that you add. Replace it with {advice}"
        )


def _like(pattern: gitmatch.Pattern[bytes], rule: str) -> gitmatch.Pattern[bytes] | None:
    """Return ``rule`` with the ``!`` and the final slash of ``pattern``, or None if that is not valid."""
    try:
        return _pattern_of("", os.fsencode("!" * pattern.negative + rule + "/" * pattern.dir_only))
    except click.UsageError:
        return None


def _lines_of(file: str) -> Iterator[tuple[str, bytes]]:
    """Yield the place of each line for an error message, and the line in UTF-8."""
    try:
        with Path(file).open("rb") as opened:
            data = opened.read(MAX_FILE_BYTES + 1)
        if len(data) > MAX_FILE_BYTES:
            raise click.UsageError(f"{file!r} is too large for rules: over {MAX_FILE_BYTES} bytes")
        data = data.decode(json.detect_encoding(data)).encode()
    except OSError as error:
        raise click.UsageError(f"cannot read the rules in {file!r}: {error.strerror}") from error
    except UnicodeError as error:
        raise click.UsageError(f"{file!r} is not UTF-8 or UTF-16; save it as UTF-8") from error
    # A rule may contain a CR, as the usual rule for the folder icons of macOS does.
    for number, line in enumerate(re.split(rb"\r?\n|\r\Z" if b"\n" in data else rb"\r", data), 1):
        yield f"{file!r}, line {number}", line


def _pattern_of(place: str, rule: bytes) -> gitmatch.Pattern[bytes] | None:
    """Return None for an empty line or a comment."""
    if len(rule) > MAX_RULE_BYTES:
        raise click.UsageError(f"{place}: a rule may have at most {MAX_RULE_BYTES} bytes")
    spelled = rule
    for misread, equal in _SPELLINGS:
        spelled = re.sub(misread, equal, spelled)
    try:
        found = gitmatch.pattern2regex(spelled)
    except gitmatch.InvalidPatternError as error:
        raise click.UsageError(
            f"{place}: {os.fsdecode(rule)!r} is not a valid rule. Check its [...], "
            "and write \\[ or \\\\ to match a [ or a \\"
        ) from error
    return replace(found, regex=_atomic(found.regex, _WILDCARDS)).compile() if found else None


def _atomic(regex: bytes, wildcards: Sequence[bytes]) -> bytes:
    """Let each wildcard but the last keep its shortest match, as ``fnmatch`` does.

    The same paths match. Otherwise, backtracking in a rule such as ``*a*a*a*a*a*a*b`` could take days.
    """
    if not wildcards:
        return regex
    first, *rest = (_atomic(piece, wildcards[1:]) for piece in regex.split(wildcards[0]))
    middle = b"".join(b"(?>%s?%s)" % (wildcards[0], piece) for piece in rest[:-1])
    return first + middle + (wildcards[0] + rest[-1] if rest else b"")
