"""Compose and Kubernetes run the Kubo version that the tests build, and make it sync its blocks to disk."""

import json
import os
import re
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.support.paths import PROJECT
from tests.support.processes.go_build import build_ipfs

_SERVICES = yaml.safe_load((PROJECT / "packaging/compose.yml").read_text())["services"]
_KUBOS = [_SERVICES[f"ipfs-{number}"] for number in (1, 2, 3)]
_KUBERNETES_SCRIPT = PROJECT / "packaging/kubernetes/configure-kubo.sh"


def _run_entrypoint(service: dict, folder: Path) -> tuple[Path, list[str]]:
    """Return the script that the entry point leaves for the image, and the arguments of Kubo."""
    hooks = folder / "container-init.d"
    hooks.mkdir()
    (folder / "start_ipfs").write_text("#!/bin/sh\nprintf '%s\\n' \"$@\"\n")
    (folder / "start_ipfs").chmod(0o700)
    words = [*service["entrypoint"], *service["command"]]
    assert ["/sbin/tini", "--"] == words[:2]
    assert "$" not in "".join(words).replace("$$", ""), "Compose would substitute a variable"
    local = [each.replace("$$", "$").replace("/container-init.d", str(hooks)) for each in words[2:]]
    output = subprocess.check_output(local, env={"PATH": f"{folder}:{os.defpath}"}, text=True)
    [script] = hooks.glob("*.sh")
    return script, output.splitlines()


def test_recipes_run_the_release_of_kubo_that_the_tests_build() -> None:
    module = (PROJECT / "tests/support/processes/go/kubo/go.mod").read_text()
    [tested] = re.findall(r"github.com/ipfs/kubo (v\S+)", module)

    for name in (
        "packaging/compose.yml",
        "packaging/kubernetes/statefulset.yaml",
        "tests/system/deploy/images.py",
        "tests/system/deploy/kubernetes_chart.yaml",
    ):
        assert [tested] == re.findall(r"ipfs/kubo:([\w.]+)", (PROJECT / name).read_text()), name


@pytest.mark.parametrize("service", _KUBOS, ids=["ipfs-1", "ipfs-2", "ipfs-3"])
def test_compose_starts_kubo_with_commands_of_the_kubernetes_script(tmp_path, service) -> None:
    script, arguments = _run_entrypoint(service, tmp_path)

    assert service["command"] == arguments
    assert '"sync": true' in script.read_text()
    assert set(script.read_text().splitlines()) <= set(_KUBERNETES_SCRIPT.read_text().splitlines())


@pytest.mark.go
@pytest.mark.timeout(120, func_only=True)
@pytest.mark.parametrize("recipe", ["compose", "kubernetes"])
@pytest.mark.parametrize(
    ("profile", "layout"),
    [
        ("test", {"indent": 2}),
        ("test,flatfs-measure", {"separators": (",", "\n:\t")}),
        ("test,pebbleds", {"indent": 2}),
    ],
    ids=["new repository", "nested flatfs in a reformatted file", "no flatfs"],
)
def test_recipe_changes_only_sync_in_the_datastore_of_kubo(
    tmp_path, ipfs_folder, recipe, profile, layout
) -> None:
    def run(*command) -> None:
        environment = {"PATH": f"{ipfs_folder}:{os.defpath}", "IPFS_PATH": str(config.parent)}
        subprocess.run(command, env=environment | {"HOME": str(tmp_path)}, check=True)

    script = _run_entrypoint(_KUBOS[0], tmp_path)[0] if recipe == "compose" else _KUBERNETES_SCRIPT
    config = tmp_path / "repo/config"
    run("ipfs", "init", f"--profile={profile}")
    before = json.loads(config.read_text())
    config.write_text(json.dumps(before, **layout))
    wanted = before["Datastore"]["Spec"]
    for mount in wanted.get("mounts", ()):
        if (store := mount.get("child", mount))["type"] == "flatfs":
            store["sync"] = True

    run("sh", "-e", script)

    after = json.loads(config.read_text())
    assert (wanted, before["Identity"]) == (after["Datastore"]["Spec"], after["Identity"])
    assert ("pebbleds" not in profile) == ('"sync": true' in json.dumps(wanted))
    run("ipfs", "repo", "stat")  # Kubo refuses a specification that does not match the disk.
    run("sh", "-e", script)
    assert after == json.loads(config.read_text())


@pytest.fixture
def ipfs_folder() -> Path:
    return build_ipfs().parent
