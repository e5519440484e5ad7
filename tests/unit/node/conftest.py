"""What the tests of the commands share."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.node.cli_runner import run, serving  # noqa: F401 - run is a fixture
from tests.support.node.fake_daemon import FakeDaemon, fake_daemon
from tests.support.node.fakes import FakeConsensus


@pytest.fixture(autouse=True)
def _no_download_of_kubo(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """A new folder has a managed Kubo. Only the tests of that Kubo let ``init`` install it."""
    if "kubo" not in request.path.parent.name + request.path.name:
        for module in ("maintenance.folder_setup", "embedding.peer_folder"):
            monkeypatch.setattr(f"node.{module}.set_up", lambda *_: None)


@pytest.fixture
def consensus() -> FakeConsensus:
    return FakeConsensus()


@pytest.fixture
def url(consensus: FakeConsensus, tmp_path: Path) -> Iterator[str]:
    with serving(consensus, tmp_path) as url:
        yield url


@pytest.fixture
def daemon() -> Iterator[FakeDaemon]:
    """A Go peer that answers every request as a real one did."""
    with fake_daemon() as daemon:
        yield daemon
