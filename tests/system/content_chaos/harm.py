"""The rules that upkeep must not break. Each judge returns a sentence for each violation.

The facts come from the disks, from ``/proc`` and from Kubo's counters. The peers supply only the pinset,
and the reports that are being judged.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import pairwise
from typing import Any, Final, NamedTuple

from node.limits import SLOW_PINS
from pinstate.cid import cid_text
from tests.system.content_chaos.disks import Links
from tests.system.content_chaos.last_copies import EVERYWHERE, Placement, Store, below

MAX_KUBO_BYTES: Final = 400_000_000

Copies = Mapping[bytes, Collection[str]]
"""The machines that have a whole copy, by the root of the pin."""


def copies_on_disks(roots: Iterable[bytes], stores: Mapping[str, Store], links: Links) -> Copies:
    """Return the running machines that have pinned each root, and have all its blocks."""
    return {
        root: {
            name
            for name, store in stores.items()
            if root in (store.pinned or ()) and all(map(store.is_good, below(root, links)))
        }
        for root in roots
    }


# -- Kubo neither ends nor swells


def harm_to_kubo(ends: Mapping[str, int], peak_bytes: Mapping[str, int]) -> list[str]:
    """Judge how often each Kubo has ended without an injected fault, and its peak memory."""
    return [f"the Kubo of {name} ended by itself {count} times" for name, count in ends.items()] + [
        f"the Kubo of {name} grew to {size / 1e6:.0f} MB"
        for name, size in peak_bytes.items()
        if size > MAX_KUBO_BYTES
    ]


def repeated_ends(times: Sequence[float], scrub_interval_s: float) -> list[str]:
    """Judge the times at which one rotten block has ended Kubo. Two in a scrub interval are allowed."""
    spans_s = [third - first for first, third in zip(times, times[2:], strict=False)]
    if spans_s and min(spans_s) < scrub_interval_s:
        return [f"one rotten block ended Kubo three times in {min(spans_s):.0f} s"]
    return []


# -- Groups stay covered


def lost_groups(before: Copies, after: Copies, groups: Mapping[str, str]) -> list[str]:
    fewer = [r for r in before if _spread(after[r], groups) < _spread(before[r], groups)]
    if not fewer:
        return []
    return [f"{len(fewer)} pins are in fewer groups than before, such as {cid_text(fewer[0])}"]


def _spread(machines: Collection[str], groups: Mapping[str, str]) -> int:
    return len({groups[name] for name in machines})


# -- The verdict is no better than the disks


def false_claims(
    view: Mapping[str, Any],
    pinset: Mapping[bytes, Placement],
    copies: Copies,
    groups: Mapping[str, str],
) -> list[str]:
    """Judge the field ``copies`` of an overview. ``groups`` has all machines. A null claims nothing."""
    claims = {}
    for root, placement in pinset.items():
        count, spread = len(copies[root]), _spread(copies[root], groups)
        needed = len(groups) if placement.factor == EVERYWHERE else placement.factor
        survived = view.get("survives_members")
        for name, is_false in {
            "verdict": view["verdict"] in {"safe", "pending"} and count < needed,
            "certain_copies": count < (view.get("certain_copies") or 0),
            "survives_members": survived is not None and count <= survived,
            "survives_group": view.get("survives_group") and spread < 2,
        }.items():
            if is_false:
                facts = f"{cid_text(root)} has {count} of {needed} copies, in {spread} groups"
                claims[name] = f"{name} is {view[name]}, but {facts}"
    return list(claims.values())


# -- A rebalance moves pins once


def moved(before: Copies, after: Copies) -> list[bytes]:
    """Return the pins that have left one machine and have reached another."""
    changes = ((root, set(before[root]), set(after[root])) for root in before)
    return [root for root, old, new in changes if old - new and new - old]


def idle_rebalance(before: Copies, after: Copies) -> list[str]:
    """Judge a rebalance of uneven members."""
    return [] if moved(before, after) else ["the rebalance moved no pin"]


def restless_rebalance(before: Copies, after: Copies, changed: int) -> list[str]:
    """Judge a rebalance that follows a finished one. It says that it has ``changed`` so many pins."""
    count = max(changed, sum(set(before[root]) != set(after[root]) for root in before))
    return [f"a second rebalance moved {count} pins"] if count else []


def back_and_forth(history: Sequence[Copies]) -> list[str]:
    """Judge the holders of pins during one cause for moves. A machine may get a pin or lose it, not both."""
    changes = Counter(
        (root, name)
        for earlier, later in pairwise(history)
        for root in earlier.keys() & later.keys()
        for name in set(earlier[root]) ^ set(later[root])
    )
    if not (twice := {root: name for (root, name), count in changes.items() if count > 1}):
        return []
    root, name = next(iter(twice.items()))
    return [f"{len(twice)} pins moved back and forth, such as {cid_text(root)} on {name}"]


# -- Space is told truly, and returns

_FREED_SHARE: Final = 0.5
"""The machine may get other pins while it gives these up."""
_USAGE_TOLERANCE: Final = 0.02


def unfreed(name: str, *, given_up_bytes: int, freed_bytes: int, left_blocks: int) -> list[str]:
    """Judge a machine above its watermark, by the fall of ``RepoSize`` and the blocks of its former pins."""
    if freed_bytes > _FREED_SHARE * given_up_bytes and not left_blocks:
        return []
    facts = f"RepoSize fell by {freed_bytes / 1e6:.1f} MB, and {left_blocks} of their blocks remain"
    return [f"{name} gave up copies of {given_up_bytes / 1e6:.1f} MB, but {facts}"]


def hidden_full_disk(name: str, states: Mapping[str, str | None]) -> list[str]:
    """Judge what each member says about a Kubo whose disk has refused a write, and is still full."""
    fooled = sorted(member for member, state in states.items() if state == "ok")
    return [f"the disk of {name} is full, but it is ok for {', '.join(fooled)}"] if fooled else []


def false_usage(name: str, told: Mapping[str, Any], facts: Mapping[str, int]) -> list[str]:
    """Judge a member's line of ``usage``. In a calm cluster, each number must be known."""
    return [
        f"{field} of {name} is {told.get(field)}, but its Kubo has {size}"
        for field, size in facts.items()
        if told.get(field) is None or abs(told[field] - size) > _USAGE_TOLERANCE * size
    ]


