"""How the benchmarks decide that a load has ended, and what they count meanwhile."""

from collections.abc import Iterator
from pathlib import Path
from time import perf_counter

import pytest

from benchmarks import holders, plan
from benchmarks.holders import Holder, wait_for_pins
from benchmarks.http_calls import call, port_of
from benchmarks.kubos import running_kubos
from benchmarks.parts.background import lowest_rate
from benchmarks.prepared_pinset import PreparedPinset
from benchmarks.validity import InvalidRun, Stuck

CIDS = [f"cid-{number}" for number in range(100)]


class SlowHolder(Holder):
    """Changes one pin with each question about a pin, in the order of ``changes``."""

    def __init__(self, held: list[str], changes: list[str]) -> None:
        self.held, self.changes, self.lists = set(held), changes, 0

    def has_pin(self, cid: str) -> bool:
        self.held ^= set(self.changes[:1])
        self.changes = self.changes[1:]
        return cid in self.held

    def pins(self) -> set[str]:
        self.lists += 1
        return set(self.held)


@pytest.mark.parametrize("pinned", [True, False])
def test_load_ends_with_its_last_pin_and_needs_few_lists(monkeypatch, pinned) -> None:
    monkeypatch.setattr(holders.time, "sleep", lambda _: None)
    orders = CIDS, CIDS[::-1], [*CIDS[:3], *CIDS[4:], *["other"] * 20, CIDS[3]]
    kubos = [SlowHolder([] if pinned else CIDS, order) for order in orders]

    wait_for_pins(kubos, CIDS, pinned=pinned, began=perf_counter(), limit_s=60)

    assert [[], [], []] == [kubo.changes for kubo in kubos]
    assert max(kubo.lists for kubo in kubos) <= 2


@pytest.mark.parametrize(("lacking", "kind"), [(1, InvalidRun), (100, Stuck)])
def test_load_fails_if_one_pin_never_arrives_and_is_stuck_if_none_does(lacking, kind) -> None:
    with pytest.raises(InvalidRun, match=f"lacks {lacking} pins") as caught:
        wait_for_pins([SlowHolder(CIDS[lacking:], [])], CIDS, pinned=True, began=0, limit_s=0)

    assert kind is caught.type


@pytest.mark.parametrize(("pause", "rate"), [(range(0), 8), (range(13, 19), 2), (range(12, 21), 0)])
def test_lowest_rate_finds_a_pause_that_spans_two_whole_seconds(pause, rate) -> None:
    assert rate == lowest_rate([tick / 8 for tick in range(33) if tick not in pause])


@pytest.mark.go
def test_kubos_start_with_the_prepared_pins_and_leave_the_cache_whole(
    tmp_path, monkeypatch
) -> None:
    monkeypatch.setattr(plan, "CACHE", tmp_path)
    pinset = PreparedPinset.cached(3, tmp_path)
    files = {pinset.cid(number): block for number, block in enumerate(pinset.blocks())}
    for folder in ("first", "second"):
        (tmp_path / folder).mkdir()
        with running_kubos(tmp_path / folder, 1, holding=pinset) as [kubo]:
            holder = Holder(port_of(kubo.api_multiaddr))
            assert set(files) <= holder.pins()
            holder.check_held(files)
            kubo.post("pin/rm", arg=pinset.cid(0))
            holder.check_gone([pinset.cid(0)])


@pytest.fixture
def kubo_port(tmp_path: Path) -> Iterator[int]:
    with running_kubos(tmp_path, 1) as [kubo]:
        yield port_of(kubo.api_multiaddr)


@pytest.mark.go
def test_real_kubo_counts_only_calls_of_others_and_shows_what_survives(kubo_port) -> None:
    holder = Holder(kubo_port)
    before, first_pins = holder.calls_of_others(), holder.pins()
    files = holder.store([b"kept", b"dropped"])
    kept, dropped = sorted(files, key=lambda cid: len(files[cid]))
    call(kubo_port, f"POST /api/v0/pin/add?arg={kept}")

    assert (True, False) == (holder.has_pin(kept), holder.has_pin(dropped))
    assert first_pins | {kept} == holder.pins()
    with pytest.raises(InvalidRun, match=f"kept 1 blocks, such as {kept}"):
        holder.check_gone(files)
    holder.check_held({kept: b"kept"})
    for wrong in (files, {kept: b"other"}):
        with pytest.raises(InvalidRun):
            holder.check_held(wrong)
    assert 1 == holder.calls_of_others() - before
