"""``pin rm --name NAME --keep-last N``: removes all but the newest versions of a name.

Invariants:

1. The list has every acknowledged write, because a version that stays may have been removed already. A Go
   leader cannot confirm that. The holders' reports then show such a removal, unless they lag as well.
2. The dates decide. Nothing is removed if they give no order, or if the versions that stay are not safe.
   An arrival out of that order gets only a warning, because each import and each undo causes one.
3. The leader removes a version only if its pin is as listed. One that was added again is now the newest.
4. Each batch of removals follows a check that the versions that stay still have the name.
5. A version that has other names loses only this one, and keeps its content.
6. An empty or unreadable version does not count towards N, so it takes the place of no other. It stays until
   N versions with data are newer. The command fails if the N newest are all empty.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Final

import click

from node import limits
from node.api.cluster import ignoring_go_leader
from node.api.errors import ClusterError, NotDone
from node.api.pin_lists import UNCHANGED_PATH, failure_in_list, is_not_pinned, line_of
from node.api.pin_names import names_of
from node.api.pin_query import PinFields
from node.api.results import PinStatus
from node.api.search_query import MAX_HITS, SEARCH_PATH, HitInJSON, PageInJSON
from node.api.sizes import size_text
from node.api.waiting import describe
from node.cli import waiting
from node.cli.cluster_clock import cluster_clock
from node.cli.console import print_answer, warn
from node.cli.empty_content import is_empty
from node.cli.options import Options
from node.cli.pin_list import find_pin
from node.cli.undo import undo_shown
from node.content.placement.copy_rules import needed_to_be_safe
from node.errors import ExitCode, NodeError
from node.escaping import escape_controls, quoted_names
from node.work.batches import batched
from pinstate.pin import NANOSECONDS_PER_S, Pin, PinMode, PinType
from pinstate.pin_json import pin_from_json

if TYPE_CHECKING:
    from node.client.json_client import JSONClient


MAX_VERSIONS: Final = 100_000
"""The command refuses a name with more pins, because it keeps all versions in memory."""
_AHEAD_NS: Final = 2 * round(limits.CLOCK_TOLERANCE_S) * NANOSECONDS_PER_S
"""A date is in the future if it is this far ahead. Two right clocks can differ by twice the tolerance."""
_SIZES_S: Final = 10.0
"""How long the command asks all members for the sizes of the old versions. No refusal needs them."""
_HURRIED_S: Final = 2.0
"""A short time limit for reading a version. It applies if nothing can be removed, or after a failed read.

