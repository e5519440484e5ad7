"""A machine with podman, on which ``docker`` and ``docker compose`` run podman and podman-compose."""

import contextlib
import json
import os
import re
import shutil
from pathlib import Path

from tests.support.waiting import until
from tests.system.deploy.podman import set_up_podman
from tests.system.deploy.safety import Target
from tests.system.deploy.sandbox import Sandbox

PEERS = ("peer-1", "peer-2", "peer-3")
PATIENCE_S = 600
OUTSIDER = "podman run --rm -i --network raft-node_default --entrypoint python built"
"""The Python of another container in the cluster's network."""

# Unlike podman, Docker gives a container with a read-only root no /tmp in memory.
_DOCKER = """#!/bin/sh
if [ "$1" != compose ]; then exec podman "$@"; fi
shift
exec podman-compose --podman-run-args=--read-only-tmpfs=false "$@"
"""


def container_of(service):
    return f"raft-node_{service}_1"


class Machine:
    """A context manager. Scripts run in a copy of the project, as the manual's commands do."""

    def __init__(self, folder, source, archives, path):
        self.folder = folder
        self.files = {}
        """The content of each file that the cluster has acknowledged, by its CID."""
        self._archives = archives
        self._path = f"{folder}/bin:{path}"
        self._booted = contextlib.ExitStack()
        shutil.copytree(source, folder / "project", ignore=shutil.ignore_patterns("tests"))
        (folder / "bin").mkdir()
        (folder / "bin/docker").write_text(_DOCKER)
        (folder / "bin/docker").chmod(0o700)

    def __enter__(self):
        with self._booted:
            self._boot(self._archives)
            self._booted = self._booted.pop_all()
        return self

    def __exit__(self, *_):
        self._booted.close()
        shutil.rmtree(self.folder / "graph")

    def _boot(self, archives):
        self._sandbox = self._booted.enter_context(Sandbox(self.folder, self._path))
        set_up_podman(self._sandbox, archives)

    def reboot(self):
        """Kill all processes, lose /run and the network, and do what podman-restart.service does."""
        self._booted.close()
        self._boot(())
        unit = Path("/lib/systemd/system/podman-restart.service").read_text()
        self.run(re.search(r"(?m)^ExecStart=(.*)", unit)[1])

    def remove_all_but_images(self):
        self.files.clear()
        self.run(
            # A container must be removed before the older ones on which it depends.
            "podman ps --all --quiet --sort created | tac | xargs -rn1 podman rm --force --time 0; "
            "podman pod rm --all --force; "
            "podman volume rm --all; podman network prune --force; rm -f packaging/.env"
        )

    def run(self, script, **options):
        return self._sandbox.run(f"cd project\n{script}", **options)

    def compose(self, arguments, **options):
        return self.run(f"docker compose -f packaging/compose.yml {arguments}", **options)

    def logs(self):
        return self.run(
            "for c in $(podman ps -aq); do podman logs -n --tail 30 $c; done 2>&1"
        ).stdout

    def wait_until(self, script):
        until(
            lambda: self.run(script, check=False),
            lambda done: done.returncode == 0,
            within_s=PATIENCE_S,
            every_s=1,
            explain=self.logs,
        )

    def wait_until_healthy(self):
        for peer in PEERS:
            self.wait_until(f"podman healthcheck run {container_of(peer)}")

    def inspect(self, container):
        return json.loads(self.run(f"podman container inspect {container}").stdout)[0]

    def password(self):
        """Return the password in ``packaging/.env``, or "" before there is one."""
        return self.run("sed -n 's/.*=admin:admin://p' packaging/.env || :").stdout.strip()

    def call(self, path, arguments=""):
        """Return the command that calls the API at the published port."""
        return f"curl -sSf {self._login()} {arguments} http://localhost:9094{path}"

    def _login(self):
        return f"--user admin:{password}" if (password := self.password()) else ""

    def curl(self, arguments, **options):
        """Run curl in a container of its own, in the cluster's network."""
        return self.run(
            f"podman run --rm --network raft-node_default -v {self.folder / 'tmp'}:/files -w /files "
            f"python:3.14-slim curl --silent --show-error --fail-with-body {arguments}",
            **options,
        )

    def members(self):
        """Return the sorted IDs of the members, which the published port tells."""
        listed = self.run(self.call("/peers")).stdout
        return sorted(json.loads(line)["id"] for line in listed.splitlines())

    def add_file(self):
        """Upload a new file through the published port, and wait until all IPFS daemons have it."""
        content = os.urandom(600_000)
        (self.folder / "tmp/upload").write_bytes(content)
        added = self.run(self.call("/add", "-F file=@../tmp/upload")).stdout
        cid = json.loads(added.splitlines()[-1])["cid"]
        self.files[cid] = content
        self.wait_until(f"[ $({self.call(f'/pins/{cid}')} | grep -o '\"pinned\"' | wc -l) = 3 ]")

    def target(self, peer, kubo=None):
        """Return the service ``peer`` as a ``Target``. ``kubo`` names the service of its Kubo."""
        [network] = self.inspect(container_of(peer))["NetworkSettings"]["Networks"].values()
        ipfs = f"podman exec {container_of(kubo or peer)} ipfs"
        inside = f"podman exec -i {container_of(peer)}"
        return Target(self.run, network["IPAddress"], peer=inside, ipfs=ipfs)

    def check_is_safe(self):
        """Check each peer against an outsider, and that only the peers run."""
        running = self.run("podman ps --all --format '{{.Names}}'").stdout.split()
        assert [container_of(peer) for peer in PEERS] == sorted(running)
        for peer in PEERS:
            self.target(peer).check_is_safe(OUTSIDER, self.password())
            self.wait_until(
                f"[ $(podman exec {container_of(peer)} ipfs swarm peers | wc -l) -ge 2 ]"
            )

    def check_files(self):
        """Read each file from each peer by its name, and from the disk of each IPFS daemon."""
        assert self.files
        read = self.folder / "tmp/read"
        for peer in PEERS:
            ipfs = f"podman exec {container_of(peer)} ipfs"
            for cid, content in self.files.items():
                self.curl(f"{self._login()} --output read http://{peer}:9094/ipfs/{cid}")
                assert content == read.read_bytes()
                self.run(f"{ipfs} pin ls {cid}; {ipfs} --offline cat {cid} > {read}")
                assert content == read.read_bytes()
                read.unlink()
