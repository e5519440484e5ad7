"""The documented install commands work for a user who has only uv: ``make install-check``.

uv downloads the dependencies, and the peer downloads Kubo. Tests use only loopback, so pytest collects
this file only if it is named.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass
from importlib.metadata import distributions
from pathlib import Path
from typing import Final

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.support.documents import blocks
from tests.support.paths import PROJECT
from tests.support.processes.daemons import Daemon, free_ports

pytestmark = pytest.mark.timeout(300)

_GUIDE: Final = PROJECT / "docs/install.md"
_LOCK: Final = "requirements/run.lock"
_BUILD_ONLY: Final = {
    "hatchling",
    "editables",
    "pathspec",
    "pluggy",
    "tomlkit",
    "trove-classifiers",
}
"""The packages of the lock that only build the project."""
_CLONE: Final = "'.[daemon]'"
_DOWNLOAD_SETTINGS: Final = re.compile(
    r"SSL_CERT_\w+|\w+_PROXY|UV_\w*(INDEX|CERTS|TLS)\w*", re.IGNORECASE
)


@dataclass
class User:
    """A user with an empty home folder, and with uv but not ``raft-node`` on the PATH."""

    home: Path
    environment: dict[str, str]

    def run(self, *command: str, folder: Path | None = None) -> str:
        ran = subprocess.run(
            command, cwd=folder or self.home, env=self.environment, capture_output=True, text=True
        )
        assert ran.returncode == 0, ran.stdout + ran.stderr
        return ran.stdout


@pytest.fixture
def user(tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> User:
    home, tools = tmp_path / "home", tmp_path / "bin"
    home.mkdir()
    tools.mkdir()
    (tools / "uv").symlink_to(Path(sys.executable).with_name("uv"))
    (tools / "python3").symlink_to(Path(sys.executable).resolve())
    settings = tomllib.loads((PROJECT / "pyproject.toml").read_text())["tool"]["uv"]
    cache = tmp_path_factory.getbasetemp() / "uv-cache"
    environment = {
        **{name: value for name, value in os.environ.items() if _DOWNLOAD_SETTINGS.fullmatch(name)},
        "HOME": str(home),
        "PATH": f"{tools}:/usr/bin:/bin",
        "SHELL": "/bin/bash",
        "CC": "false",  # No compiler.
        "UV_CACHE_DIR": str(cache),
        "UV_OFFLINE": str(cache.exists()).lower(),  # The first install has downloaded everything.
        "UV_PYTHON_DOWNLOADS": "never",
        # The result depends on the commit, and not on the releases of the day.
        "UV_EXCLUDE_NEWER": settings["exclude-newer"],
    }
    return User(home, environment)


@pytest.fixture
def clone(user: User, tmp_path: Path) -> Path:
    """A new repository with the files of the working tree."""
    folder = tmp_path / "clone"
    listed = subprocess.check_output(["git", "ls-files", "-z"], cwd=PROJECT, text=True)
    for name in listed.split("\0")[:-1]:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(PROJECT / name, folder / name)
    commit = "git -c user.name=test -c user.email=test@example.org commit -qm test"
    user.run("sh", "-c", f"git init -q && git add . && {commit}", folder=folder)
    return folder


@pytest.fixture
def daemon(user: User) -> Iterator[Daemon]:
    """The peer in the user's default folder, which does not exist yet."""
    peer = Daemon(user.home / ".raft-node", f"http://127.0.0.1:{free_ports(1)[0]}", "")
    yield peer
    if peer.process is not None:
        peer.process.kill()
        peer.process.wait()


def _install(source: str, user: User, clone: Path) -> str:
    """Run the README's commands with the guide's argument for ``source``, and delete the clone.

    Returns the path at which a new terminal finds ``raft-node``.
    """
    commands = "\n".join(re.findall(r"(?m)^uv tool .*", (PROJECT / "README.md").read_text()))
    argument = re.search(rf"^\| {source} \| `(.+?)` \|", _GUIDE.read_text(), re.MULTILINE)[1]
    assert _CLONE in commands
    assert commands.splitlines()[0] == blocks(_GUIDE, "sh")[0].splitlines()[0]
    if "WHEEL" in argument:
        user.run("uv", "build", "--wheel", folder=clone)
        argument = argument.replace("WHEEL", str(*clone.glob("dist/*.whl")))
    argument = argument.replace("+URL", f"+{clone.as_uri()}")
    folder = clone if argument == _CLONE else user.home
    shutil.copytree(clone / "requirements", user.home / "requirements")
    user.run("sh", "-ec", commands.replace(_CLONE, argument), folder=folder)
    shutil.rmtree(clone)
    program = user.run("bash", "--login", "-c", "command -v raft-node").splitlines()[-1]
    assert Path(program).is_relative_to(user.home)
    assert _locked_versions() == _installed_versions(Path(program).resolve().parents[1])
    return program


def _locked_versions() -> dict[str, str]:
    lines = re.findall(r"(?m)^(\w.*) \\$", (PROJECT / _LOCK).read_text())
    return {
        locked.name: str(locked.specifier).removeprefix("==")
        for locked in map(Requirement, lines)
        if locked.name not in _BUILD_ONLY and (not locked.marker or locked.marker.evaluate())
    }


def _installed_versions(environment: Path) -> dict[str, str]:
    found = distributions(path=[str(*environment.glob("lib/*/site-packages"))])
    versions = {canonicalize_name(package.name): package.version for package in found}
    del versions["raft-over-libp2p"]
    return versions


def test_readme_puts_the_command_on_the_path(user: User, clone: Path) -> None:
    program = _install("a clone", user, clone)

    shown = user.run(program, "--help")

    assert "daemon" in shown
    manual = Path(shown.partition("Manual: ")[2].strip())
    assert manual.is_relative_to(user.home)
    assert (PROJECT / "docs/index.md").read_text() == manual.read_text()


@pytest.mark.parametrize("source", ["a wheel", "git"])
def test_installed_command_runs_a_peer_without_the_clone(
    source: str, user: User, clone: Path, daemon: Daemon
) -> None:
    program = _install(source, user, clone)
    assert shutil.which("ipfs", path=user.environment["PATH"]) is None
    user.run(
        *(program, "init", "--ipfs", "managed", "--pinning-listen", "none"),
        *("--listen", f"/ip4/127.0.0.1/tcp/{free_ports(1)[0]}"),
        *("--api-listen", f"/ip4/127.0.0.1/tcp/{daemon.url.rpartition(':')[2]}"),
    )
    daemon.program, daemon.environment = (program,), {**user.environment, "PYTHONPATH": ""}
    daemon.start()
    daemon.wait_until(lambda status: status["role"] == "Leader")
    (user.home / "file").write_bytes(content := os.urandom(1_000_000))
    user.run(program, "get", user.run(program, "add", "-Q", "file").strip(), "-o", "copy")
    status = user.run(program, "status")

    assert content == (user.home / "copy").read_bytes()
    assert re.search(r"^pins +1\b", status, re.MULTILINE), status
    assert daemon.stop() == 0


def test_installed_library_imports_in_the_environment_of_a_program(user: User, clone: Path) -> None:
    install = blocks(_GUIDE, "sh")[1]
    user.run("sh", "-ec", f'uv venv; . .venv/bin/activate; cd "$0"; {install}', str(clone))
    shutil.rmtree(clone)

    found = user.run(
        ".venv/bin/python", "-c", "import node; node.ClusterClient; print(node.__file__)"
    )

    assert Path(found).is_relative_to(user.home / ".venv")
