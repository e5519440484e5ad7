import pytest

from tests.support.rattler_stand_in import BUILDS, write_stand_in


@pytest.fixture
def tools(tmp_path, monkeypatch):
    """The only folder on the PATH. It has the stand-in for py-rattler, and no ``ipfs`` yet."""
    folder = tmp_path / "tools"
    for name, value in (write_stand_in(folder) | {"PATH": str(folder)}).items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr("node.kubo.program.BUILDS", BUILDS)
    return folder
