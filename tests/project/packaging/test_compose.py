"""The peers of ``packaging/compose.yml``, as plain processes with folders for volumes and ports for names."""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import httpx
import pytest
import yaml

from node.config import Folder, load_config
from node.maintenance.folder_setup import NewPeer, create_folder
from pinstate import cid_text, raw_sha256_cid
from tests.support.paths import PROJECT
from tests.support.processes.daemons import Daemon, free_ports, pins_of
from tests.support.releases import extract_release, python_of

_TODAY = yaml.safe_load((PROJECT / "packaging/compose.yml").read_text())["services"]
_RELEASED = yaml.safe_load(Path(__file__).with_name("compose-of-aa3958b.yml").read_text())[
    "services"
]
_PEERS = ("peer-1", "peer-2", "peer-3")
_DOT_ENV = {"CLUSTER_SECRET": "5e" * 32, "CLUSTER_RAFTNODE_APIUSERS": "admin:admin:password"}


def test_each_peer_has_its_own_volume_a_health_check_and_returns_after_a_reboot() -> None:
    for name in _PEERS:
        assert f"{name}:/data" in _TODAY[name]["volumes"]
        assert ["CMD", "raft-node", "health", "ready"] == _TODAY[name]["healthcheck"]["test"]
    assert {"always"} == {service["restart"] for service in _TODAY.values()}


def test_each_peer_runs_a_managed_kubo_and_finds_the_repository_of_release_0_8() -> None:
    assert tuple(_TODAY) == _PEERS
    for number, service in enumerate(_TODAY.values(), 1):
        variables = service["environment"]
        assert "managed" == variables["CLUSTER_IPFSHTTP_NODEMULTIADDRESS"]
        assert f"ipfs-{number}:{variables['RAFT_NODE_OLD_KUBO']}" in service["volumes"]


def test_an_upgrade_without_build_cannot_reuse_the_released_image() -> None:
    """That image would ignore the old folders and the founders, and found three empty clusters."""
    assert _RELEASED["peer-1"]["image"] not in {service.get("image") for service in _TODAY.values()}


@pytest.mark.parametrize("variable", ["CLUSTER_SECRET", "CLUSTER_RAFTNODE_APIUSERS"])
def test_the_secret_and_the_password_have_no_default_and_their_file_is_ignored(
    variable: str,
) -> None:
    for name in _PEERS:
        assert _TODAY[name]["environment"][variable].startswith(f"${{{variable}:?")
    assert ".env" in (PROJECT / ".gitignore").read_text().splitlines()
    assert "**/.env" in (PROJECT / ".dockerignore").read_text().splitlines()


def test_the_build_context_has_all_that_the_image_copies() -> None:
    copies = re.findall(
        r"(?m)^COPY (?!--)(.*) \S+$", (PROJECT / "packaging/Dockerfile").read_text()
    )
    included = re.findall(r"(?m)^!(.*)", (PROJECT / ".dockerignore").read_text())

    assert sorted(" ".join(copies).split()) == sorted(included)


@pytest.mark.parametrize("name", _PEERS)
def test_a_new_peer_is_a_founder_and_founds_no_cluster_alone(tmp_path: Path, name: str) -> None:
    environ = _TODAY[name]["environment"] | _DOT_ENV | {"CLUSTER_IPFSHTTP_NODEMULTIADDRESS": ""}
    assert environ.pop("CLUSTER_RAFTNODE_PREVIOUSSECRET") is None  # Only .env sets it.

    made = create_folder(Folder(tmp_path), NewPeer(environ=environ))

    config = load_config(Folder(tmp_path), environ)
    assert [] == made.members
    assert tuple(f"/dns4/{peer}/tcp/9096" for peer in _PEERS) == config.founders


