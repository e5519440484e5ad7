"""Lets an HTTP handler add details to the log line about its request."""

from dataclasses import dataclass, field
from typing import Final

from starlette.types import Scope

from node.escaping import json_text

_MAX_SUBJECTS: Final = 8
_MAX_SUBJECT_CHARS: Final = 200
NOTES: Final = "notes"
"""The key of a request's ``Notes`` in its ASGI scope."""


@dataclass(slots=True)
class Notes:
    """The CIDs or peers that a request changes, and the number of its list's lines that failed."""

    subjects: list[str] = field(default_factory=list)
    subject_count: int = 0
    failed_lines: int = 0


def note_subject(scope: Scope, *texts: str) -> None:
    """Add ``texts`` to the log line of the request ``scope``.

    A handler passes the CIDs or peers that it changes, if the URL's path does not show them.
    """
    notes: Notes = scope.setdefault(NOTES, Notes())
    notes.subject_count += len(texts)
    shown = texts[: _MAX_SUBJECTS - len(notes.subjects)]
    notes.subjects += (json_text(text[:_MAX_SUBJECT_CHARS]) for text in shown)


def note_failed_lines(scope: Scope, count: int) -> None:
    """Add ``count`` failures to the log line of a request whose body has one pin on each line.

    Such a request gets status 200 even if some of its pins fail, so the status alone would hide them.
    """
    scope.setdefault(NOTES, Notes()).failed_lines += count
