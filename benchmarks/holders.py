"""Asks real Kubos what they hold, and counts the calls that the peers make to them.

The questions share two cores with the load that they observe. So a wait asks about one pin at a
time, and lists all pins only when the last answers were right.
"""

import json
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final
from urllib.parse import urlencode

from benchmarks.http_calls import FORM, call, form_of
from benchmarks.validity import InvalidRun, Stuck
from pinstate.cid import parse_cid

_LIMIT_S: Final = 600.0
"""For one call. A garbage collection may remove tens of thousands of blocks."""
_PATHS_PER_CALL: Final = 200
_SAMPLES: Final = 4
"""The pins that a wait asks about between two lists. More would delay the end of the wait."""
_MIN_PAUSE_S: Final = 0.01
_PAUSE_SHARE: Final = 0.01
"""The pause between two questions, as a share of the load's time so far. It limits the error."""


class Holder:
    """The API of one Kubo. Only one thread at a time may use it."""

    def __init__(self, port: int | Path) -> None:
        self._port = port
        self._own_calls = 0

    def calls_of_others(self) -> int:
        """Return how many commands Kubo has received from other clients than this object."""
        numbers = [entry["ID"] for entry in json.loads(self._ask("diag/cmds"))]
        return int(max(numbers)) + 1 - self._own_calls  # Kubo numbers its commands from 0.

    def store(self, files: Sequence[bytes]) -> dict[str, bytes]:
        """Store ``files`` without pins, and return them by their CIDs."""
        lines = self._ask("add?pin=false", form_of(files)).splitlines()
        return {added["Hash"]: files[int(added["Name"])] for added in map(json.loads, lines)}

    def pins(self) -> set[str]:
        lines = self._ask("pin/ls?type=recursive&stream=true").splitlines()
        return {json.loads(line)["Cid"] for line in lines}

    def has_pin(self, cid: str) -> bool:
        try:
            return bool(self._ask(f"pin/ls?type=recursive&arg={cid}"))
        except InvalidRun as error:
            if "is not pinned" not in str(error):
                raise
            return False

    def fetch(self, cid: str) -> None:
        """Get all missing blocks below ``cid`` from other Kubos."""
        self._ask(f"refs?recursive=true&arg={cid}")

    def connections(self) -> int:
        """Return the number of other Kubos to which this one is connected."""
        return len({each["Peer"] for each in json.loads(self._ask("swarm/peers"))["Peers"] or ()})

    def check_held(self, files: Mapping[str, bytes]) -> None:
        """Raise ``InvalidRun`` unless Kubo reads each path offline after a garbage collection."""
        self._ask("repo/gc")
        paths = list(files)
        for start in range(0, len(paths), _PATHS_PER_CALL):
            some = paths[start : start + _PATHS_PER_CALL]
            content = self._ask(f"cat?offline=true&{urlencode({'arg': some}, doseq=True)}")
            if content != b"".join(files[path] for path in some):
                raise InvalidRun(f"a Kubo has other content for {some[0]}, or for a later file")

    def check_gone(self, cids: Iterable[str]) -> None:
        """Raise ``InvalidRun`` if one of ``cids`` survives a garbage collection."""
        lines = self._ask("repo/gc").splitlines()
        removed = {_multihash(json.loads(line)["Key"]["/"]) for line in lines}
        if kept := [cid for cid in cids if _multihash(cid) not in removed]:
            raise InvalidRun(f"a garbage collection kept {len(kept)} blocks, such as {kept[0]}")

    def _ask(self, command: str, form: bytes | None = None) -> bytes:
        self._own_calls += 1
        request = f"POST /api/v0/{command}"
        return call(self._port, request, form, FORM if form else None, limit_s=_LIMIT_S)


def _multihash(cid: str) -> bytes:
    """Return the end of a CID with SHA-256. Kubo names all removed blocks with the codec raw."""
    return parse_cid(cid)[-34:]


def on_each[T](holders: Sequence[Holder], ask: Callable[[Holder], T]) -> list[T]:
    """Ask all ``holders`` at the same time."""
    with ThreadPoolExecutor(len(holders)) as threads:
        return list(threads.map(ask, holders))


def wait_for_pins(
    holders: Sequence[Holder], cids: Sequence[str], *, pinned: bool, began: float, limit_s: float
) -> float:
    """Wait until all ``holders`` list all ``cids``, or none of them. Return the time since ``began``.

    ``began`` is a value of ``time.perf_counter``. The time ends when the lists that confirm the
    result are requested.
    """
    waiting = dict.fromkeys(holders, cids)
    while True:
        for holder, rest in waiting.items():
            places = {n * (len(rest) - 1) // (_SAMPLES - 1) for n in range(_SAMPLES)}
            for cid in (rest[place] for place in sorted(places, reverse=True)):
                while holder.has_pin(cid) != pinned:
                    if (took_s := time.perf_counter() - began) > limit_s:
                        count = len(
                            set(cids) - holder.pins() if pinned else holder.pins() & set(cids)
                        )
                        verb = "lacks" if pinned else "still has"
                        kind = Stuck if count == len(cids) else InvalidRun
                        raise kind(f"a Kubo {verb} {count} pins after {limit_s:g} s")
                    time.sleep(max(_MIN_PAUSE_S, _PAUSE_SHARE * took_s))
        took_s = time.perf_counter() - began
        lists = zip(waiting, on_each(list(waiting), lambda each: each.pins()), strict=True)
        waiting = {
            holder: rest
            for holder, pins in lists
            if (rest := [cid for cid in cids if (cid in pins) != pinned])
        }
        if not waiting:
            return took_s
