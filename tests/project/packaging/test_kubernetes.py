"""The manifests in ``packaging/kubernetes`` agree with each other and with the daemon.

``make deploy-check`` runs them on a real Kubernetes.
"""

import re
import subprocess
from pathlib import Path

import yaml

from node.config.founders import dns_names_of
from tests.support.paths import PROJECT

FOLDER = PROJECT / "packaging/kubernetes"
KUSTOMIZATION = yaml.safe_load((FOLDER / "kustomization.yaml").read_text())
OBJECTS = {
    (each["kind"], each["metadata"]["name"]): each["spec"]
    for name in KUSTOMIZATION["resources"]
    for each in yaml.safe_load_all((FOLDER / name).read_text())
}
SET = OBJECTS["StatefulSet", "raft-node"]
POD = SET["template"]["spec"]
[PEER] = POD["containers"]
VARIABLES = {each["name"]: each.get("value") or each["valueFrom"] for each in PEER["env"]}


def test_founders_are_the_names_that_the_first_pods_announce_before_they_are_ready() -> None:
    announced = VARIABLES["CLUSTER_ANNOUNCEMULTIADDRESS"]
    names = [announced.replace("$(CLUSTER_PEERNAME)", f"raft-node-{n}") for n in range(3)]

    assert VARIABLES["CLUSTER_RAFTNODE_FOUNDERS"].split(",") == names == list(dns_names_of(names))
    assert f".{SET['serviceName']}/" in announced
    assert OBJECTS["Service", SET["serviceName"]]["publishNotReadyAddresses"]
    assert "Parallel" == SET["podManagementPolicy"]


def test_services_and_the_budget_select_the_pods() -> None:
    selectors = [each["selector"].get("matchLabels", each["selector"]) for each in OBJECTS.values()]

    assert [SET["template"]["metadata"]["labels"]] * 4 == selectors


def test_client_that_reads_block_by_block_stays_with_one_pod() -> None:
    assert "ClientIP" == OBJECTS["Service", "raft-node"]["sessionAffinity"]


def test_variables_and_probes_of_the_pod_are_in_the_manual() -> None:
    pages = ("reference/settings.md", "guide/access.md", "guide/deploy.md")
    settings = "".join((PROJECT / "docs" / page).read_text() for page in pages)
    routes = yaml.safe_load((PROJECT / "docs/reference/openapi.yaml").read_text())

    assert set(VARIABLES) - {"NAMESPACE"} <= set(re.findall(r"(?:CLUSTER|RAFT_NODE)_\w+", settings))
    for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
        path, _, query = PEER[probe]["httpGet"]["path"].partition("?")
        route = routes["paths"][path]["get"]
        assert [] == route["security"]
        assert set(re.findall(r"(\w+)=", query)) <= {p["name"] for p in route.get("parameters", ())}


def test_container_meets_the_restricted_standard_with_a_read_only_root() -> None:
    context = POD["securityContext"] | PEER["securityContext"]
    wanted = {
        "runAsNonRoot": True,
        "seccompProfile": {"type": "RuntimeDefault"},
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "readOnlyRootFilesystem": True,
    }

    assert wanted == {name: context[name] for name in wanted}


def test_pod_refuses_an_image_without_kubo(tmp_path: Path) -> None:
    """The image of release 0.8 would ignore the old repository, and start with an empty one."""
    (tmp_path / "sh").symlink_to("/bin/sh")

    started = subprocess.run(PEER["command"], env={"PATH": str(tmp_path)}, capture_output=True)

    assert (2, True) == (started.returncode, b"Upgrading from 0.8" in started.stderr)


def test_pod_has_no_default_secret_or_password() -> None:
    assert "secretGenerator" not in KUSTOMIZATION
    for name in ("CLUSTER_SECRET", "CLUSTER_RAFTNODE_APIUSERS"):
        assert {"name", "key"} == VARIABLES[name]["secretKeyRef"].keys()


def test_pod_gets_the_previous_secret_and_starts_without_one() -> None:
    source = VARIABLES["CLUSTER_RAFTNODE_PREVIOUSSECRET"]["secretKeyRef"]

    assert {"name": "raft-node", "key": "previous-secret", "optional": True} == source


def test_pod_runs_a_managed_kubo_and_finds_the_repository_of_release_0_8() -> None:
    mounts = {each["mountPath"]: each["subPath"] for each in PEER["volumeMounts"]}

    assert "initContainers" not in POD
    assert "managed" == VARIABLES["CLUSTER_IPFSHTTP_NODEMULTIADDRESS"]
    assert {"/data": "peer", VARIABLES["RAFT_NODE_OLD_KUBO"]: "kubo"} == mounts
