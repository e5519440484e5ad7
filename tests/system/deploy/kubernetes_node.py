"""A Kubernetes of one node in a sandbox: etcd, the control plane, containerd, kube-proxy and CoreDNS."""

import json

import yaml

from tests.support.waiting import until
from tests.system.deploy.images import NAMES

NODE_IP = "10.77.0.1"
_VOLUMES = 24
"""A volume whose claim was deleted is not used again."""

_PREPARE = f"""
# The kubelet insists on these values. It gets files in place of the machine's settings.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1; do
    file=$(mktemp -p /run); echo "${{setting#*=}}" > "$file"; mount --bind "$file" "/proc/sys/${{setting%=*}}"
done
ip link add node type bridge; ip address add {NODE_IP}/32 dev node; ip link set node up
ip route add 10.96.0.0/24 dev node
openssl genrsa -out accounts.key 2048
token=$(openssl rand -hex 16); echo "$token,admin,1,system:masters" > tokens
kubectl config set-cluster node --server https://{NODE_IP}:6443 --insecure-skip-tls-verify
kubectl config set-credentials admin --token "$token"
kubectl config set-context node --cluster node --user admin; kubectl config use-context node
"""
_FIRST_PROGRAMS = {
    "etcd": "--data-dir /run/etcd",
    "containerd": "--config containerd.toml",
    "kube-apiserver": f"""--etcd-servers http://127.0.0.1:2379 --cert-dir certificates
        --advertise-address {NODE_IP} --bind-address {NODE_IP} --token-auth-file tokens
        --service-account-key-file accounts.key --service-account-signing-key-file accounts.key
        --service-account-issuer local --service-cluster-ip-range 10.96.0.0/24
        --kubelet-preferred-address-types InternalIP""",
}
_LATER_PROGRAMS = {
    "kube-controller-manager": "--kubeconfig kubeconfig --leader-elect=false --secure-port 0",
    "kube-scheduler": "--kubeconfig kubeconfig --leader-elect=false --secure-port 0",
    "kubelet": f"--kubeconfig kubeconfig --config kubelet.yaml --node-ip {NODE_IP} --root-dir $PWD/kubelet",
    "kube-proxy": """--kubeconfig kubeconfig --conntrack-max-per-core 0 --oom-score-adj 0
        --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0""",
    "coredns": "-conf Corefile",
}
_CONTAINERD = """
version = 2
root = "{folder}/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause}"
restrict_oom_score_adj = true
disable_cgroup = true
disable_apparmor = true
cni = {{bin_dir = "/usr/lib/cni", conf_dir = "{folder}/cni"}}
"""
_POD_NETWORK = {
    "cniVersion": "0.4.0",
    "name": "pods",
    "plugins": [
        {
            "type": "ptp",
            "ipam": {
                "type": "host-local",
                "subnet": "10.88.0.0/24",
                "routes": [{"dst": "10.0.0.0/8"}],
            },
        }
    ],
}
_KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "failSwapOn": False,
    "cgroupsPerQOS": False,
    "enforceNodeAllocatable": [],
    "oomScoreAdj": 0,
    "imageGCHighThresholdPercent": 100,
    "evictionHard": {"nodefs.available": "0%"},
    "localStorageCapacityIsolation": False,
    "clusterDNS": [NODE_IP],
    "clusterDomain": "cluster.local",
    "resolvConf": "",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
}
_COREFILE = """. {{
    kubernetes cluster.local {{
        kubeconfig {folder}/kubeconfig node
        ttl 30
    }}
    cache 30
}}
"""
"""Answers stay outdated for up to 30 s, as in a cluster that kubeadm has set up."""


def wait_for(find, what, timeout_s=480):
    """Return the first true result of ``find``."""
    return until(find, within_s=timeout_s, every_s=2, explain=lambda: f"expected: {what}")


def start_node(sandbox, archives):
    """Start the node in ``sandbox``, with the images in the files ``archives`` and empty volumes."""
    folder = sandbox.folder
    sandbox.environment["KUBECONFIG"] = str(folder / "kubeconfig")
    (folder / "cni").mkdir()
    for name, text in {
        "cni/pods.conflist": json.dumps(_POD_NETWORK),
        "containerd.toml": _CONTAINERD.format(folder=folder, pause=NAMES["pause"]),
        "kubelet.yaml": yaml.safe_dump(_KUBELET),
        "Corefile": _COREFILE.format(folder=folder),
    }.items():
        (folder / name).write_text(text)
    sandbox.run(_PREPARE)
    _start(sandbox, _FIRST_PROGRAMS, "kubectl get --raw /readyz && ctr version")
    for archive in archives:
        sandbox.run(f"ctr --namespace k8s.io images import '{archive}'")
    _start(sandbox, _LATER_PROGRAMS, "kubectl wait --for condition=Ready node/sandbox")
    volumes = [_volume(folder / f"volumes/{number}") for number in range(_VOLUMES)]
    sandbox.run("kubectl apply -f -", stdin=yaml.safe_dump_all(volumes))


def _start(sandbox, programs, probe):
    started = {
        name: sandbox.start(f"exec {name} {' '.join(arguments.split())}", f"{name}.log")
        for name, arguments in programs.items()
    }

    def answers():
        for name, process in started.items():
            assert process.poll() is None, (sandbox.folder / f"{name}.log").read_text()[-3000:]
        return sandbox.run(probe, check=False).returncode == 0

    wait_for(answers, probe)


def _volume(path):
    path.mkdir(parents=True)
    anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": f"volume-{path.name}"},
        "spec": {
            "capacity": {"storage": "20Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(path)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}},
        },
    }
