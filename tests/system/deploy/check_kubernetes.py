"""``packaging/kubernetes`` and the commands of ``docs/guide/deploy.md``, on one real node.

The cases share the node and the cluster. Each first scales the cluster to the size that it needs.
"""

import json
import re
import secrets
import shlex
import shutil
from pathlib import Path

import pytest

from keys.identity import Identity
from tests.system.deploy import secret_probe
from tests.system.deploy.images import NAMES, PACKAGING_OF_0_8
from tests.system.deploy.kubernetes_cluster import OUTSIDER, Cluster, commands_of_manual
from tests.system.deploy.kubernetes_node import start_node, wait_for
from tests.system.deploy.manual import blocks_of
from tests.system.deploy.sandbox import Sandbox

_MANIFESTS = "packaging/kubernetes"
_OFFLINE_KUBO = """
ipfs config profile apply test > /dev/null
ipfs config --json Addresses.Swarm '["/ip4/0.0.0.0/tcp/4001"]'
ipfs config Routing.Type none
ipfs config Plugins.Plugins.telemetry.Config.Mode off
"""
"""A Kubo in a sidecar then dials nobody by itself, so only the peers can connect the daemons."""
_SCRIPT_WITH_BOOTSTRAP = """
export CLUSTER_ANNOUNCEMULTIADDRESS=/dns4/$(hostname).cluster/tcp/9096
[ -f "$IPFS_CLUSTER_PATH/service.json" ] || ipfs-cluster-service init
if [ "$(hostname)" = cluster-0 ]; then
    export CLUSTER_ID=$BOOTSTRAP_PEER_ID CLUSTER_PRIVATEKEY=$BOOTSTRAP_PEER_PRIV_KEY
fi
exec ipfs-cluster-service daemon --bootstrap "/dns4/cluster-0.cluster/tcp/9096/p2p/$BOOTSTRAP_PEER_ID"
"""


@pytest.fixture(scope="module")
def node(images, programs, tmp_path_factory):
    folder = tmp_path_factory.mktemp("kubernetes")
    with Sandbox(folder, programs) as sandbox:
        start_node(sandbox, [images[name] for name in ("pause", "kubo", "raft-node", "0.8")])
        wait_for(lambda: sandbox.run("kubectl get serviceaccounts -o name").stdout, "an account")
        sandbox.run(
            f"kubectl run outsider --image {NAMES['raft-node']} --image-pull-policy Never "
            "--command -- sleep infinity; kubectl wait --for condition=Ready pod/outsider --timeout 5m"
        )
        yield sandbox
    for name in ("containerd", "volumes"):
        shutil.rmtree(folder / name)


def _copy_manifests(node, origin, tag="latest"):
    folder = node.folder / _MANIFESTS
    shutil.copytree(origin, folder, dirs_exist_ok=True)
    _edit(folder / "kustomization.yaml", "newTag: latest", f'newTag: "{tag}"')


def _applied(node, user=None):
    """Yield the cluster that the manual starts from the copied manifests. Only the ``user`` differs."""
    folder = node.folder / _MANIFESTS
    if user:
        _edit(folder / "statefulset.yaml", r"(runAsUser|fsGroup): \d+", rf"\1: {user}")
    try:
        node.run(commands_of_manual("create secret"))
        users = node.run(commands_of_manual(".data.api-users")).stdout
        yield Cluster(node, "raft-node", "raft-node", users.split(":")[2])
    finally:
        node.run("kubectl delete namespace raft-node")


def _edit(path, pattern, replacement):
    text, count = re.subn(pattern, replacement, path.read_text(), flags=re.MULTILINE)
    assert count, f"{path} lacks {pattern}"
    path.write_text(text)


def _set_count(sandbox, count):
    _edit(sandbox.folder / _MANIFESTS / "kustomization.yaml", r"count: \d+", f"count: {count}")


def _scale_up(cluster):
    _set_count(cluster.sandbox, 5)
    cluster.sandbox.run(f"kubectl apply -k {_MANIFESTS}")
    cluster.wait_until_ready(5)


def _replace_all_pods(cluster, action):
    """Check that ``action`` gives each pod a new IP address, and changes no member."""
    members, before = cluster.members(), cluster.pods()
    with cluster.under_writes(pods_afterwards=len(before)):
        action()
    assert cluster.members() == members
    for name, pod in cluster.pods().items():
        assert pod["status"]["podIP"] != before[name]["status"]["podIP"]


def _check_daemons_are_connected(cluster):
    """Pin content that one Kubo has. The others can get it only over IPFS."""
    pod = f"{cluster.name}-0"
    add = f"echo {secrets.token_hex()} | ipfs add --quiet"
    cid = cluster.kubectl(f"exec {pod} -- sh -c '{add}'").strip()
    cluster.kubectl(f"exec {pod} -- raft-node pin add --wait --wait-timeout 4m {cid}")
    assert all(cid in cluster.held_by(name) for name in cluster.pods())


