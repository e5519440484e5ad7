"""``raft-node check``: compare the pinsets of all members, and make them equal again.

A Go peer decodes each log entry over the previous one. A field that the entry lacks keeps the value
of another pin, and this value depends on when the peer was started. So where two members disagree
about a field of the same entry, the entry had no such field, and the right value is the empty one.

An entry replaces its pin on all members. So writing each pin that differs once more cures any difference.
"""

from __future__ import annotations

import json
import math
import sqlite3
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from itertools import chain, filterfalse, groupby, islice
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import click

from node import limits
from node.api.pin_query import PinFields, factors_in
from node.cli.cluster_clock import Clock, cluster_clock
from node.cli.console import print_json, print_table, progress_bar
from node.cli.options import Options, api_options
from node.cli.pin_list import send
from node.cli.status import get_status, time_for_pinset_s
from node.errors import ExitCode, NodeError
from node.escaping import json_text
from pinstate.pin_json import pin_from_json

if TYPE_CHECKING:
    from node.client.json_client import JSONClient


_Members: TypeAlias = Mapping[str, Mapping[str, Any]]
"""The result for each member, by its ID."""

_ONLY_KNOWN_OF_PYTHON_PEERS: Final = "expire_at"
_DIFFERENCES_SCHEMA: Final = """
    PRAGMA journal_mode = OFF;
    CREATE TABLE lines (cid TEXT, peer TEXT, line TEXT, comparison INTEGER, PRIMARY KEY (cid, peer));
"""


class Differences:
    """The lines of ``GET /raft/check`` that each comparison so far has had.

    All pins may differ, and their lines may not fit in memory. So they are in a temporary database.
    """

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database
        self._comparison = 0

    def begin_again(self) -> None:
        """From now on, only those lines count that are added once more."""
        self._comparison += 1

    def add(self, line: Mapping[str, Any]) -> None:
        """Add the difference of one pin at one member."""
        row = ((line["here"] or line["there"])["cid"], line["peer"], json.dumps(line))
        if self._comparison:
            self._database.execute(
                "UPDATE lines SET comparison = comparison + 1 "
                "WHERE cid = ? AND peer = ? AND line = ? AND comparison = ?",
                (*row, self._comparison - 1),
            )
        else:
            self._database.execute("INSERT OR REPLACE INTO lines VALUES (?, ?, ?, 0)", row)

    def count_pins(self) -> int:
        """Return the number of pins that differ at any member."""
        return int(self._select("count(DISTINCT cid)").fetchone()[0])

    def count_at(self, peer: str) -> int:
        """Return the number of pins that differ at the member ``peer``."""
        return int(self._select("count(*)", "AND peer = ?", peer).fetchone()[0])

    def __iter__(self) -> Iterator[dict[str, Any]]:
        """Yield the lines in the order of their arrival."""
        return (json.loads(line) for (line,) in self._select("line", "ORDER BY rowid"))

    def by_pin(self) -> Iterator[list[dict[str, Any]]]:
        """Yield the lines of each pin."""
        for _, rows in groupby(self._select("cid, line", "ORDER BY cid"), lambda row: row[0]):
            yield [json.loads(line) for _, line in rows]

    def _select(self, columns: str, rest: str = "", *values: str) -> sqlite3.Cursor:
        query = f"SELECT {columns} FROM lines WHERE comparison = ? {rest}"  # noqa: S608 - constants
        return self._database.execute(query, (self._comparison, *values))


@contextmanager
def _open_differences() -> Iterator[Differences]:
    """Yield no differences yet. The block raises NodeError if their file cannot be written."""
    try:
        # For the empty name, SQLite creates a file without a name as soon as its cache is full.
        with closing(sqlite3.connect("")) as database:
            database.executescript(_DIFFERENCES_SCHEMA)
            yield Differences(database)
    except sqlite3.Error as error:
        raise NodeError(f"cannot keep the differences in TMPDIR or /var/tmp: {error}") from error


