"""Crash images of random workloads, and seeded faults that they must reveal."""

from collections.abc import Callable
from typing import Any
from unittest.mock import Mock

import pytest

from raft_over_libp2p.core.ready import HardState
from raft_over_libp2p.storage import recovery
from raft_over_libp2p.storage.vote_store import VoteStore
from tests.support.long_cases import first_in_ci
from tests.support.raft.crash_seeds import run_until
from tests.support.raft.fake_filesystem import FakeFileSystem

pytestmark = pytest.mark.slow

_PARTS = 16
_IMAGES = 1_600
"""Crash images per part. `make crash-images` checks more."""


@pytest.mark.timeout(180)
@pytest.mark.parametrize("part", first_in_ci(1, range(_PARTS)))
def test_no_crash_of_a_random_workload_loses_or_invents_anything(part: int) -> None:
    checked = run_until(_IMAGES, range(part * 1000, part * 1000 + 1000))

    assert [] == checked.lost
    assert checked.images >= _IMAGES


def _term_and_vote_in_two_writes(patch: pytest.MonkeyPatch) -> None:
    save = VoteStore.save

    def torn(self: VoteStore, state: HardState) -> None:
        save(self, HardState(state.term, self.load().vote))
        save(self, state)

    patch.setattr(VoteStore, "save", torn)


def _names_in_a_snapshot_not_synced(patch: pytest.MonkeyPatch) -> None:
    real = FakeFileSystem.sync_directory
    patch.setattr(
        FakeFileSystem,
        "sync_directory",
        lambda self, path: None if path.endswith(".tmp") else real(self, path),
    )


def _new_segments_not_synced(patch: pytest.MonkeyPatch) -> None:
    real = FakeFileSystem.sync_directory
    patch.setattr(
        FakeFileSystem,
        "sync_directory",
        lambda self, path: None if path == "/raft/log" else real(self, path),
    )


def _disagreeing_log_kept(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(recovery, "_follows", lambda *_: True)


FAULTS = [
    _term_and_vote_in_two_writes,
    _names_in_a_snapshot_not_synced,
    _new_segments_not_synced,
    _disagreeing_log_kept,
]


@pytest.mark.parametrize("fault", FAULTS)
def test_seeded_fault_still_applies(fault, monkeypatch: pytest.MonkeyPatch) -> None:
    patcher = Mock(wraps=monkeypatch)

    fault(patcher)  # It raises AttributeError if the function that it replaces is gone.

    patcher.setattr.assert_called()


@pytest.mark.long
@pytest.mark.parametrize("fault", FAULTS)
def test_a_seeded_fault_shows_in_a_few_workloads(
    fault: Callable[[pytest.MonkeyPatch], Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    fault(monkeypatch)

    assert run_until(4_000, range(1000)).lost
