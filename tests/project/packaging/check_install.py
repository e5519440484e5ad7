"""The documented install commands work for a user without a compiler: ``make install-check``.

uv and pip download the dependencies, and the peer downloads Kubo. Tests use only loopback, so pytest
collects this file only if it is named.
"""

import os
import re
import shutil
import subprocess
import sys
import tomllib
import zipfile
from collections.abc import Iterator
from dataclasses import dataclass
from importlib.metadata import distributions
from pathlib import Path
from typing import Final

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.support import stand_ins
from tests.support.conda_forge import PYTHONS, python_of
from tests.support.documents import blocks
from tests.support.paths import PROJECT
from tests.support.processes.daemons import Daemon, free_ports

pytestmark = pytest.mark.timeout(600)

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
_SOURCE_ONLY: Final = ("python-baseconv", "varint")
"""These packages have no wheels. They are pure Python, so they need no compiler."""
_DOWNLOAD_SETTINGS: Final = re.compile(
    r"SSL_CERT_\w+|\w+_PROXY|PIP_(CERT|INDEX_URL)|UV_\w*(INDEX|CERTS|TLS)\w*", re.IGNORECASE
)


@dataclass
class User:
    """A user with an empty home folder, and with uv but not ``raft-node`` on the PATH."""

    home: Path
    environment: dict[str, str]
    python: str
    """The version of the first Python on the PATH."""

    def run(self, *command: str, folder: Path | None = None) -> str:
        ran = subprocess.run(
            command, cwd=folder or self.home, env=self.environment, capture_output=True, text=True
        )
        assert ran.returncode == 0, ran.stdout + ran.stderr
        return ran.stdout

    def shell(self, script: str, folder: Path | None = None) -> str:
        return self.run("sh", "-ec", script, folder=folder)


def _on_pythons(*in_ci: str) -> pytest.MarkDecorator:
    """Run a test on each supported Python. Without FULL=1, ``make install-check`` takes only ``in_ci``."""
    cases = [
        pytest.param(each, marks=() if each in in_ci else pytest.mark.long) for each in PYTHONS
    ]
    return pytest.mark.parametrize("python", cases)