@click.command("check")
@click.option("--repair", is_flag=True, help="Write pins again that have fields of other pins.")
@click.option("--merge", is_flag=True, help="Give all members the pins that any Python member has.")
@api_options
def check_command(options: Options, *, repair: bool, merge: bool) -> None:
    """Compare the contacted peer's pinset with those of all other members.

    A Go peer may give a pin the name, the metadata or the expiry of another pin. --repair removes such
    values where members disagree about them. It skips pins that change meanwhile.

    --merge writes each pin that differs between Python members again, in its newest version. Among versions
    with the same timestamp and replication factors, the majority decides. It removes no pin, so a removed
    pin that one member has kept returns.

    Go peers do not tell all fields of their pins. Exit code 1 if pinsets differ, or if a member could
    not be compared.
    """
    if repair and merge:
        raise click.UsageError("give --repair first, and --merge in a second run")
    with options.client() as client, _open_differences() as found:
        members = _compare(client, found)
        if found.count_pins():
            # A member may not have applied the latest writes when it was asked.
            time.sleep(limits.CLIENT_SETTLE_S)
            found.begin_again()
            members = _compare(client, found)
        _print(members, found, is_json=options.is_json)
        left, mixed_up = found.count_pins(), sum(1 for _ in _corrected(found))
        mergeable = sum(1 for lines in found.by_pin() if _of_python_members(lines, members))
        if repair and mixed_up:
            _write(client, _corrected(found, _python_leader(client, members)), mixed_up)
            left -= mixed_up
        elif merge and mergeable:
            leader = _python_leader(client, members)
            _write(client, _merged(found, members, leader, cluster_clock(client)), mergeable)
            left -= mergeable
        elif mixed_up and not options.is_json:
            click.echo(f"`raft-node check --repair` can correct {mixed_up} of them", err=True)
        elif mergeable and not options.is_json:
            click.echo(f"`raft-node check --merge` can write {mergeable} of them again", err=True)
    if left or any(member["error"] for member in members.values()):
        click.get_current_context().exit(ExitCode.NOT_DONE)


def _compare(client: JSONClient, found: Differences) -> _Members:
    """Add the pins that differ to ``found``, and return the result for each member."""
    timeout_s = limits.CLIENT_CHECK_S + time_for_pinset_s(client)
    members = {}
    for line in client.stream("/raft/check", timeout_s=timeout_s):
        if "compared" in line:
            members[line["peer"]] = line
        else:
            found.add(line)
    return members


def _corrected(found: Differences, leader: str = "") -> Iterator[PinFields]:
    """Yield the pins with fields of other pins, without these fields.

    Each one names the pin that it is to replace, as the ``leader`` has it.
    """
    for lines in found.by_pin():
        pin: PinFields = {}
        for line in lines:
            if line["fields"] and _may_be_one_write(line["here"], line["there"]):
                pin = pin or line["here"] | {"expected": line["here"]}
                if line["peer"] == leader:
                    pin["expected"] = line["there"]
                for name in line["fields"]:
                    pin.pop(name, None)
                if "max_depth" in line["fields"]:
                    pin["mode"] = "direct"  # Its depth is 0, which Go omits.
        if pin:
            yield pin


def _may_be_one_write(first: PinFields, second: PinFields) -> bool:
    """Compare the timestamps, and the factors that both pins have. New factors can keep the timestamp."""
    factors = zip(factors_in(first), factors_in(second), strict=True)
    are_alike = all(one == other for one, other in factors if one and other)
    return are_alike and first.get("timestamp") == second.get("timestamp")


def _merged(
    found: Differences, members: _Members, leader: str, clock: Clock
) -> Iterator[PinFields]:
    """Yield the version to keep of each pin that differs between Python members.

    Each one names the pin that it is to replace, as the ``leader`` has it.
    """
    for lines in found.by_pin():
        if there := _of_python_members(lines, members):
            here = lines[0]["here"]
            equal = sum(
                peer not in there and not member["error"] and _is_python(member)
                for peer, member in members.items()
            )
            copies = [*[here] * (1 + equal), *there.values()]
            pin = _best_version([each for each in copies if each], clock)
            yield pin | {"expected": there.get(leader, here), "is_exact": True}


