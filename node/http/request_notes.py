"""Lets a handler add to the line that the log gets about its request."""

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
    """What a handler knows about its request."""

    subjects: list[str] = field(default_factory=list)
    subject_count: int = 0
    failed_lines: int = 0


def note_subject(scope: Scope, *texts: str) -> None:
    """Log this request as a change of ``texts``, which are CIDs or members that its path does not name."""
    notes: Notes = scope.setdefault(NOTES, Notes())
    notes.subject_count += len(texts)
    shown = texts[: _MAX_SUBJECTS - len(notes.subjects)]
    notes.subjects += (json_text(text[:_MAX_SUBJECT_CHARS]) for text in shown)


def note_failed_lines(scope: Scope, count: int) -> None:
    """Count lines of a list that are not known to be done. The response has status 200 all the same."""
    scope.setdefault(NOTES, Notes()).failed_lines += count
