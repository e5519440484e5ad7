"""Fixed seeds of the server simulation. ``tests/simulation/core/test_faults.py`` runs its seeded faults."""

import os
import subprocess
import sys
from collections import Counter

import pytest

from tests.simulation.server.seeds import run_seed, try_seed
from tests.support.long_cases import first_in_ci
from tests.support.paths import PROJECT

_EVENTS = {
    *(
        f"loses {what} of a {kind}"
        for what in ("the folder", "all files")
        for kind in ("sole founder", "joint founder", "joined server")
    ),
    *(f"gets a foreign folder {when} member" for when in ("as", "as no")),
    *(f"ends with {error}" for error in ("StateLost", "ClusterExists", "DiskFull", "FilesLost")),
    *(f"{call} done" for call in ("remove_server", "snapshot", "leadership_transfer")),
    "brings back folders of the earlier release",
    "join PeerNotAdded",
    "propose OutcomeUnknown",
    "was idle",
    "has small disks",
    "propose_if done",
    "stalls in a burst",
    "end in different terms",
    "have conflicting writes",
    "gets a vote by the recovery",
    "crashes in its recovery",
    "is recovered twice",
    "returns with its old folder",
    "takes the vote of a dead voter",
    "takes the vote of a running voter",
    "cannot take the vote of a running voter",
}
_MORE_SEEDS = range(4, 114)
_RICH_SEEDS = (12, 21, 22, 42, 44, 47, 85, 95)
"""Together they reached all events when they were chosen."""


@pytest.mark.parametrize("seed", range(4))
def test_whole_servers_pass_all_checks(seed: int) -> None:
    assert "" == try_seed(seed)


def test_servers_with_non_voters_pass_all_checks() -> None:
    events: Counter[str] = Counter()
    for seed in range(1_000_000, 1_000_005):
        journal = run_seed(seed, has_non_voters=True)
        assert journal.violation is None, seed
        events += journal.events

    assert {"add_nonvoter done", "demote_voter done"} <= set(events)


@pytest.mark.timeout(400)
def test_few_seeds_reach_every_kind_of_fault() -> None:
    missing = set(_EVENTS)
    for seed in (*_RICH_SEEDS, *_MORE_SEEDS):
        journal = run_seed(seed)
        assert journal.violation is None, try_seed(seed)
        missing -= journal.events.keys()
        if not missing:
            break

    assert set() == missing


@pytest.mark.long
@pytest.mark.timeout(400)
def test_more_seeds_pass_and_reach_every_kind_of_fault() -> None:
    events: Counter[str] = Counter()
    for seed in _MORE_SEEDS:
        journal = run_seed(seed)
        assert journal.violation is None, try_seed(seed)
        events += journal.events

    assert set() == _EVENTS - set(events)


@pytest.mark.parametrize("seed", first_in_ci(1, [1, 2, 3]))
def test_seed_gives_the_same_run_in_another_process(seed: int) -> None:
    replay = subprocess.run(
        [sys.executable, "-m", "tests.simulation.server", "--seed", str(seed), "--messages"],
        cwd=PROJECT,
        env=os.environ | {"PYTHONHASHSEED": str(seed)},
        capture_output=True,
        text=True,
        check=True,
    )

    lines = run_seed(seed, has_messages=True).lines
    assert [*lines, "server: 1 seeds, 0 violations"] == replay.stdout.splitlines()
