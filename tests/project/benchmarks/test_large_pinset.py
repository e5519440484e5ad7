"""The prepared pinset, its stand-in for Kubo, and the steps that are measured on it."""

import hashlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from benchmarks import steps
from benchmarks.daemon_cluster import PythonDaemons
from benchmarks.fake_ipfs import count_reads, fake_ipfs
from benchmarks.generated_dag import GeneratedDag
from benchmarks.http_calls import call, count_in, port_of
from benchmarks.http_load import random_cid
from benchmarks.kubos import export_all
from benchmarks.parts import large_pinset
from benchmarks.plan import Plan
from benchmarks.prepared_pinset import PreparedPinset
from benchmarks.results import Metric, Results
from benchmarks.validity import InvalidRun
from node.ipfs.car import Block
from node.ipfs.links import links_in_steps
from pinstate.cid import cid_text, parse_cid
from pinstate.pin_protobuf import decode_pin
from pinstate.snapshot import read_records

PINS = 300


@pytest.fixture
def pinset(tmp_path: Path) -> PreparedPinset:
    return PreparedPinset.cached(PINS, tmp_path)


@pytest.fixture
def port(pinset: PreparedPinset) -> Iterator[int]:
    with fake_ipfs(pinset) as address:
        yield port_of(address)


def test_prepared_snapshot_has_each_pin_once_and_in_no_order(pinset) -> None:
    pins = [decode_pin(value, cid) for cid, value in read_records([pinset.snapshot.read_bytes()])]

    by_age = sorted(pins, key=lambda pin: pin.timestamp)
    assert [(pinset.cid(n), pinset.name(n), {"user": f"u{n:03}"}) for n in range(PINS)] == [
        (pin.cid_text, pin.name, dict(pin.metadata)) for pin in by_age
    ]
    assert pins not in (by_age, sorted(pins, key=lambda pin: pin.cid))
    assert all(pin.cid_text in pinset and pin.is_everywhere for pin in pins)
    assert pinset.cid(PINS) not in pinset


def test_stand_in_for_kubo_lists_only_prepared_and_added_pins(pinset, port) -> None:
    old, first, second = pinset.cid(7), random_cid().decode(), random_cid().decode()
    some = f"POST /api/v0/pin/ls?names=true&arg={old}&arg={first}&arg={second}"
    with pytest.raises(InvalidRun, match=f"{first}.* is not pinned"):
        call(port, some)
    assert 1 == call(port, f"{some}&stream=true").count(b"\n")

    call(port, f"POST /api/v0/pin/add?name=ours&arg={first}&arg={second}")

    assert 2 == call(port, some).count(b'"ours"')
    listed = call(port, "POST /api/v0/pin/ls?stream=true&type=recursive").decode()
    assert (PINS + 2, 1, 1) == (listed.count("\n"), listed.count(old), listed.count(second))
    assert b"" == call(port, "POST /api/v0/pin/ls?stream=true&type=direct")


def read_dag(port: int, root: str) -> list[Block]:
    top = Block(parse_cid(root), call(port, f"POST /api/v0/block/get?arg={root}"))
    links = filter(None, links_in_steps(*top))
    return [top, *(block for link in links for block in read_dag(port, cid_text(link)))]


def test_stand_in_for_kubo_serves_blocks_that_have_their_hashes(pinset) -> None:
    dag = GeneratedDag(1001, 100)
    with fake_ipfs(pinset, dags=[dag]) as address:
        small, large = (read_dag(port_of(address), cid) for cid in (pinset.cid(7), dag.cid))
        with pytest.raises(InvalidRun, match="knows only the blocks"):
            read_dag(port_of(address), random_cid().decode())
        assert 1 + dag.block_count == count_reads(address)
        assert export_all(port_of(address), [dag.cid] * 3, 2) > 3 * len(dag.root.data)
        with pytest.raises(InvalidRun, match="an export failed"):
            export_all(port_of(address), [random_cid().decode()], 1)

    assert [pinset.cid(7), dag.cid] == [cid_text(blocks[0].cid) for blocks in (small, large)]
    assert (1, 1 + 2 + 1001) == (len(small), len(set(large)))
    assert all(cid.endswith(hashlib.sha256(data).digest()) for cid, data in small + large)


@pytest.mark.parametrize("size", range(1, 9))
def test_texts_are_counted_once_wherever_the_chunks_end(size) -> None:
    data = b"pinned\nerror\npinned pinned\n"
    chunks = (data[start : start + size] for start in range(0, len(data), size))

    assert [3, 3, 1] == count_in(chunks, [b"\n", b"pinned", b"error"])


def test_failed_step_is_recorded_and_the_next_one_runs(monkeypatch, capsys) -> None:
    def wrong() -> None:
        raise InvalidRun("a wrong answer")

    monkeypatch.setattr(steps, "wait_until_idle", lambda _: None)
    results, metrics = Results(), [Metric(name, "s") for name in "abc"]
    runner = steps.Steps(PythonDaemons([]), results, "Python")

    runner.run(metrics[0], wrong, with_writes=False)
    runner.run(metrics[1], lambda: 5, with_writes=False, check=wrong)
    runner.run(metrics[2], lambda: 7, with_writes=False)

    assert [{}, {}, {"Python": [7]}] == [results.values[metric] for metric in metrics]
    assert {(metric, "Python"): "a wrong answer" for metric in metrics[:2]} == results.failures
    assert "Python, a: FAILED: a wrong answer" in capsys.readouterr().out


@pytest.mark.linux
def test_tenfold_measures_both_sizes_in_one_run(monkeypatch) -> None:
    metric, results = Metric("pins", "count"), Results()
    monkeypatch.setattr(
        large_pinset, "_run_round", lambda name, plan, figures: figures.add(metric, name, plan.pins)
    )

    large_pinset.TENFOLD.measure(Plan(pins=50), results)

    assert {metric: {"Python": [50], "A tenth of the pins": [5]}} == results.values
