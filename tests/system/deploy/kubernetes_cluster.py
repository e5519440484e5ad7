"""A StatefulSet of peers on the node, and what must hold after each disturbance."""

import json
import sys
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

from tests.system.deploy import kubernetes_client
from tests.system.deploy.kubernetes_node import wait_for
from tests.system.deploy.manual import blocks_of
from tests.system.deploy.safety import Target, is_synced

OUTSIDER = "kubectl exec -i outsider -- python"
"""The Python of a pod in another namespace."""
_UPLOADS = 4
"""So many uploads are acknowledged before a disturbance, and again after it."""


def commands_of_manual(words):
    """Return the manual's only block for Kubernetes that contains ``words``."""
    [block] = [each for each in blocks_of("Kubernetes") if words in each]
    return block


class Cluster:
    """The StatefulSet ``name`` in the namespace of that name. Clients call ``service``.

    ``kubo`` names the container that runs Kubo.
    """

    def __init__(self, sandbox, name, service, password, kubo="peer"):
        self.sandbox, self.name, self.password, self.kubo = sandbox, name, password, kubo
        self._folder = Path(tempfile.mkdtemp(prefix="client-", dir=sandbox.folder))
        address = self.kubectl(f"get service {service} -o jsonpath={{.spec.clusterIP}}")
        self._url = f"http://{address}:9094"

    def kubectl(self, arguments):
        return self.sandbox.run(f"kubectl -n {self.name} {arguments}", timeout_s=900).stdout

    def follow_manual(self, words):
        return self.sandbox.run(commands_of_manual(words), timeout_s=1200).stdout

    def pods(self):
        pods = json.loads(self.kubectl("get pods -o json"))["items"]
        return {pod["metadata"]["name"]: pod for pod in pods}

    def get(self, path):
        """Return the JSON objects of the service's answer."""
        curl = f"curl -sS --fail-with-body -m 120 -u admin:{self.password} '{self._url}{path}'"
        return list(map(json.loads, self.sandbox.run(curl).stdout.splitlines()))

    def members(self):
        """Return the ID of each member by its name."""
        return {peer["peername"] or peer["id"]: peer["id"] for peer in self.get("/peers")}

    def _inside(self, pod, container):
        return f"kubectl -n {self.name} exec -i {pod} -c {container} --"

    def target(self, pod):
        host, ipfs = self.pods()[pod]["status"]["podIP"], f"{self._inside(pod, self.kubo)} ipfs"
        return Target(self.sandbox.run, host, peer=self._inside(pod, "peer"), ipfs=ipfs)

    def check_is_safe(self):
        for pod in self.pods():
            self.target(pod).check_is_safe(OUTSIDER, self.password)

    def check_each_pod_has_the_files(self):
        """Read each acknowledged file from each pod, and not through the service."""
        for pod in self.pods().values():
            self.sandbox.run(self._client("read", f"http://{pod['status']['podIP']}:9094"))

    def acknowledged(self):
        return [each["cid"] for each in kubernetes_client.results(self._folder) if "cid" in each]

    def wait_until_ready(self, count):
        def is_ready():
            states = [_is_ready(pod) for pod in self.pods().values()]
            return states == [True] * count

        wait_for(is_ready, f"{count} ready pods")

    @contextmanager
    def under_writes(self, *, pods_afterwards):
        """Upload files around the block. Then check the members, the copies and every file's bytes."""
        (self._folder / "stop").unlink(missing_ok=True)
        first, started = len(kubernetes_client.results(self._folder)), time.monotonic()
        writer = self.sandbox.start(self._client("write"), "client.log")
        try:
            self._wait_for_uploads()
            yield
            self.wait_until_ready(pods_afterwards)
            self._wait_for_uploads()
            (self._folder / "stop").touch()
            assert writer.wait(300) == 0
            self._check(pods_afterwards)
        except BaseException:
            sys.stdout.write(self._describe())
            raise
        finally:
            (self._folder / "stop").touch()
            results = kubernetes_client.results(self._folder)[first:]
            errors = [each["error"].strip() for each in results if "error" in each]
            took_s = time.monotonic() - started
            summary = f"{len(errors)} of {len(results)} uploads failed in {took_s:.0f} s"
            sys.stdout.write("\n".join(["", summary, *dict.fromkeys(errors), ""]))

    def _client(self, command, url=None):
        program = f"'{sys.executable}' '{kubernetes_client.__file__}' {command}"
        return (
            f"cd '{self._folder}'; URL={url or self._url} PASSWORD={self.password} exec {program}"
        )

    def _wait_for_uploads(self):
        wanted = len(self.acknowledged()) + _UPLOADS
        wait_for(lambda: len(self.acknowledged()) >= wanted, "acknowledged uploads")

    def _check(self, count):
        pods = self.pods()
        assert sorted(self.members()) == sorted(pods)
        [overview] = self.get("/raft/overview")
        assert overview["voters"] == count
        for pod in pods.values():
            status = pod["status"]
            containers = status["containerStatuses"] + status.get("initContainerStatuses", [])
            assert [each for each in containers if each["restartCount"]] == []
        for name in pods:
            assert is_synced(self.sandbox.run, self._inside(name, self.kubo))
        # The limit is below repair_after, so the automatic repair cannot be what restores a copy.
        wait_for(lambda: not self.short_of_copies(), "all copies", timeout_s=240)
        self.sandbox.run(self._client("read"))

    def short_of_copies(self):
        """Return the acknowledged files that lack a copy on the IPFS daemons."""
        held = [self.held_by(pod) for pod in self.pods()]
        least = {pin["cid"]: pin["replication_factor_min"] for pin in self.get("/allocations")}
        return [
            cid
            for cid in self.acknowledged()
            if sum(cid in pins for pins in held) < (least[cid] if least[cid] > 0 else len(held))
        ]

    def held_by(self, pod):
        """Return the CIDs that the Kubo of ``pod`` has pinned."""
        return self.kubectl(
            f"exec {pod} -c {self.kubo} -- ipfs pin ls -t recursive --quiet"
        ).split()

    def _describe(self):
        script = f"""k="kubectl -n {self.name}"; $k get pods,pvc -o wide; $k get events | tail -n 30
            for pod in $($k get pods -o name); do echo "== $pod"; $k logs --all-containers --tail 40 $pod || :; done"""
        return self.sandbox.run(script, check=False).stdout


def _is_ready(pod):
    conditions = {each["type"]: each["status"] for each in pod["status"].get("conditions", ())}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]
