"""Fixed seeds of the content simulation."""

import os
import subprocess
import sys

import pytest

from tests.simulation.content.profiles import (
    DISK_FAULTS,
    FAULTS,
    HEALING_REQUESTS,
    MANAGED_REQUESTS,
    POWER_FAULTS,
    PROCEDURES,
    REQUESTS,
)
from tests.simulation.content.seeds import run_seed
from tests.support.long_cases import first_in_ci
from tests.support.paths import PROJECT

_SHORT = {"size": 3, "faults_s": 25, "requests": REQUESTS, "request_pause_s": 1}


@pytest.mark.parametrize("has_go_holder", [False, True])
def test_short_run_keeps_all_content(has_go_holder: bool) -> None:
    faults = ("partition_kubos", "fill_kubo", "shift_clock")
    fixed = {"has_go_holder": has_go_holder, "has_tiny_limits": not has_go_holder}
    journal = run_seed(0, **_SHORT, **fixed, faults=faults, procedures=())

    assert journal.violation is None, "\n".join(journal.lines)
    assert journal.events["stores"]


def test_short_run_with_a_store_keeps_all_content() -> None:
    faults = ("partition_kubos", "crash_at_next_pin", "stop_kubo")
    journal = run_seed(0, **_SHORT, has_store=True, faults=faults, procedures=())

    assert journal.violation is None, "\n".join(journal.lines)
    assert journal.events["stores"]


@pytest.mark.parametrize("has_store", [False, True])
def test_short_run_with_adoptions_and_kills_keeps_all_content(has_store: bool) -> None:
    fixed = _SHORT | {"requests": ("adopt", "adopt", "adopt", "remove", "move"), "files": 40}
    calm = {"has_go_holder": False, "loses_member": False, "procedures": (), "kubo_s": 0.002}
    journal = run_seed(0, **fixed, **calm, has_store=has_store, faults=("crash", "partition_kubos"))

    assert journal.violation is None, "\n".join(journal.lines)
    assert journal.events["adoption succeeds"]
    assert journal.events["crashes"]


# With seed 5, the faults leave so little time with a leader that no list keeps a date.
@pytest.mark.parametrize("seed", first_in_ci(1, [0, 1, 2, 3, 4, 6, 7, 8]))
def test_lists_that_keep_dates_keep_all_content(seed: int) -> None:
    requests = ("upload", "move", "read_status", *("list_factor", "remove_and_import") * 2)
    fixed = _SHORT | {"requests": requests, "files": 4, "faults_s": 60, "kubo_s": 0.002}
    journal = run_seed(seed, **fixed, faults=("partition", "crash"), procedures=("drain",))

    assert journal.violation is None, "\n".join(journal.lines)
    assert journal.events["keeps a date"]


def test_short_run_with_car_uploads_keeps_all_content() -> None:
    fixed = _SHORT | {"requests": ("upload_car", "upload_car", "remove"), "faults_s": 25}
    journal = run_seed(0, **fixed, faults=("partition_kubos", "stop_kubo"), procedures=())

    assert journal.violation is None, "\n".join(journal.lines)
    assert journal.events["upload succeeds"]
    assert journal.events["partial upload succeeds"]


def test_short_run_with_damaged_blocks_heals_and_repairs() -> None:
    fixed = _SHORT | {"requests": ("upload", "upload", "upload", "move", *HEALING_REQUESTS)}
    healing = {"scrub_interval_s": 10, "repair_after_s": 10, "last_outage": "member"}
    calm = {"has_go_holder": False, "loses_member": False, "procedures": (), "kubo_s": 0.002}
    journal = run_seed(0, **fixed, **healing, **calm, faults=DISK_FAULTS, fault_pause_s=2)

    assert journal.violation is None, "\n".join(journal.lines)
    assert journal.events["has a damaged block"]


