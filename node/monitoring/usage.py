"""Tells what uses the space of each member and of the cluster (``GET /raft/usage``).

The members keep running totals of their copies, so nothing here depends on the size of the pinset.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio
from msgspec import UNSET, structs

from node.api.sizes import NO_LIMIT_BYTES
from node.api.usage_results import LargePin, MemberUsage, Space, Usage
from node.consensus.interface import pinset_of
from node.ipfs.blocks import MISCOUNTED
from node.monitoring.overview_body import MemberView
from node.pinset.stored_state import look_up
from pinstate.cid import cid_text
from raft_over_libp2p.errors import RaftError

if TYPE_CHECKING:
    from node.consensus import Consensus
    from node.content.members.stored_sizes import StoredSizes
    from node.monitoring.overview import Overview

_SUMMED: Final = (
    "limit_bytes", "used_bytes", "pinned_bytes", "other_bytes", "free_bytes", "unsized_pins",
)  # fmt: skip
_ESTIMATE: Final = (
    "OTHER estimates garbage and pins that the cluster did not make. Pins can share blocks, so removing "
    "a pin may free less than its size"
)


async def gather_usage(overview: Overview, sizes: StoredSizes, consensus: Consensus) -> Usage:
    """Return the usage. Like the overview, it needs no leader and waits briefly for a silent member."""
    largest: list[LargePin] | None = None

    async def find_largest() -> None:
        nonlocal largest
        with suppress(RaftError):  # The space of the members is known all the same.
            found = await sizes.largest()
            await look_up(state := pinset_of(consensus), [cid for cid, _ in found])
            largest = [
                LargePin(cid=cid_text(cid), name=pin.name, size_bytes=size_bytes)
                for cid, size_bytes in found
                if (pin := state.get(cid))
            ]

    async with trio.open_nursery() as nursery:
        nursery.start_soon(find_largest)
        body = await overview.gather()
    counts = overview.content.parts.counter.counts
    for view in body["members"]:
        if counts and counts.allocated is not UNSET and view.get("unsized_pins") is None:
            view["unsized_pins"] = counts.allocated.get(view["id"])  # It has told no size at all.
    return usage_of(body["members"], None if body["pins"]["total"] is None else largest)


def usage_of(views: Sequence[MemberView], largest: Sequence[LargePin] | None) -> Usage:
    """Return the usage of these members. ``largest`` is None if the pinset cannot be read."""
    views = [view for view in views if view["ipfs"] != "none"]
    by_daemon: dict[str, list[MemberView]] = {}
    for view in views:
        by_daemon.setdefault(view.get("ipfs_id") or view["id"], []).append(view)
    daemons, members = [], {}
    for sharing in by_daemon.values():
        spaces = list(map(_space_of, sharing))
        daemons.append(daemon := _daemon_space(spaces))
        for view, space in zip(sharing, spaces, strict=True):
            other_bytes = None if space.pinned_bytes is None else daemon.other_bytes
            fields = structs.asdict(structs.replace(space, other_bytes=other_bytes))
            members[view["id"]] = MemberUsage(id=view["id"], name=view["name"], **fields)
    notes = list(_notes(views, list(by_daemon.values())))
    if largest is None:
        notes.append("The largest pins are not known, because this peer cannot read its pinset now")
    return Usage(
        members=tuple(members[view["id"]] for view in views),
        total=_sum(daemons),
        largest=tuple(largest or ()),
        notes=(*notes, _ESTIMATE) if views else ("No member stores content",),
    )


def _space_of(view: MemberView) -> Space:
    """Return what a member has reported, without an estimate of the rest."""
    limit_bytes, free_bytes = view.get("limit_bytes"), view.get("free_bytes")
    pinned_bytes, unsized = view.get("pinned_bytes"), view.get("unsized_pins")
    is_unlimited = max(limit_bytes or 0, free_bytes or 0) >= NO_LIMIT_BYTES
    return Space(
        limit_bytes=None if is_unlimited else limit_bytes,
        used_bytes=view.get("used_bytes"),
        pinned_bytes=None if unsized and not pinned_bytes else pinned_bytes,
        free_bytes=None if is_unlimited and free_bytes else free_bytes,  # Its disk may be full.
        unsized_pins=unsized,
        is_unlimited=is_unlimited,
        at_least=("pinned_bytes",) if unsized and pinned_bytes else (),
    )


def _daemon_space(sharing: Sequence[Space]) -> Space:
    """Return the space of one IPFS daemon, from that of the members which use it."""
    measured = next((each for each in sharing if each.used_bytes is not None), sharing[0])
    used_bytes, pins = measured.used_bytes, _sum(sharing)
    pinned_bytes, other_bytes = pins.pinned_bytes, None
    if used_bytes is not None and pinned_bytes is not None:
        other_bytes = max(used_bytes - pinned_bytes, 0)
        # The daemon stores a pin once, even if several of its members hold that pin.
        most_bytes = max(used_bytes, *(each.pinned_bytes or 0 for each in sharing))
        pinned_bytes = min(pinned_bytes, most_bytes)
    return structs.replace(
        measured,
        pinned_bytes=pinned_bytes,
        other_bytes=other_bytes,
        unsized_pins=pins.unsized_pins,
        at_least=tuple(name for name in pins.at_least if name in {"pinned_bytes", "unsized_pins"}),
    )


def _sum(spaces: Sequence[Space]) -> Space:
    """Add up the known numbers. A sum that lacks a part is a lower bound."""
    sums: dict[str, int] = {}
    at_least = []
    is_unlimited = any(each.is_unlimited for each in spaces)
    for name in _SUMMED:
        known = [value for each in spaces if (value := getattr(each, name)) is not None]
        is_partial = len(known) < len(spaces) or any(name in each.at_least for each in spaces)
        if (any(known) if is_partial else known) and not (is_unlimited and name == "limit_bytes"):
            sums[name] = sum(known)
            at_least += [name] * is_partial
    return Space(**sums, is_unlimited=is_unlimited, at_least=tuple(at_least))


def _notes(views: Sequence[MemberView], daemons: Sequence[Sequence[MemberView]]) -> Iterator[str]:
    unknown: dict[str, list[MemberView]] = {}
    for view in views:
        if reason := _why_unknown(view):
            unknown.setdefault(reason, []).append(view)
    for reason, members in unknown.items():
        yield f"{_names(members)}: {reason}"
    if count := sum(view.get("unsized_pins") or 0 for view in views):
        yield (
            f"Copies of unknown size: {count}. They are not stored or not measured yet, or their holder "
            "tells no sizes. Their blocks do not count as pinned"
        )
    if versioned := [
        v for v in views if 0 < (v.get("used_bytes") or 0) < (v.get("pinned_bytes") or 0)
    ]:
        yield f"{_names(versioned)}: pins share blocks, so PINNED may include garbage"
    for sharing in daemons:
        if len(sharing) > 1:
            yield f"{_names(sharing)}: one IPFS daemon, which counts once in the total"


def _why_unknown(view: MemberView) -> str:
    if not view["is_reachable"]:
        return "no response, so the space is not known"
    if view["ipfs"] == "down":
        return "the IPFS daemon is down, so the space is not known"
    if view.get("ipfs_id") == view["id"]:
        return "a program's store tells neither its limit nor the space that it uses"
    if view.get("used_bytes") is None:
        return "the space is not measured yet" if view.get("limit_bytes") is None else MISCOUNTED
    if view.get("implementation") == "go":
        return "Go peers tell no sizes of pins"
    has_sizes = view.get("pinned_bytes") is not None
    return "" if has_sizes else "no sizes of pins are reported, as with release 0.4 or older"


def _names(views: Sequence[MemberView]) -> str:
    return ", ".join(view["name"] for view in views)
