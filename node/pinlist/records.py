"""What the parsers of all forms have in common: their options, their result and their error."""

from dataclasses import dataclass
from datetime import tzinfo
from enum import StrEnum
from typing import Any, Literal, NamedTuple

from node.errors import ExitCode, NodeError
from node.escaping import escape_controls
from node.pinlist.limits import MAX_SHOWN_CHARS


class PinListError(NodeError):
    """A list is malformed or ambiguous. The message names the line, the cause and the fix."""

    exit_code = ExitCode.USAGE

    def __init__(self, line: int, problem: object) -> None:
        super().__init__(escape_controls(f"line {line}: {problem}. Nothing was changed."))


@dataclass(frozen=True, slots=True, kw_only=True)
class Dialect:
    """The user's hints on how to read a list. The reader detects a missing form or encoding, or fails."""

    form: Literal["plain", "ipfs-pin-ls", "ipfs-add-w", "csv"] | None = None
    encoding: str | None = None
    date_order: Literal["dmy", "mdy"] | None = None
    time_zone: tzinfo | None = None
    """The time zone for times that have none.

    If None, such times are read as UTC, and the user gets a note.
    """


class Form(StrEnum):
    """The file formats of a pin list. Each value is the text that the command prints after "read as:"."""

    PLAIN = "CIDs with optional names"
    PATHS = "IPFS paths or URLs"
    KUBO_LS = "output of `ipfs pin ls`"
    KUBO_ADD = "output of `ipfs add`"
    KUBO_PIN_ADD = "output of `ipfs pin add`"
    KUBO_REMOTE = "output of `ipfs pin remote ls`"
    CTL_LS = "output of `ipfs-cluster-ctl pin ls`"
    OWN_TABLE = "table of `raft-node pin ls`"
    JSON = "pins in JSON"
    SERVICE = "list of a pinning service"
    PINATA = "list of Pinata"
    LIGHTHOUSE = "list of Lighthouse"
    OLD_EXPORT = "export of an IPFS Cluster before 1.0"
    CSV = "CSV"
    TSV = "TSV"


class Skip(StrEnum):
    """Why an entry of a list is not a pin."""

    INDIRECT = "indirect"
    INSIDE = "inside a listed folder"
    EXPIRED = "expired"
    UNPINNED = "unpinned at the service"
    COMMENT = "in a comment"


class Record(NamedTuple):
    """One entry of a list, before its values are checked."""

    line: int
    form: Form
    fields: dict[str, Any]
    """The pin's fields as in the JSON of IPFS Cluster 1.x, except that ``cid`` may be a path or a URL."""
    skip: Skip | None = None
    problem: str = ""
    """Why the pin's options could not be read, if so. The entry can still be used to remove the pin."""
    notes: tuple[str, ...] = ()
    """What the user should know about the options."""
    doubt: str = ""
    """Why the entry may not be meant as a pin, if so.

    Such an entry is pinned with a note, but removes no pin.
    """


def shown(text: str) -> str:
    """Return the beginning of ``text`` in quotes, for a message."""
    return repr(text[:MAX_SHOWN_CHARS]) + "..." * (len(text) > MAX_SHOWN_CHARS)
