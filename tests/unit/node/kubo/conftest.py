import inspect
from unittest.mock import Mock

import pytest

from node.kubo import durability, files_root, supervisor, synced_shards
from tests.support.kubo.stand_in import config_of
from tests.support.rattler_stand_in import BUILDS, write_stand_in
from tests.unit.node.kubo.fakes import Kubo


@pytest.fixture
def tools(tmp_path, monkeypatch):
    """The only folder on the PATH. It has the stand-in for py-rattler, and no ``ipfs`` yet."""
    folder = tmp_path / "tools"
    for name, value in (write_stand_in(folder) | {"PATH": str(folder)}).items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr("node.kubo.program.BUILDS", BUILDS)
    return folder


@pytest.fixture
def kubo(tmp_path, monkeypatch):
    """The ``fakes.Kubo`` that each ``ManagedKubo`` of the test starts."""

    async def call(work, *arguments):
        result = work(*arguments)
        return await result if inspect.isawaitable(result) else result

    kubo = Kubo(config_of(tmp_path))
    kubo.config.repository.mkdir(parents=True)
    for module in (durability, files_root, supervisor, synced_shards):
        monkeypatch.setattr(module, "run_in_thread", call)
    monkeypatch.setattr(supervisor, "set_up", lambda *_: "ipfs")
    for name in ("maintain", "renew_config"):
        monkeypatch.setattr(supervisor, name, Mock(return_value=""))
    monkeypatch.setattr(supervisor, "prepare_start", kubo.prepare_start)
    monkeypatch.setattr(supervisor, "open_block_files", kubo.open_block_files)
    monkeypatch.setattr(supervisor, "KuboProcess", kubo)
    monkeypatch.setattr(files_root, "connect", kubo.connect)
    monkeypatch.setattr(files_root, "run_command", kubo.run_command)
    return kubo