# -- The cluster comes to rest. The README explains these numbers.

_ROUND_FRACTION: Final = 0.9
_WALKS_PER_RETRY: Final = 3
_EXTRA_CALLS_PER_WALK: Final = 2
_CALLS_PER_SEARCH: Final = 2
_CALLS_PER_WAIT: Final = 6
_IDLE_CALLS_PER_S: Final = 2
_IDLE_BYTES_PER_S: Final = 20_000


class Work(NamedTuple):
    """The requests to the API of one Kubo, and the bytes that it has read from its datastore."""

    calls: float
    read_bytes: float

    def since(self, earlier: Work) -> Work:
        return Work(self.calls - earlier.calls, self.read_bytes - earlier.read_bytes)

    def __str__(self) -> str:
        return f"{self.calls:.0f} calls and {self.read_bytes / 1e6:.1f} MB"


class Load(NamedTuple):
    """What explains the work of one machine."""

    stored: Sequence[Work]
    """For each pin that it stores, the work of reading each block with a call of its own."""
    failing: Sequence[Work]
    """The same for each pin that it cannot store."""
    failing_elsewhere: int
    """The number of copies that other machines cannot store. They ask this machine for blocks."""


def budget(
    load: Load,
    seconds: float,
    *,
    scrub_interval_s: float,
    retry_interval_s: float,
    pin_timeout_s: float,
) -> Work:
    """Return the most work that the scrub and the retries explain in ``seconds``."""
    checks = 1 + seconds // (_ROUND_FRACTION * scrub_interval_s)
    retries = 1 + seconds // retry_interval_s
    calls = seconds * _IDLE_CALLS_PER_S + retries * _CALLS_PER_SEARCH * load.failing_elsewhere
    waiting = min(SLOW_PINS, sum(not pin.read_bytes for pin in load.failing))
    calls += (1 + seconds // pin_timeout_s) * waiting * _CALLS_PER_WAIT
    read_bytes = seconds * _IDLE_BYTES_PER_S
    for walks, pins in ((checks, load.stored), (retries * _WALKS_PER_RETRY, load.failing)):
        calls += walks * sum(pin.calls + _EXTRA_CALLS_PER_WALK for pin in pins)
        read_bytes += walks * sum(pin.read_bytes for pin in pins)
    return Work(calls, read_bytes)


def unrest(name: str, done: Work, allowed: Work) -> list[str]:
    if done.calls <= allowed.calls and done.read_bytes <= allowed.read_bytes:
        return []
    return [f"the Kubo of {name} had {done}, but the scrub and the retries explain {allowed}"]