class TestManifests:
    @pytest.fixture(scope="class")
    @classmethod
    def cluster(cls, node, source):
        _copy_manifests(node, source / _MANIFESTS)
        yield from _applied(node)

    def test_other_pod_reads_nothing_without_a_password_or_the_key(self, cluster):
        curl = "exec raft-node-1 -- curl -s -m 60 -o /dev/null -w '%{http_code} %{exitcode}'"
        service = "http://raft-node.raft-node:9094/id"

        assert cluster.kubectl(f"{curl} {service}") == "401 0"
        assert cluster.kubectl(f"{curl} -u admin:{cluster.password} {service}") == "200 0"
        cluster.check_is_safe()

    def test_service_keeps_a_client_with_one_pod(self, cluster):
        assert len({cluster.get("/id")[0]["id"] for _ in range(12)}) == 1

    def test_budget_refuses_a_second_eviction(self, cluster):
        def evict(pod):
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
            command = f"kubectl create --raw /api/v1/namespaces/raft-node/pods/{pod}/eviction -f -"
            return cluster.sandbox.run(command, stdin=json.dumps(eviction), check=False)

        with cluster.under_writes(pods_afterwards=len(cluster.pods())):
            assert evict("raft-node-1").returncode == 0
            assert "disruption budget" in evict("raft-node-2").stderr

    def test_rolling_restart(self, cluster):
        _replace_all_pods(cluster, lambda: cluster.follow_manual("restart statefulset/"))

    def test_deletion_of_all_pods(self, cluster):
        _replace_all_pods(cluster, lambda: cluster.kubectl("delete pods --all"))
        _check_daemons_are_connected(cluster)

    def test_loss_of_the_first_volume(self, cluster):
        self._lose_volume(cluster, "raft-node-0")

    def test_change_of_the_secret(self, cluster):
        def secret():
            value = "-o jsonpath={.data.cluster-secret}"
            return cluster.kubectl(f"get secret raft-node {value} | base64 -d")

        def answers_to(secret):
            probe = (
                f"kubectl -n raft-node exec -i raft-node-0 -- /opt/raft-node/bin/python - {secret}"
            )
            pods = cluster.pods()  # After a restart, DNS has a pod's old address for 30 s.
            for name, peer in cluster.members().items():
                probe += f" /ip4/{pods[name]['status']['podIP']}/tcp/9096/p2p/{peer}"
            source = Path(secret_probe.__file__).read_text()
            return set(cluster.sandbox.run(probe, stdin=source).stdout.split())

        old, add = secret(), commands_of_manual("set_secrets()")
        function = re.search(r"(?ms)^set_secrets\(\).*?^}$", add)[0]
        revoke = f"{function}\n" + commands_of_manual("set_secrets '")

        _replace_all_pods(cluster, lambda: cluster.sandbox.run(add, timeout_s=1200))
        assert {"accepted"} == answers_to(old) == answers_to(secret())
        _replace_all_pods(cluster, lambda: cluster.sandbox.run(revoke, timeout_s=1200))

        assert ({"refused"}, {"accepted"}) == (answers_to(old), answers_to(secret()))

    def test_scaling_from_three_to_five(self, cluster):
        with cluster.under_writes(pods_afterwards=5):
            _scale_up(cluster)

    def test_loss_of_the_volume_of_an_added_pod(self, cluster):
        _scale_up(cluster)
        self._lose_volume(cluster, "raft-node-4")

    def test_drain_from_five_to_three(self, cluster):
        _scale_up(cluster)
        with cluster.under_writes(pods_afterwards=3):
            cluster.follow_manual("peers drain")
            assert len(cluster.members()) == 3
            _set_count(cluster.sandbox, 3)
            cluster.follow_manual("delete pvc data-")

    def _lose_volume(self, cluster, pod):
        def has_allocation():
            pins, cids = cluster.get("/allocations"), cluster.acknowledged()
            return any(before[pod] in pin["allocations"] for pin in pins if pin["cid"] in cids)

        before = cluster.members()
        with cluster.under_writes(pods_afterwards=len(before)):
            wait_for(has_allocation, f"a pin that is allocated to {pod}")
            older = cluster.acknowledged()
            cluster.sandbox.run(commands_of_manual("pvc/").replace("raft-node-0", pod))
            cluster.wait_until_ready(len(before))

            # A ready pod lets a rollout stop the next one, so it must have its copies by now.
            held, new = cluster.held_by(pod), cluster.members()[pod]
            for pin in cluster.get("/allocations"):
                if pin["cid"] in older:
                    assert before[pod] not in pin["allocations"]
                    assert pin["cid"] in held or new not in (pin["allocations"] or [new])
        assert new != before[pod]
        assert cluster.members() == before | {pod: new}