@pytest.fixture
def user(python: str, tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> User:
    home, tools = tmp_path / "home", tmp_path / "bin"
    home.mkdir()
    tools.mkdir()
    (tools / "uv").symlink_to(Path(sys.executable).with_name("uv"))
    (tools / "python3").symlink_to(python_of(python).resolve())
    settings = tomllib.loads((PROJECT / "pyproject.toml").read_text())["tool"]["uv"]
    environment = {
        **{name: value for name, value in os.environ.items() if _DOWNLOAD_SETTINGS.fullmatch(name)},
        "HOME": str(home),
        "PATH": f"{tools}:/usr/bin:/bin",
        "SHELL": "/bin/bash",
        "CC": "false",  # No compiler.
        "UV_CACHE_DIR": str(tmp_path_factory.getbasetemp() / "uv-cache"),
        "UV_PYTHON_DOWNLOADS": "never",
        # The result depends on the commit, and not on the releases of the day.
        "UV_EXCLUDE_NEWER": settings["exclude-newer"],
    }
    return User(home, environment, python)


@pytest.fixture
def clone(user: User, tmp_path: Path) -> Path:
    """A new repository with the files of the working tree."""
    folder = tmp_path / "clone"
    listed = subprocess.check_output(["git", "ls-files", "-z"], cwd=PROJECT, text=True)
    for name in listed.split("\0")[:-1]:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(PROJECT / name, folder / name)
    commit = "git -c user.name=test -c user.email=test@example.org commit -qm test"
    user.shell(f"git init -q && git add . && {commit}", folder)
    return folder


@pytest.fixture
def daemon(user: User) -> Iterator[Daemon]:
    """The peer in the user's default folder, which does not exist yet."""
    peer = Daemon(user.home / ".raft-node", f"http://127.0.0.1:{free_ports(1)[0]}", "")
    yield peer
    if peer.process is not None:
        peer.process.kill()
        peer.process.wait()


def _commands(heading: str) -> list[str]:
    """Return the blocks of shell commands below a heading of the guide."""
    section = _GUIDE.read_text().partition(f"# {heading}\n")[2].partition("\n#")[0]
    return re.findall(r"(?ms)^```sh\n(.*?)^```", section)


def _git_url(user: User, clone: Path) -> str:
    """Return the URL of the clone's commit. A later commit is empty, so an install must not use the branch."""
    commit = user.shell("git rev-parse HEAD", clone).strip()
    user.shell(
        "git rm -qr --cached . && git -c user.name=t -c user.email=t@t commit -qm empty", clone
    )
    return f"git+{clone.as_uri()}@{commit}"


def _prepare(source: str, user: User, clone: Path) -> tuple[str, Path]:
    """Return the guide's command that installs ``raft-node`` from ``source``, and the folder to run it in."""
    if source == "clone":
        [command, _] = _commands("The command `raft-node`")[0].splitlines()
        assert f"\n{command}\n" in (PROJECT / "README.md").read_text()
        return command, clone
    if source == "git":
        [command] = _commands("From a git URL")
        for file in (_LOCK, "requirements/stand-ins.txt"):
            shutil.copy(clone / file, user.home)
        return command.replace("git+URL@COMMIT", _git_url(user, clone)), user.home
    build, command = _commands("From a wheel")
    user.shell(build, clone)
    copy = (clone / "dist").rename(user.home / "dist")
    shutil.rmtree(clone)
    with zipfile.ZipFile(*copy.glob("*.whl")) as wheel:
        [metadata] = [wheel.read(name) for name in wheel.namelist() if name.endswith("/METADATA")]
    assert not re.search(rb"(?m)^Requires-Dist: .*[@/]", metadata)
    return command, copy


def _install_command(source: str, user: User, clone: Path) -> str:
    """Install ``raft-node``, and delete its source. Return the path at which a new terminal finds it."""
    user.shell(*_prepare(source, user, clone))
    user.shell("uv tool update-shell")
    for folder in (clone, user.home / "dist"):
        shutil.rmtree(folder, ignore_errors=True)
    program = user.run("bash", "--login", "-c", "command -v raft-node").splitlines()[-1]
    assert Path(program).is_relative_to(user.home)
    assert _expected_versions(user) == _installed_versions(user, Path(program).resolve().parents[1])
    return program


def _expected_versions(user: User) -> dict[str, str]:
    """Return the locked version of each package. A stand-in has the version "stand.in"."""
    system = {"python_version": user.python, "python_full_version": PYTHONS[user.python]}
    lines = re.findall(r"(?m)^(\w.*) \\$", (PROJECT / _LOCK).read_text())
    return {folder.name: "stand.in" for folder in stand_ins.FOLDER.iterdir()} | {
        locked.name: str(locked.specifier).removeprefix("==")
        for locked in map(Requirement, lines)
        if locked.name not in _BUILD_ONLY and (not locked.marker or locked.marker.evaluate(system))
    }


def _installed_versions(user: User, environment: Path) -> dict[str, str]:
    found = distributions(path=[str(environment / f"lib/python{user.python}/site-packages")])
    versions = {canonicalize_name(each.name): each.version.rpartition("+")[2] for each in found}
    del versions["raft-over-libp2p"]
    return versions


def _check_library(user: User) -> None:
    """Assert that the user's ``.venv`` opens a host, and has stand-ins only where the lock has a gap."""
    program = "import libp2p, node; libp2p.new_host(); node.Consensus; print(node.__file__)"
    found = user.run(".venv/bin/python", "-c", program)

    assert Path(found).is_relative_to(user.home / ".venv")
    assert "daemon" in user.run(".venv/bin/raft-node", "--help")
    expected, installed = _expected_versions(user), _installed_versions(user, user.home / ".venv")
    assert {name for name in expected if expected[name] == "stand.in"} == {
        name for name in installed if installed[name] == "stand.in"
    }


@_on_pythons("3.14")
def test_demo_runs_in_a_fresh_clone(user: User, clone: Path) -> None:
    shown = user.shell("make run ARGS='--files 60'", clone)

    assert "all 60 files are equal to the originals" in shown
    assert (clone / f".venv/lib/python{user.python}").is_dir()


@_on_pythons("3.14", "3.15")
def test_readme_puts_the_command_on_the_path(user: User, clone: Path) -> None:
    program = _install_command("clone", user, clone)

    shown = user.run(program, "--help")

    assert "daemon" in shown
    manual = Path(shown.partition("Manual: ")[2].strip())
    assert manual.is_relative_to(user.home)
    assert (PROJECT / "docs/index.md").read_text() == manual.read_text()


@_on_pythons("3.15")
@pytest.mark.parametrize("source", ["wheel", "git"])
def test_installed_command_runs_a_peer_without_the_clone(
    source: str, user: User, clone: Path, daemon: Daemon
) -> None:
    program = _install_command(source, user, clone)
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


@_on_pythons("3.14")
@pytest.mark.parametrize("source", ["clone", "wheel", "git"])
def test_library_installs_into_the_environment_of_a_program(
    source: str, user: User, clone: Path
) -> None:
    command, folder = _prepare(source, user, clone)
    command = re.sub(r"uv tool install --overrides \S*run.lock", "uv pip install", command)
    assert source != "clone" or [f"{command}\n"] == _commands("The library")

    user.shell(f"uv venv; . .venv/bin/activate; cd {folder}; {command}")
    shutil.rmtree(clone, ignore_errors=True)

    _check_library(user)


@_on_pythons("3.15")
def test_library_installs_into_a_project_of_uv(user: User, clone: Path) -> None:
    url, [settings] = _git_url(user, clone), blocks(_GUIDE, "toml")
    settings = settings.replace("STAND_INS", f"{url}#subdirectory=packaging/stand_ins")
    project = '[project]\nname = "program"\nversion = "1"\nrequires-python = ">=3.14"\n'
    (user.home / "pyproject.toml").write_text(project + settings)

    user.run("uv", "add", f"raft-over-libp2p[daemon,kubo] @ {url}")

    _check_library(user)


@_on_pythons()
def test_pip_installs_without_uv(user: User, clone: Path) -> None:
    [commands] = _commands("Without uv")

    user.shell(f"python3 -m venv .venv; . .venv/bin/activate; cd {clone}; {commands}")
    shutil.rmtree(clone)

    _check_library(user)


@_on_pythons()
def test_pip_installs_from_a_git_url(user: User, clone: Path) -> None:
    [commands] = _commands("With pip, from a git URL")
    for file in (_LOCK, "requirements/stand-ins.txt"):
        shutil.copy(clone / file, user.home)
    commands = commands.replace("git+URL@COMMIT", _git_url(user, clone))

    user.shell(f"python3 -m venv .venv; . .venv/bin/activate; {commands}")
    shutil.rmtree(clone)

    _check_library(user)


@pytest.mark.parametrize("python", ["3.14"])
@pytest.mark.parametrize(
    "platform", ["x86_64-manylinux_2_28", "aarch64-manylinux_2_28", "aarch64-apple-darwin"]
)
def test_each_package_has_a_wheel_or_else_a_stand_in(platform: str, user: User) -> None:
    def resolve(version: str, *requirements: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [
                *("uv", "pip", "install", "--dry-run", "--no-deps", "--target=unused"),
                *("--only-binary=:all:", *(f"--no-binary={name}" for name in _SOURCE_ONLY)),
                *(f"--python-platform={platform}", f"--python-version={version}", *requirements),
            ],
            cwd=user.home,
            env=user.environment | {"MACOSX_DEPLOYMENT_TARGET": "13.0"},
            capture_output=True,
            text=True,
        )

    real = re.findall(r"(?m)^(\w.*) ;", stand_ins.REQUIREMENTS.read_text())
    real += ["coincurve==21.0.0", "miniupnpc>=2.3,<3"]  # What libp2p requires.
    for version in PYTHONS:
        for lock in ("run", "test"):
            locked = resolve(version, "-r", str(PROJECT / f"requirements/{lock}.lock"))
            assert 0 == locked.returncode, locked.stderr
        for package in real:
            if f"+ {Requirement(package).name}==" not in locked.stderr:
                assert "usable wheels" in " ".join(resolve(version, package).stderr.split())