A timeout is safe, because an unreadable version stays and does not count.
"""
_BY_CID: Final = "Remove the versions that you do not need by their CIDs"
_MAX_UNCOUNTED_VERSIONS: Final = 100
"""The most empty or unreadable versions that may stay. The command reads each one at each run."""
_SHRUNK_FACTOR: Final = 10


@dataclass(slots=True)
class _Version:
    hit: HitInJSON
    status: PinStatus = field(init=False)
    pin: Pin = field(init=False)
    is_empty: bool = False
    read_error: ClusterError | None = None
    """Why it is not known whether the version is empty."""

    def __post_init__(self) -> None:
        self.pin = pin_from_json(self.hit.pin)

    @property
    def counts(self) -> bool:
        return not (self.is_empty or self.read_error)

    @property
    def cid(self) -> str:
        return self.pin.cid_text

    @property
    def date_ns(self) -> int:
        return self.pin.timestamp or 0


def prune(
    client: JSONClient, name: str, count: int, options: Options, *, is_dry_run: bool
) -> list[PinFields]:
    """Keep the ``count`` newest versions with data. Return the removed pins, or raise ``NodeError``."""
    versions = _versions_of(client, name)
    _read_statuses(client, versions[count:], asks_others_s=_SIZES_S)
    kept = _versions_to_keep(client, versions, count)
    old, counted = versions[len(kept) :], [each for each in kept if each.counts]
    _print("keep", kept, options)
    _print("remove", old, options)
    _warn_of_uncounted(kept, has_surplus=len(versions) > count)
    if versions[count:] and (doubt := _lack_of_data(versions[:count])):
        raise NodeError(f"nothing was removed, because {doubt}. {_BY_CID}")
    if old:
        if doubt := next(_doubts(client, kept, counted, old), ""):
            raise NodeError(f"nothing was removed, because {doubt}")
        _warn_of_surprises(counted, old)
    if not is_dry_run:
        return _remove(client, counted, old, options)
    summary = f"dry run: {len(kept)} to keep, {len(old)} to remove. Nothing was changed."
    click.echo(summary, err=options.is_json)
    return []


def _versions_of(client: JSONClient, name: str) -> list[_Version]:
    """Return the pins of ``name``, the newest first. The peer does not sort a long list by date."""
    found: dict[str, _Version] = {}
    query = {"name": name, "limit": str(MAX_HITS)}
    ask = partial(client.get_as, PageInJSON, SEARCH_PATH)
    page: PageInJSON | None = _latest(ask, query)
    while page:
        found |= {hit.pin["cid"]: _Version(hit) for hit in page.hits}
        page = ask(query | {"cursor": page.cursor}) if page.cursor else None
        if len(found) > MAX_VERSIONS:
            raise NodeError(
                f"more than {MAX_VERSIONS} pins have this name. Remove the oldest with "
                "`raft-node pin ls --name NAME --before DATE --json | raft-node pin rm -`"
            )
    if not found:
        raise NodeError(f"no pin has the name {name!r}; see `raft-node pin ls`")
    return sorted(found.values(), key=lambda each: (each.date_ns, each.hit.created), reverse=True)


def _versions_to_keep(client: JSONClient, versions: list[_Version], count: int) -> list[_Version]:
    """Return the first ``versions``, up to the ``count``-th one that counts."""
    hurried = replace(client, timeout_s=min(client.timeout_s, _HURRIED_S))
    end, uncounted, reader = 0, 0, client if versions[count:] else hurried
    while batch := versions[end : count + uncounted]:
        _read_statuses(client, batch)
        for version in batch:
            try:
                # A version without a copy prevents the removal anyway.
                version.is_empty = bool(version.status.copies) and is_empty(
                    reader, version.cid, version.status.size_bytes
                )
            except ClusterError as error:
                version.read_error, reader = error, hurried
            if (uncounted := uncounted + (not version.counts)) > _MAX_UNCOUNTED_VERSIONS:
                raise NodeError(
                    f"nothing was removed, because over {_MAX_UNCOUNTED_VERSIONS} of the newest "
                    f"versions are empty or unreadable. {_BY_CID}"
                )
        end += len(batch)
    return versions[:end]


def _warn_of_uncounted(kept: Sequence[_Version], *, has_surplus: bool) -> None:
    """Warn of the versions that do not count.

    ``has_surplus`` is false for at most N versions. The reads then had little time, so failures are normal.
    """
    if empty := [each for each in kept if each.is_empty]:
        warn(
            f"{empty[0].cid} is empty, as after a failed dump or without a mounted disk. So it does "
            "not count towards --keep-last"
        )
    if has_surplus and (unread := [each for each in kept if each.read_error]):
        warn(
            f"{unread[0].cid} cannot be read, so it may be empty, and does not count towards "
            f"--keep-last: {unread[0].read_error}"
        )


def _lack_of_data(newest: Sequence[_Version]) -> str:
    """Return why the job that adds the versions may be failing, or "" if its latest data can be read."""
    first = next((each for each in newest if not each.is_empty), None)
    if first is None:
        return "the newest versions have no data, so the job that adds them may be failing"
    return f"{first.cid} cannot be read, and no newer version has data" if first.read_error else ""


def _latest[T](ask: Callable[[dict[str, str]], T], query: dict[str, str]) -> T:
    """Make a linearisable read, or under a Go leader, a read of the peer's own copy."""
    with ignoring_go_leader():
        return ask(query | {"consistency": "linearizable"})
    return ask(query)


def _read_statuses(
    client: JSONClient, versions: Sequence[_Version], asks_others_s: float = math.inf
) -> None:
    """Give each version its status and size.

    After ``asks_others_s``, only the contacted peer is asked, because a frozen member delays each batch.
    """
    deadline = time.monotonic() + asks_others_s
    for batch in batched(versions, limits.MAX_CONCURRENT_STATUSES):
        query = {"cids": ",".join(version.cid for version in batch), "size": "true"}
        if time.monotonic() >= deadline:
            query["local"] = "true"
        for version, fields in zip(batch, waiting.survey(client, "/pins", query), strict=True):
            version.status = waiting.status_of(fields)


def _print(action: str, versions: Sequence[_Version], options: Options) -> None:
    if versions and not options.is_json:
        click.secho(f"{action}:", bold=True)
    for version in versions:
        pin, size_bytes = version.hit.pin, version.status.size_bytes
        size = "?" if size_bytes is None else size_text(size_bytes)
        expiry = f"  expires {pin['expire_at'][:20]}" if version.pin.expire_at else ""
        line: dict[str, object] = {"action": action, "pin": pin, "size": size_bytes}
        text = f"  {version.cid}  {pin['timestamp'][:20]}  {size:>8}{expiry}"
        if version.is_empty:
            line["is_empty"] = True
            text += "  empty, not counted"
        if others := version.hit.other_names:
            line["other_names"] = others
            text += f"  also named {quoted_names(others)}"
        print_answer(line, text, is_json=options.is_json)


def _doubts(
    client: JSONClient,
    kept: Sequence[_Version],
    counted: Sequence[_Version],
    old: Sequence[_Version],
) -> Iterator[str]:
    """Yield the reasons why ``old`` must not be removed. ``counted`` are those in ``kept`` with data."""
    for version in (*kept, *old):
        if version.pin.type != PinType.DATA:
            yield f"{version.cid} belongs to a sharded file. {_BY_CID}"
        if not version.date_ns:
            yield f"{version.cid} has no date, so it may be the newest version. {_BY_CID}"
    if kept[-1].date_ns == old[0].date_ns:
        yield (
            f"{kept[-1].cid} and {old[0].cid} have the same date, so either may be the newer one. "
            "Choose another --keep-last"
        )
    now_ns = cluster_clock(client)()
    if kept[0].date_ns > now_ns + _AHEAD_NS:
        yield (
            f"{kept[0].cid} has a date in the future, so a clock is or was wrong; see "
            "`raft-node status`. If all clocks are right now, remove that version by its CID. Adding "
            "it again would make it the newest one"
        )
    yield from _unsafe(counted, old, now_ns)