def test_calm_phase_rebalances_and_frees_space() -> None:
    fixed = _SHORT | {"faults_s": 0, "faults": (), "procedures": (), "kubo_s": 0.002}
    calm = {"has_go_holder": False, "loses_member": False, "manners": ("alone",)}
    journal = run_seed(0, **fixed, **calm, gc_watermark=50, calm_steps=("even_out", "await_space"))

    assert journal.violation is None, "\n".join(journal.lines)
    assert journal.events["rebalance moves"]
    assert journal.events["frees space by itself"]


def test_short_run_of_managed_members_keeps_the_floor_and_frees_needed_room() -> None:
    fixed = _SHORT | {"size": 2, "requests": MANAGED_REQUESTS, "faults_s": 8, "kubo_s": 0.002}
    calm = {"has_go_holder": False, "loses_member": False, "faults": (), "procedures": ()}
    managed = {"is_managed": True, "calm_steps": ("need_garbage",), "needs": ("pin",)}
    journal = run_seed(0, **fixed, **calm, **managed, factors=((-1, -1),), garbage_pause_s=1000)

    assert journal.violation is None, "\n".join(journal.lines)
    assert journal.events["ends need_garbage"]
    assert journal.events["frees space by itself"]


def test_short_run_with_power_failures_counts_only_durable_copies() -> None:
    requests = ("upload", "upload", "pin", "move", "verify", "add_big_file")
    fixed = _SHORT | {"requests": requests, "kubo_s": 0.002, "fault_pause_s": 4}
    calm = {"has_go_holder": False, "loses_member": False, "procedures": ()}
    managed = {"is_managed": True, "sync_s": 5, "undoes_record": True}
    journals = [run_seed(n, **fixed, **calm, **managed, faults=POWER_FAULTS) for n in (2, 4)]

    for journal in journals:
        assert journal.violation is None, "\n".join(journal.lines)
        assert journal.events["loses unsynced blocks"]
    # The faults can hit each upload of one short run.
    assert any(journal.events["upload succeeds"] for journal in journals)


@pytest.mark.parametrize("seed", first_in_ci(1, range(3)))
def test_overtaken_pin_keeps_the_holders_of_an_upload(seed: int) -> None:
    fixed = _SHORT | {"requests": ("overtake",), "faults_s": 140, "files": 40, "kubo_s": 0.002}
    journal = run_seed(seed, **fixed, has_go_holder=False, faults=(), procedures=())

    assert journal.violation is None, "\n".join(journal.lines)


@pytest.mark.long
@pytest.mark.timeout(400)
def test_seeds_pass_and_reach_every_kind_of_event() -> None:
    missing = {
        *(f"begins {name}" for name in PROCEDURES),
        *("stops", "is cut off", "are cut off", "collects garbage"),
        *(f"has a {what}" for what in ("full Kubo", "dead Kubo", "wrong clock")),
        *("upload succeeds", "moves", "expires", "replaces", "gets an operator's pin"),
    }
    for seed in range(40):
        journal = run_seed(
            seed, requests=REQUESTS, faults=FAULTS, procedures=PROCEDURES, request_pause_s=4
        )
        assert journal.violation is None, "\n".join(journal.lines)
        missing -= journal.events.keys()
        if not missing:
            break

    assert set() == missing


@pytest.mark.long
def test_seed_gives_the_same_content_run_in_another_process() -> None:
    seed = 16  # A short run that has tiny limits, damaged blocks, groups and difficult content.
    with subprocess.Popen(
        [sys.executable, "-m", "tests.simulation.content", "--seed", str(seed)],
        cwd=PROJECT,
        env=os.environ | {"PYTHONHASHSEED": "1"},
        stdout=subprocess.PIPE,
        text=True,
    ) as replay:
        lines = run_seed(seed).lines
        output, _ = replay.communicate()

    assert 0 == replay.returncode
    assert [*lines, "content: 1 seeds, 0 violations"] == output.splitlines()
