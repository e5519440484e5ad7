"""Reads the rules of ``add --ignore`` and ``--ignore-rules-path``, which mean what they mean in git."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

import click
import gitmatch

MAX_FILE_BYTES: Final = 256 * 1024
MAX_RULE_BYTES: Final = 1024
_WILDCARDS: Final = (rb"(?:[^/\0]+/)*", rb"[^/\0]*")
"""The regular expressions that gitmatch writes for ``**/`` and for ``*``."""
_SPELLINGS: Final = (
    (rb"(^!?|/)\*{3,}", rb"\1**"),  # a/***/b is a/**/b.
    (rb"^(!?)/(?=\*\*(/| *\Z))", rb"\1"),  # /**/b is **/b.
    (rb"(?<![\[\\])(?<!\[[!^])\]-", rb"]\\-"),  # In [0-9]-b, the hyphen makes no range.
)
"""Forms that gitmatch 0.3 misreads, each with an equal form that it reads as git does."""


def matcher_of(files: Sequence[str], rules: Sequence[str]) -> Callable[[str, bool], bool]:
    """Return a function that tells whether a relative path, of a folder or not, is ignored.

    The last rule that matches decides, and ``rules`` follow those of ``files``. The function does not
    test a path's parents, so the caller must not enter an ignored folder. Raises click.UsageError.
    """
    lines = [line for file in files for line in _lines_of(file)]
    # As with git's --exclude, a rule on the command line is no comment: '#*#' matches backups of Emacs.
    lines += [("--ignore", re.sub(rb"^#", rb"\\#", os.fsencode(rule))) for rule in rules]
    patterns = [pattern for line in lines if (pattern := _pattern_of(*line))][::-1]

    def is_ignored(path: str, is_folder: bool) -> bool:  # noqa: FBT001 - the signature of a callback
        data = os.fsencode(path)
        return next((not each.negative for each in patterns if each.match(data, is_folder)), False)

    return is_ignored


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
