"""The image's entrypoint survives a stop at any moment, and never founds a cluster beside an old one."""

import fcntl
import itertools
import os
import re
import shutil
import signal
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.paths import PROJECT

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the image has Linux's programs")

_ENTRYPOINT = PROJECT / "packaging/entrypoint.sh"
_WITHOUT_RIGHTS = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"] * (os.geteuid() == 0)
_OLD_PEER = {"identity.json": b"key", "service.json": b"{}", "raft/LOCK": b"", "raft/log/1": b"log"}


@dataclass(frozen=True)
class _Container:
    """Folders that stand for the volumes. Its ``raft-node`` prints the name of the command."""

    root: Path

    @property
    def folder(self) -> Path:
        return self.root / "data/ipfs-cluster"

    @property
    def old(self) -> Path:
        return self.root / "old/1"

    @property
    def old_kubo(self) -> Path:
        return self.root / "old-kubo"

    @property
    def environ(self) -> dict[str, str]:
        return {
            "PATH": f"{self.root}/bin:{os.defpath}",
            "HOME": str(self.root),
            "IPFS_CLUSTER_PATH": str(self.folder),
            "RAFT_NODE_OLD_PATH": str(self.old),
            "RAFT_NODE_OLD_KUBO": str(self.old_kubo),
        }

    def install(self, name: str, script: str) -> None:
        (self.root / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
        (self.root / "bin" / name).chmod(0o700)

    def run(self, *wrapper: str) -> subprocess.CompletedProcess[str]:
        command = [*wrapper, str(_ENTRYPOINT), "daemon"]
        return subprocess.run(
            command, env=self.environ, capture_output=True, text=True, check=False
        )


def _container(root: Path, old_files: dict[str, bytes] | None = None) -> _Container:
    container = _Container(root)
    container.folder.mkdir(parents=True)
    (root / "bin").mkdir()
    container.install("raft-node", 'echo "$1"')
    container.install("sync", "")  # The real one would wait for the writes of all other tests.
    for name, data in (old_files or {}).items():
        (container.old / name).parent.mkdir(parents=True, exist_ok=True)
        (container.old / name).write_bytes(data)
    return container


def _files(folder: Path) -> dict[str, bytes]:
    return {str(f.relative_to(folder)): f.read_bytes() for f in folder.rglob("*") if f.is_file()}


def test_only_the_daemon_gets_the_previous_secret_so_that_init_cannot_save_it(
    tmp_path: Path,
) -> None:
    container = _container(tmp_path)
    container.install("raft-node", 'echo "$1 ${CLUSTER_RAFTNODE_PREVIOUSSECRET-unset}"')

    done = container.run("env", "CLUSTER_RAFTNODE_PREVIOUSSECRET=old")

    assert "init unset\ndaemon old\n" == done.stdout


def test_new_peer_gets_the_default_kubo_unless_it_is_called_as_the_image_of_go(
    tmp_path: Path,
) -> None:
    container = _container(tmp_path)
    container.install("raft-node", 'echo "$*"')

    assert "init\ndaemon\n" == container.run().stdout
    as_go = container.run("env", "IPFS_CLUSTER_CONSENSUS=raft")
    assert "init --consensus raft\ndaemon\n" == as_go.stdout


@pytest.mark.parametrize(
    ("saved", "variable", "is_outside"),
    [
        ("/ip4/127.0.0.1/tcp/5001", "", True),
        ("/ip4/127.0.0.1/tcp/5001", "managed", False),
        ("managed", "/dns4/ipfs-1/tcp/5001", True),
        ("managed", "", False),
        ("", "", False),
    ],
)
def test_container_warns_of_a_kubo_outside(
    tmp_path: Path, saved: str, variable: str, *, is_outside: bool
) -> None:
    container = _container(tmp_path)
    (container.folder / "service.json").write_text(f'{{\n  "node_multiaddress": "{saved}"\n}}')

    ran = container.run("env", f"CLUSTER_IPFSHTTP_NODEMULTIADDRESS={variable}")

    assert ("daemon\n", is_outside) == (ran.stdout, "Upgrading from 0.8" in ran.stderr)


# -- a stop


def test_sigterm_during_the_first_init_ends_the_entrypoint_and_init(tmp_path: Path) -> None:
    container = _container(tmp_path)
    container.install("raft-node", 'echo "$1"; exec sleep 30')

    with subprocess.Popen(
        [_ENTRYPOINT, "daemon"], env=container.environ, stdout=subprocess.PIPE
    ) as process:
        assert b"init\n" == process.stdout.readline()
        process.terminate()
        rest, _ = process.communicate(timeout=20)  # The pipe stays open while `init` runs.

    assert (143, b"") == (process.returncode, rest)


@pytest.mark.root
@pytest.mark.parametrize("moment", ["before", "after"])
def test_process_1_ends_at_a_sigterm_before_the_daemon_has_its_handler(
    tmp_path: Path, moment: str
) -> None:
    """The signal comes before or after the first line of ``node.__main__.main``."""
    container = _container(tmp_path)
    (container.folder / "service.json").touch()
    program = tmp_path / "bin/raft-node"
    program.write_text(
        f"#!{sys.executable}\n"
        "import os, node.__main__, node.cli.main\n"
        f"stop = lambda: os.kill(1, {signal.SIGTERM.value})\n"
        "assert os.getpid() == 1\n"
        + ("stop(); node.cli.main.main = print\n" * (moment == "before"))
        + ("node.cli.main.main = stop\n" * (moment == "after"))
        + "node.__main__.main()\n"
    )

    command = ["unshare", "--pid", "--fork", str(_ENTRYPOINT), "daemon"]

    assert 143 == subprocess.run(command, env=container.environ, check=False).returncode


# -- the folder of an earlier compose file


def test_takeover_that_was_killed_after_any_command_is_completed(tmp_path: Path) -> None:
    for fatal in itertools.count(1):
        container = _container(tmp_path / str(fatal), _OLD_PEER)
        for name in ("rmdir", "rm", "cp", "sync", "mv"):
            real = "true" if name == "sync" else shutil.which(name)
            kill = f'[ "$(wc -l < ~/calls)" != {fatal} ] || kill -9 $PPID'
            container.install(name, f'{real} "$@" || exit; echo >> ~/calls; {kill}')
        if container.run().returncode == 0:
            break
        assert not all((f / "identity.json").exists() for f in (container.old, container.folder))

        assert "daemon\n" == container.run().stdout
        assert _files(container.folder) == _OLD_PEER
        assert not (container.old / "identity.json").exists()
    assert fatal > 5


def test_takeover_copies_the_folder_that_a_link_names(tmp_path: Path) -> None:
    container = _container(tmp_path, _OLD_PEER)
    container.old.symlink_to(container.old.rename(tmp_path / "linked"))

    assert "daemon\n" == container.run().stdout
    assert _files(container.folder) == _OLD_PEER


def test_peer_that_loses_its_volume_does_not_return_to_its_old_log(tmp_path: Path) -> None:
    container = _container(tmp_path, _OLD_PEER)
    container.run()
    shutil.rmtree(container.folder)

    assert "init\ndaemon\n" == container.run().stdout
    assert {} == _files(container.folder)


def test_container_founds_no_cluster_beside_a_volume_that_it_cannot_enter(tmp_path: Path) -> None:
    container = _container(tmp_path, _OLD_PEER)
    container.old.parent.chmod(0o600)

    ran = container.run(*_WITHOUT_RIGHTS)

    container.old.parent.chmod(0o700)
    assert (2, "") == (ran.returncode, ran.stdout)
    assert "cannot read the peer" in ran.stderr


@pytest.mark.parametrize(
    ("obstacle", "advice"),
    [
        ("running", "Stop its container first"),
        ("two peers", "Move one of the two away"),
        ("no identity", "cannot read the peer"),
        ("old volume at /data", "Start them with packaging/compose.yml"),
        ("old file after the upgrade", "has moved to a volume of its own"),
    ],
)
def test_container_that_cannot_take_over_refuses_to_start(
    tmp_path: Path, obstacle: str, advice: str
) -> None:
    container = _container(tmp_path, _OLD_PEER)
    with (container.old / "raft/LOCK").open() as lock:
        if obstacle == "running":
            fcntl.flock(lock, fcntl.LOCK_EX)
        elif obstacle == "two peers":
            (container.folder / "service.json").touch()
        elif obstacle == "no identity":
            (container.old / "identity.json").unlink()
        elif obstacle == "old file after the upgrade":
            (container.old / "identity.json").rename(container.old / "identity.json.moved")
            container.old.replace(container.folder)
        else:
            shutil.copytree(container.old, container.old.with_name("2"))
            container.old.parent.rename(tmp_path / ".raft-node")
        before = _files(tmp_path)

        ran = container.run()

    assert (2, "") == (ran.returncode, ran.stdout)
    assert advice in ran.stderr
    assert "CHANGELOG.md" in ran.stderr
    assert before == _files(tmp_path)


# -- the repository of an earlier Kubo


def _with_old_kubo(root: Path) -> _Container:
    container = _container(root)
    (container.folder / "service.json").touch()
    container.old_kubo.mkdir()
    (container.old_kubo / "datastore_spec").touch()
    return container


def test_link_to_the_old_repository_that_was_killed_after_any_command_is_completed(
    tmp_path: Path,
) -> None:
    for fatal in itertools.count(1):
        container = _with_old_kubo(tmp_path / str(fatal))
        for name in ("mkdir", "ln", "sync"):
            real = "true" if name == "sync" else shutil.which(name)
            kill = f'[ "$(wc -l < ~/calls)" != {fatal} ] || kill -9 $PPID'
            container.install(name, f'{real} "$@" || exit; echo >> ~/calls; {kill}')
        is_killed = container.run().returncode != 0

        assert "daemon\n" == container.run().stdout
        assert container.old_kubo == (container.folder / "kubo/repo").readlink()
        assert {"datastore_spec": b""} == _files(container.old_kubo)
        if not is_killed:
            break
    assert fatal > 3


def test_new_cluster_ignores_the_empty_volume_of_an_old_kubo(tmp_path: Path) -> None:
    container = _container(tmp_path)
    container.old_kubo.mkdir(mode=0o555)

    ran = container.run(*_WITHOUT_RIGHTS)

    assert ("init\ndaemon\n", "", []) == (ran.stdout, ran.stderr, [*container.folder.iterdir()])


@pytest.mark.parametrize("name", ["repo", "repo.old"])
def test_peer_keeps_a_repository_of_its_own_and_names_the_unused_one(
    tmp_path: Path, name: str
) -> None:
    container = _with_old_kubo(tmp_path)
    (container.folder / "kubo" / name).mkdir(parents=True)

    ran = container.run()

    assert ("daemon\n", True) == (ran.stdout, f"{container.old_kubo} is unused" in ran.stderr)
    assert [name] == [each.name for each in (container.folder / "kubo").iterdir()]


@pytest.mark.parametrize("mode", [0o555, 0o000], ids=["read-only", "closed"])
def test_peer_does_not_start_without_its_old_repository(tmp_path: Path, mode: int) -> None:
    container = _with_old_kubo(tmp_path)
    container.old_kubo.chmod(mode)

    ran = container.run(*_WITHOUT_RIGHTS)

    container.old_kubo.chmod(0o700)
    assert (2, "", True) == (ran.returncode, ran.stdout, "another user" in ran.stderr)
    assert not (container.folder / "kubo").exists()
    _check_cites(ran.stderr, "docs/guide/deploy.md")


def test_refusal_cites_a_section_of_the_changelog_in_the_image(tmp_path: Path) -> None:
    _check_cites(_container(tmp_path, {"service.json": b"{}"}).run().stderr, "CHANGELOG.md")


def _check_cites(message: str, page: str) -> None:
    """Check that ``message`` names the path of ``page`` in the image, and headings of that page."""
    dockerfile = (PROJECT / "packaging/Dockerfile").read_text()
    [version] = re.findall(r"FROM python:([\d.]+)-slim AS build", dockerfile)
    [venv] = re.findall(r"-m venv (\S+)", dockerfile)
    headings = re.findall(r"(?m)^#+ (.+)$", (PROJECT / page).read_text())

    assert f" {venv}/lib/python{version}/site-packages/node/manual/{page}\n" in message
    assert set() < set(re.findall('"(.*?)"', message)) <= set(headings)
