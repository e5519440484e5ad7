"""The files in ``packaging/`` match the code."""

import os
import re
import subprocess
import tomllib
from configparser import ConfigParser
from pathlib import Path

import pytest

from node.errors import ExitCode
from tests.support.paths import PROJECT


def test_systemd_restarts_the_daemon_unless_that_cannot_help() -> None:
    unit = ConfigParser(interpolation=None)
    unit.optionxform = str  # type: ignore[assignment]
    unit.read(PROJECT / "packaging/raft-node.service")

    assert "on-failure" == unit["Service"]["Restart"]
    assert [ExitCode.USAGE, ExitCode.DURABILITY_LOST] == [
        int(code) for code in unit["Service"]["RestartPreventExitStatus"].split()
    ]


def test_the_image_contains_all_packages() -> None:
    project = tomllib.loads((PROJECT / "pyproject.toml").read_text())
    packages = project["tool"]["hatch"]["build"]["targets"]["wheel"]["packages"]
    dockerfile = (PROJECT / "packaging/Dockerfile").read_text()

    assert [] == [name for name in packages if f"\nCOPY {name} {name}\n" not in dockerfile]


def test_the_image_has_the_release_of_kubo_that_the_tests_build() -> None:
    module = (PROJECT / "tests/support/processes/go/kubo/go.mod").read_text()
    [tested] = re.findall(r"github.com/ipfs/kubo (v\S+)", module)

    for name in (
        "packaging/Dockerfile",
        "tests/system/deploy/images.py",
        "tests/system/deploy/kubernetes_chart.yaml",
    ):
        assert [tested] == re.findall(r"ipfs/kubo:([\w.]+)", (PROJECT / name).read_text()), name


@pytest.mark.parametrize(
    ("peer", "arguments", "expected"),
    [
        ("", "-l debug daemon", ["init", "-l debug daemon"]),
        ("volume", "daemon", ["daemon"]),
        (".raft-node", "daemon", ["daemon"]),
        ("", "daemon -c other", ["daemon -c other"]),
        ("", "daemon --help", ["daemon --help"]),
        ("", "init --peername daemon", ["init --peername daemon"]),
    ],
)
def test_the_container_creates_a_peer_only_for_its_first_daemon(
    tmp_path: Path, peer: str, arguments: str, expected: list[str]
) -> None:
    program = tmp_path / "raft-node"
    program.write_text('#!/bin/sh\necho "$@"\n')
    program.chmod(0o700)
    (tmp_path / peer).mkdir(exist_ok=True)
    (tmp_path / peer / "service.json").touch()
    home = str(tmp_path)

    ran = subprocess.run(
        [PROJECT / "packaging/entrypoint.sh", *arguments.split()],
        env={"PATH": f"{home}:{os.defpath}", "HOME": home, "IPFS_CLUSTER_PATH": f"{home}/volume"},
        capture_output=True,
        text=True,
        check=True,
    )

    assert expected == ran.stdout.splitlines()