class _Machine:
    """Runs the services of a compose file with the image's entrypoint."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._swarm_ports = dict(zip(_PEERS, free_ports(3), strict=True))
        self._api_ports = dict(zip(_PEERS, free_ports(3), strict=True))
        (root / "bin").mkdir()
        self._install("sync", "")  # The real one would wait for the writes of all other tests.

    def _install(self, name: str, script: str) -> None:
        (self._root / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
        (self._root / "bin" / name).chmod(0o700)

    def use(self, python: Sequence[str]) -> None:
        self._install("raft-node", f'exec {shlex.join(python)} -m node.cli.main "$@"')

    def _local(self, text: str, service: dict[str, Any]) -> str:
        for name, port in self._swarm_ports.items():
            text = text.replace(f"/dns4/{name}/tcp/9096", f"/ip4/127.0.0.1/tcp/{port}")
        for volume, mount in (each.split(":") for each in service["volumes"]):
            text = re.sub(rf"(?<![\w/-]){mount}(?=/|$)", f"{self._root}/{volume}", text)
        return text

    def _environ(self, service: dict[str, Any]) -> dict[str, str]:
        given = {"IPFS_CLUSTER_PATH": "/data/ipfs-cluster"} | service.get("environment", {})
        given |= {name: value for name, value in _DOT_ENV.items() if name in given}
        local = {
            name: self._local(value, service) for name, value in given.items() if value is not None
        }
        return local | {"PATH": f"{self._root}/bin:{os.defpath}", "HOME": str(self._root)}

    def run_to_end(self, service: dict[str, Any]) -> None:
        script = self._local(service["command"][0].replace("$$", "$"), service)
        subprocess.run([*service["entrypoint"], script], env=self._environ(service), check=True)

    @contextmanager
    def up(self, services: dict[str, Any]) -> Iterator[list[Daemon]]:
        peers = []
        try:
            for name in _PEERS:
                (self._root / name).mkdir(exist_ok=True)
                swarm_port, api_port = self._swarm_ports[name], self._api_ports[name]
                peer = Daemon(self._root / name, f"http://admin:password@127.0.0.1:{api_port}", "")
                environ = self._environ(services[name]) | {
                    "CLUSTER_LISTENMULTIADDRESS": f"/ip4/127.0.0.1/tcp/{swarm_port}",
                    "CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS": f"/ip4/127.0.0.1/tcp/{api_port}",
                    "CLUSTER_IPFSHTTP_NODEMULTIADDRESS": f"/unix{self._root}/no-ipfs",
                    "CLUSTER_MDNSINTERVAL": "0s",
                }
                with peer.log.open("ab") as log:
                    command = [PROJECT / "packaging/entrypoint.sh", "daemon"]
                    peer.process = subprocess.Popen(command, env=environ, stdout=log, stderr=log)
                peers.append(peer)
            for peer in peers:
                peer.wait_until(lambda status: status["leader"] and len(status["members"]) == 3)
            yield peers
        finally:
            for peer in peers:
                peer.process.kill()
                peer.process.wait()


def _id_of(peer: Daemon) -> str:
    with peer.http() as http:
        return http.get("/id").json()["id"]


def _status_without_password(peer: Daemon, host: str) -> int:
    url = httpx.URL(peer.url).copy_with(userinfo=b"", path="/id")
    return httpx.get(url, headers={"host": f"{host}:9094"}, timeout=60).status_code


@pytest.mark.long
@pytest.mark.timeout(180)
@pytest.mark.skipif(sys.platform != "linux", reason="the image has Linux's programs")
def test_the_peers_keep_the_cluster_of_the_released_file_and_answer_to_their_names(
    tmp_path: Path,
) -> None:
    machine, cid = _Machine(tmp_path), cid_text(raw_sha256_cid(b"before the upgrade"))
    machine.use(python_of(extract_release("aa3958b", tmp_path / "release")))
    machine.run_to_end(_RELEASED["setup"])
    with machine.up(_RELEASED) as peers, peers[0].http() as http:
        http.post(f"/pins/{cid}").raise_for_status()
        ids = [_id_of(peer) for peer in peers]

    machine.use([sys.executable])
    with machine.up(_TODAY) as peers:
        assert [{cid}] * 3 == [pins_of(peer) for peer in peers]
        assert ids == [_id_of(peer) for peer in peers]
        assert [401] * 3 == list(map(_status_without_password, peers, _PEERS, strict=True))
        assert 403 == _status_without_password(peers[0], "peer-1.example")
    assert all((tmp_path / name / "ipfs-cluster/raft").is_dir() for name in _PEERS)
