"""``python -m benchmarks.kubo_memory`` prints how much memory Kubo needs to answer `pin/ls`."""

from collections.abc import Callable
from typing import Final

from benchmarks.http_calls import call, port_of
from benchmarks.kubos import running_kubos
from benchmarks.plan import CACHE, scratch_folder
from benchmarks.prepared_pinset import PreparedPinset
from benchmarks.usage import kubo_peak_bytes
from benchmarks.validity import InvalidRun
from node.ipfs.daemon import LIST_PAGE_PINS
from node.work.batches import batched

_PINS: Final = 100_000
_ROUNDS: Final = 3
_LS: Final = "POST /api/v0/pin/ls?type=recursive"


def _list(port: int, _: PreparedPinset) -> int:
    return call(port, f"{_LS}&stream=true").count(b'"Cid"')


def _ask(port: int, pinset: PreparedPinset) -> int:
    batches = batched(sorted(map(pinset.cid, range(pinset.pins))), LIST_PAGE_PINS)
    answers = (call(port, f"{_LS}&arg={'&arg='.join(cids)}") for cids in batches)
    return sum(answer.count(b'"recursive"') for answer in answers)


def _growth_mb(count_pins: Callable[[int, PreparedPinset], int], pinset: PreparedPinset) -> float:
    """Run ``count_pins`` on a new Kubo that holds ``pinset``, and return the growth of its peak memory."""
    with scratch_folder() as folder, running_kubos(folder, 1, holding=pinset) as [kubo]:
        before = kubo_peak_bytes(kubo)
        # A list has one more pin, because a new Kubo pins the empty folder.
        if (count := count_pins(port_of(kubo.api_multiaddr), pinset)) < pinset.pins:
            raise InvalidRun(f"Kubo has listed only {count} of {pinset.pins} pins")
        return (kubo_peak_bytes(kubo) - before) / 1e6


def main() -> None:
    pinset = PreparedPinset.cached(_PINS, CACHE)
    for name, count_pins in (("one list", _list), (f"{LIST_PAGE_PINS} pins at a time", _ask)):
        growths = sorted(round(_growth_mb(count_pins, pinset)) for _ in range(_ROUNDS))
        print(f"{_PINS} pins, {name}: {growths[0]} to {growths[-1]} MB", flush=True)


if __name__ == "__main__":
    main()