class TestOtherUser:
    @pytest.fixture(scope="class")
    @classmethod
    def cluster(cls, node, source):
        _copy_manifests(node, source / _MANIFESTS)
        yield from _applied(node, user=1000650000)

    def test_deletion_of_all_pods(self, cluster):
        assert cluster.kubectl("exec raft-node-0 -- id -u") == "1000650000\n"
        _replace_all_pods(cluster, lambda: cluster.kubectl("delete pods --all"))


class TestUpgrade:
    @pytest.fixture(scope="class")
    @classmethod
    def cluster(cls, node):
        _copy_manifests(node, PACKAGING_OF_0_8 / "kubernetes", "0.8")
        script = node.folder / _MANIFESTS / "configure-kubo.sh"
        _edit(script, "^ipfs repo migrate$", rf"\g<0>{_OFFLINE_KUBO}")
        yield from _applied(node)

    def test_upgrade_from_0_8_keeps_the_content_and_makes_it_private(self, cluster, source):
        def kubo_ids():
            ask = f"-c {cluster.kubo} -- ipfs id --format '<id>'"
            return [cluster.kubectl(f"exec {pod} {ask}") for pod in cluster.pods()]

        def last_pod_has_refused():
            log = cluster.sandbox.run("kubectl -n raft-node logs raft-node-2", check=False).stdout
            return "Upgrading from 0.8" in log

        cluster.kubo = "kubo"
        with cluster.under_writes(pods_afterwards=3):
            assert {"blocks"} == cluster.target("raft-node-0").readable_by(OUTSIDER)
        members, kubos, step = cluster.members(), kubo_ids(), blocks_of("Upgrading from 0.8")[1]

        # With the old image, the rollout stops at its first pod.
        _copy_manifests(cluster.sandbox, source / _MANIFESTS, "0.8")
        cluster.kubectl(f"apply -k {_MANIFESTS}")
        wait_for(last_pod_has_refused, "a refusal of the old image")

        _copy_manifests(cluster.sandbox, source / _MANIFESTS)
        cluster.kubo = "peer"
        with cluster.under_writes(pods_afterwards=3):
            cluster.sandbox.run(step, timeout_s=1200)
        cluster.check_each_pod_has_the_files()
        _replace_all_pods(cluster, lambda: cluster.kubectl("delete pods --all"))
        cluster.sandbox.run(step)

        assert (members, kubos) == (cluster.members(), kubo_ids())
        cluster.check_each_pod_has_the_files()
        cluster.check_is_safe()


class TestExistingChart:
    @pytest.fixture(scope="class")
    @classmethod
    def cluster(cls, node):
        script = (PACKAGING_OF_0_8 / "kubernetes/configure-kubo.sh").read_text()
        [sync] = [each for each in script.split("\n\n") if "Datastore.Spec" in each]
        password, key = secrets.token_hex(), json.loads(Identity.generate().to_json())
        node.run(f"""
            kubectl create namespace cluster
            kubectl label namespace cluster pod-security.kubernetes.io/enforce=restricted
            kubectl -n cluster create configmap kubo-settings --from-literal \
              offline.sh={shlex.quote(_OFFLINE_KUBO + "ipfs config Addresses.API /ip4/127.0.0.1/tcp/5001")} \
              --from-literal sync.sh={shlex.quote(sync)}
            kubectl -n cluster create secret generic cluster \
              --from-literal CLUSTER_SECRET={secrets.token_hex()} \
              --from-literal CLUSTER_RESTAPI_BASICAUTHCREDENTIALS=admin:{password} \
              --from-literal BOOTSTRAP_PEER_ID={key["id"]} \
              --from-literal BOOTSTRAP_PEER_PRIV_KEY={key["private_key"]}
        """)
        cls._apply(node, _SCRIPT_WITH_BOOTSTRAP)
        return Cluster(node, "cluster", "api", password, kubo="kubo")

    @staticmethod
    def _apply(node, script):
        chart = Path(__file__).with_name("kubernetes_chart.yaml").read_text()
        chart = chart.replace("$(START_SCRIPT)", json.dumps(script))
        node.run("kubectl -n cluster apply -f -", stdin=chart)
        node.run("kubectl -n cluster rollout status statefulset/cluster")

    def test_change_to_the_script_of_the_manual(self, cluster):
        script = commands_of_manual("ipfs-cluster-service")
        _replace_all_pods(cluster, lambda: self._apply(cluster.sandbox, script))

    def test_rolling_restart(self, cluster):
        self._apply(cluster.sandbox, commands_of_manual("ipfs-cluster-service"))
        restart = commands_of_manual("restart statefulset/").replace("raft-node", "cluster")
        _replace_all_pods(cluster, lambda: cluster.sandbox.run(restart))