def _unsafe(kept: Sequence[_Version], old: Sequence[_Version], now_ns: int) -> Iterator[str]:
    """Yield the reasons why a version in ``kept`` cannot take the place of the ``old`` ones."""
    has_recursive = any(version.pin.mode == PinMode.RECURSIVE for version in old)
    for version in kept:
        if version.pin.expire_at and version.pin.expire_at <= now_ns:
            yield f"{version.cid} has expired, and would not stay"
        if has_recursive and version.pin.mode != PinMode.RECURSIVE:
            yield f"{version.cid} is a direct pin, which keeps only its first block. {_BY_CID}"
        if version.status.copies < (needed := _needed_copies(version)):
            yield (
                f"{version.cid} has {version.status.copies} of the {needed} copies that it needs "
                f"({describe(version.status)}). See `raft-node pin status {version.cid}`"
            )


def _needed_copies(version: _Version) -> int:
    """Return the copies that an upload needs. A member that answers counts even if its Kubo is down."""
    holders = version.status.holders.items()
    working = {each.ipfs_id or peer for peer, each in holders if each.status != "cluster_error"}
    return needed_to_be_safe(version.pin, len(working))


def _warn_of_surprises(kept: Sequence[_Version], old: Sequence[_Version]) -> None:
    kept_at = min(version.hit.created for version in kept)
    if late := [version for version in old if version.hit.created > kept_at]:
        warn(
            f"{late[0].cid} reached this peer after a version that stays, but has an earlier date. "
            "That is normal after an import or an undo. Otherwise, a clock was wrong"
        )
    largest = max(old, key=lambda each: each.status.size_bytes or 0)
    new_bytes, old_bytes = kept[0].status.size_bytes, largest.status.size_bytes or 0
    if new_bytes is not None and new_bytes * _SHRUNK_FACTOR < old_bytes:
        warn(
            f"{kept[0].cid} is the newest version with data, but has only {size_text(new_bytes)}. "
            f"That is under a tenth of the {size_text(old_bytes)} of {largest.cid}, which goes. "
            "Check that the new version is whole"
        )
    if all(each.pin.expire_at for each in kept) and not all(each.pin.expire_at for each in old):
        warn("only versions with an expiry stay, so none will be left unless you add more")


def _check_still_there(client: JSONClient, kept: Sequence[_Version]) -> None:
    """Raise ``NodeError`` if a version in ``kept`` was removed or renamed since the listing."""
    for version in kept:
        pin = _latest(partial(find_pin, client, version.cid), {})
        if pin is None or version.pin.name not in names_of(pin_from_json(pin)):
            raise NodeError(
                f"{version.cid} was to stay, but was removed or renamed meanwhile. The remaining "
                "versions stay; run the command again"
            )


def _remove(
    client: JSONClient, kept: Sequence[_Version], old: Sequence[_Version], options: Options
) -> list[PinFields]:
    """Remove the oldest versions first, so that an interruption leaves the newer ones."""
    codes: list[ExitCode] = []
    removed: list[PinFields] = []
    with undo_shown(client, removed, options):
        for batch in batched(old[::-1], limits.MAX_CLIENT_LIST_PINS):
            _check_still_there(client, kept)
            codes += _send(client, [version.hit.pin for version in batch], removed)
        if codes:
            code = ExitCode.OUTCOME_UNKNOWN if ExitCode.OUTCOME_UNKNOWN in codes else codes[0]
            raise NodeError(
                f"{len(codes)} of {len(old)} removals failed; run the command again", code
            )
        summary = f"{len(removed)} removed"
        if shared := sum("other_names" in pin for pin in removed):
            summary += f"; the content of {shared} stays under other names"
        click.echo(summary, err=options.is_json)
    return removed


def _send(client: JSONClient, pins: list[PinFields], removed: list[PinFields]) -> list[ExitCode]:
    """Remove ``pins``, and return the code of each failure. ``removed`` gets those that may be gone."""
    codes, before = [], len(removed)
    removed += pins  # A removal whose answer is lost needs its undo, too.
    lines = client.stream(UNCHANGED_PATH, method="DELETE", content=b"".join(map(line_of, pins)))
    try:
        for pin, line in zip(pins, lines, strict=True):
            error = failure_in_list(line)
            if "other_names" in line:
                pin["other_names"] = line["other_names"]
            if isinstance(error, NotDone):
                del removed[removed.index(pin, before)]
            if error and not is_not_pinned(error):
                codes.append(error.exit_code)
                click.echo(escape_controls(f"{pin['cid']}: {error}"), err=True)
    except NotDone:  # The daemon has refused the whole request.
        del removed[before:]
        raise
    return codes
