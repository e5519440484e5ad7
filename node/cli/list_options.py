"""The flags of the commands that read a list of pins."""

import codecs
from collections.abc import Mapping
from datetime import datetime, tzinfo
from typing import Any, Final

import click

from node.cli.options import combined
from node.pinlist.records import Dialect

_FLAGS: Final = ("dry_run", "format", "encoding", "date_order", "time_zone")
_NOT_FOR_FILES: Final = frozenset(
    {"idna", "punycode", "undefined", "unicode-escape", "raw-unicode-escape"}
)


def _encoding(name: str) -> str:
    try:
        codec = codecs.lookup(name).name
        "CID".encode(codec)
    except LookupError, ValueError:
        codec = "undefined"
    if codec in _NOT_FOR_FILES:
        raise ValueError(
            f"{name!r} is not the encoding of a text file, such as cp1252 or shift_jis"
        )
    return codec


def _time_zone(name: str) -> tzinfo | None:
    from zoneinfo import ZoneInfo

    try:
        if name.upper() == "UTC" or name.startswith(("+", "-")):
            return datetime.strptime(name.upper().replace("UTC", "Z"), "%z").tzinfo
        return ZoneInfo(name)
    except KeyError, ValueError, OSError:
        raise ValueError(f"{name!r} is not a zone such as UTC, +09:00 or Europe/Berlin") from None


dialect_options = combined(
    click.option(
        "--format",
        type=click.Choice(["plain", "ipfs-pin-ls", "ipfs-add-w", "csv"]),
        help="The form of a list that can be read in two ways.",
    ),
    click.option(
        "--encoding",
        type=_encoding,
        metavar="NAME",
        help="The encoding of a list that is not UTF-8 or UTF-16, such as cp1252.",
    ),
    click.option(
        "--date-order",
        type=click.Choice(["dmy", "mdy"]),
        help="Whether 01/02/2031 in a list begins with the day or the month.",
    ),
    click.option(
        "--time-zone",
        type=_time_zone,
        metavar="ZONE",
        help="The zone of times in a list that name none, such as Europe/Berlin or +09:00 [UTC].",
    ),
)
list_options = combined(
    click.option(
        "--dry-run", is_flag=True, help="Show what a list would change, and change nothing."
    ),
    click.option(
        "--skip",
        type=click.IntRange(min=0),
        default=0,
        metavar="N",
        help="Skip the first N lines of the list.",
    ),
    dialect_options,
)


def dialect_of(flags: Mapping[str, Any]) -> Dialect:
    """Return the ``Dialect`` that the command-line ``flags`` specify."""
    return Dialect(
        form=flags["format"],
        encoding=flags["encoding"],
        date_order=flags["date_order"],
        time_zone=flags["time_zone"],
    )


def refuse_list_options(flags: Mapping[str, Any]) -> None:
    """Raise ``click.UsageError`` if a command without a list got an option for lists."""
    if name := next((name for name in _FLAGS if flags[name]), None):
        raise click.UsageError(
            f"--{name.replace('_', '-')} needs a list. Give - and send the CIDs to standard input"
        )