def _of_python_members(lines: Sequence[Mapping[str, Any]], members: _Members) -> dict[str, Any]:
    """Return the pins in ``lines`` by member. Those of Go members are incomplete, and are left out."""
    return {line["peer"]: line["there"] for line in lines if _is_python(members[line["peer"]])}


def _best_version(copies: Sequence[PinFields], clock: Clock) -> PinFields:
    """Return the version to keep. ``copies`` has the pin of each Python member that has one.

    A version drops out if most copies of the same write agree on another one that has not expired.
    """

    def is_outvoted(pin: PinFields) -> bool:
        rivals = [each for each in copies if _may_be_one_write(each, pin)]
        most = max(rivals, key=rivals.count)
        return pin != most and 2 * rivals.count(most) > len(rivals) and _precedence(most, clock)[0]

    def rank(pin: PinFields) -> tuple[object, ...]:
        # Go's fault only adds values, so the shorter version wins the last tie, at any contacted peer.
        text = json.dumps(pin, sort_keys=True)
        return *_precedence(pin, clock), copies.count(pin), -len(text), text

    return max(filterfalse(is_outvoted, copies), key=rank)


def _precedence(pin: Mapping[str, Any], clock: Clock) -> tuple[bool, *tuple[float, ...]]:
    """Prefer a pin that has not expired, a recursive one, the newest, and one that keeps more content."""
    version = pin_from_json(pin)
    factors = version.replication_factor_max, version.replication_factor_min
    holders = (
        (sys.maxsize,) if version.is_everywhere else (*factors, len(version.allocations or ()))
    )
    expiry = version.expire_at or math.inf
    is_valid = not version.expire_at or expiry > clock()
    ranks = bool(version.max_depth), version.timestamp or 0, expiry, *holders
    return is_valid, *ranks


def _python_leader(client: JSONClient, members: _Members) -> str:
    """Return the leader's ID. Raises ``NodeError`` for a Go peer, which would mix up fields again."""
    status = get_status(client)
    leader_id = (status["leader"] or "") if status else ""
    leader = members.get(leader_id)
    if leader is not None and not _is_python(leader):
        raise NodeError(
            "the leader is a Go peer, which would write wrong fields again. Run this command while a "
            "Python peer leads: see `raft-node status`"
        )
    return leader_id


def _write(client: JSONClient, pins: Iterator[PinFields], count: int) -> None:
    """Write ``count`` pins again. Raises ``NodeError`` if one was refused."""
    refused = 0
    with progress_bar(count) as advance:
        while batch := list(islice(pins, limits.MAX_CLIENT_LIST_PINS)):
            refused += send(client, "POST", batch)
            advance(len(batch))
    if refused:
        raise NodeError(f"{refused} of {count} pins were not corrected")
    click.echo(f"corrected pins: {count}", err=True)


def _is_python(member: Mapping[str, Any]) -> bool:
    return bool(member["error"]) or _ONLY_KNOWN_OF_PYTHON_PEERS in member["compared"]


def _print(members: _Members, found: Differences, *, is_json: bool) -> None:
    if is_json:
        for line in chain(members.values(), found):
            print_json(line)
        return
    rows = [(peer, _describe(member, found.count_at(peer))) for peer, member in members.items()]
    print_table(("member", "pinset"), rows, styles={"equal": "green"})
    for line in islice(found, 1):
        _print_difference(line)


def _describe(member: Mapping[str, Any], count: int) -> str:
    if member["error"]:
        return f"not compared: {member['error']}"
    text = f"different pins: {count}" if count else "equal"
    known = "" if _is_python(member) else f" (only {', '.join(member['compared'])} known)"
    return text + known


def _print_difference(line: Mapping[str, Any]) -> None:
    """Print one pin, field by field."""
    here, there = line["here"], line["there"]
    click.echo(f"\nfirst difference: {(here or there)['cid']} at {line['peer']}")
    if not line["fields"]:
        click.echo("pinned only there" if here is None else "pinned only here")
        return
    rows = [(name, json_text(here[name]), json_text(there[name])) for name in line["fields"]]
    print_table(("field", "here", "there"), rows)
