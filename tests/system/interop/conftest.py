"""Fixtures that build and run test peers. Tests that use them are marked ``go``."""

import os
from collections.abc import AsyncIterator, Callable
from functools import cache
from pathlib import Path

import pytest

from tests.support.processes.go_build import (
    DEFAULT_RELEASE,
    build_cluster_daemon,
    build_go_peer,
    go_command,
)
from tests.support.processes.launcher import PYTHON_PEER
from tests.support.processes.peer_process import PeerOptions, PeerProcess, open_peers
from tests.system.interop.cluster import Launch
from tests.system.interop.matrix.mixed_cluster import MixedCluster
from tests.system.interop.matrix.settings import Setting, setting_in_ci, settings_of


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Limit the time of the test function only. Fixtures may build Go programs, with their own limit."""
    for item in items:
        if item.get_closest_marker("go") and not item.get_closest_marker("timeout"):
            item.add_marker(pytest.mark.timeout(60, func_only=True))


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Parametrize the cases of the matrix: with a few settings, or with all if ``INTEROP_FULL`` is set."""
    if "setting" in metafunc.fixturenames:
        is_full = bool(os.environ.get("INTEROP_FULL"))
        case = metafunc.definition.name
        settings = [
            pytest.param(setting, marks=() if setting == setting_in_ci(case) else pytest.mark.long)
            for setting in settings_of(case, is_full=is_full)
        ]
        metafunc.parametrize("setting", settings, ids=str)


@pytest.fixture
def go_release(request: pytest.FixtureRequest) -> str:
    """Return the hashicorp/raft release of the Go peers."""
    if "setting" in request.fixturenames:
        setting: Setting = request.getfixturevalue("setting")
        return setting.release
    return DEFAULT_RELEASE


@pytest.fixture
async def mixed(launch: Launch, setting: Setting) -> MixedCluster:
    """Start a cluster with the test's setting."""
    cluster = MixedCluster(setting, launch)
    await cluster.start()
    return cluster


@pytest.fixture(scope="session")
def go_binaries() -> Callable[[str], Path]:
    """Return a function that builds the Go peer of a release. Without ``go``, skip, or fail in CI."""
    if go_command() is None:
        reason = "go is not installed: no Go peer to test against"
        if os.environ.get("CI"):
            pytest.fail(reason)
        pytest.skip(reason)
    return cache(build_go_peer)


@pytest.fixture
def go_binary(go_binaries: Callable[[str], Path], go_release: str) -> Path:
    return go_binaries(go_release)


@pytest.fixture(scope="session")
def cluster_daemon(go_binaries: Callable[[str], Path]) -> Path:
    """Build ``ipfs-cluster-service``. Without Go, ``go_binaries`` skips the test."""
    return build_cluster_daemon()


@pytest.fixture
async def launch(go_binary: Path, tmp_path: Path) -> AsyncIterator[Launch]:
    """Return a function that starts peers: ``await launch("go1", options)``. They end with the test."""
    async with open_peers() as make:

        async def start(name: str, options: PeerOptions) -> PeerProcess:
            command = [str(go_binary)] if name.startswith("go") else PYTHON_PEER
            peer = make(name, command, tmp_path / name, options)
            await peer.start()
            return peer

        yield start
