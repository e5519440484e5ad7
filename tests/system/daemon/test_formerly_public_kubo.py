"""A peer takes over the repository of a public Kubo. All outsiders are listeners on loopback.

Only a Kubo before 0.43.1 dials its backup bootstrap peers. ``make test-versions`` runs such releases.
"""

import os
import select
import shutil
import socket
import subprocess
from contextlib import ExitStack, closing

import pytest

from node.kubo.repository import edit_config
from tests.support.processes.daemons import free_ports, made_peers
from tests.support.processes.go_build import build_ipfs
from tests.support.processes.kubo import Kubo
from tests.support.processes.namespaces import missing_for_namespaces, open_namespace
from tests.support.waiting import until

pytestmark = [pytest.mark.go, pytest.mark.root, pytest.mark.timeout(240, func_only=True)]

_PEERING_S = 14
"""Kubo dials its ``Peering.Peers`` within 12.5 s of its start."""


@pytest.fixture
def stack(monkeypatch):
    monkeypatch.setenv("PATH", f"{build_ipfs().parent}:{os.environ['PATH']}")
    if missing := missing_for_namespaces():
        pytest.skip(missing)
    with ExitStack() as opened:
        # On a shared loopback, the Kubo of another test may dial an old port that a listener has now.
        namespace = opened.enter_context(closing(open_namespace("10.0.0.1")))
        opened.enter_context(namespace.entered())
        yield opened


def start(peer) -> None:
    peer.start()
    with peer.http() as http:
        peer.wait_until(lambda _: http.get("/health/ready").json()["ready"])


def ipfs(peer, *arguments: str, stdin: str = "") -> str:
    options = {"cwd": peer.folder / "kubo", "env": os.environ | {"IPFS_PATH": "repo"}}
    return subprocess.check_output(["ipfs", *arguments], input=stdin, text=True, **options).strip()


def port_of(multiaddr: str) -> int:
    return int(multiaddr.split("/")[4])


def has_saved(kubo: Kubo, other: Kubo) -> bool:
    logs = (kubo.folder / "datastore").glob("*.log")
    return any(other.swarm_multiaddr.encode() in log.read_bytes() for log in logs)


def open_to_outsiders(document: dict, peer_id: str, ports: dict[str, int]) -> None:
    address = {name: f"/ip4/127.0.0.1/tcp/{port}" for name, port in ports.items()}
    url = {name: f"http://127.0.0.1:{port}" for name, port in ports.items()}
    service = {
        "API": {"Endpoint": url["pinning"], "Key": "k"},
        "Policies": {"MFS": {"Enable": True}},
    }
    relays = {"Enabled": True, "StaticRelays": [f"{address['relay']}/p2p/{peer_id}"]}
    document["Addresses"] |= {"API": address["api"], "Gateway": address["gateway"]}
    document["Swarm"] = {
        "EnableHolePunching": True,
        "RelayClient": relays,
        "RelayService": {"Enabled": True},
    }
    document |= {
        "AutoConf": {"Enabled": True, "URL": url["autoconf"]},
        "AutoTLS": {"Enabled": True, "RegistrationEndpoint": url["autotls"]},
        "Bootstrap": [f"{address['bootstrap']}/p2p/{peer_id}"],
        "Peering": {"Peers": [{"ID": peer_id, "Addrs": [address["peering"]]}]},
        "Pinning": {"RemoteServices": {"outsider": service}},
        "Provide": {"Enabled": True},
        "Routing": {"AcceleratedDHTClient": True, "DelegatedRouters": [url["router"]]},
    }


@pytest.mark.parametrize("end", [Kubo.stop, Kubo.kill])
def test_repository_of_a_public_kubo_keeps_its_content_and_contacts_no_outsider(
    tmp_path, stack: ExitStack, end
):
    public = Kubo(build_ipfs(), tmp_path / "public", has_swarm_key=False)
    public.run("config", "Internal.BackupBootstrapInterval", "100ms")
    with public, Kubo(build_ipfs(), tmp_path / "outsider", has_swarm_key=False) as outsider:
        public.connect(outsider)
        until(lambda: has_saved(public, outsider))
        cid = public.add(text := os.urandom(300_000).hex(), pin="true")
        public.run("files", "cp", f"/ipfs/{cid}", "/kept")
        end(public)
    names = ("autoconf", "autotls", "bootstrap", "peering", "pinning", "relay", "router")
    ports = dict.fromkeys(names, 0) | {"backup": port_of(outsider.swarm_multiaddr)}
    listeners = {
        stack.enter_context(socket.create_server(("127.0.0.1", port))): name
        for name, port in ports.items()
    }
    ports = {name: listener.getsockname()[1] for listener, name in listeners.items()}
    ports["api"], ports["gateway"] = free_ports(2)
    edit_config(public.folder, lambda found: open_to_outsiders(found, outsider.peer_id, ports))
    [peer] = stack.enter_context(made_peers(tmp_path, ipfs=("managed",)))
    shutil.rmtree(peer.folder / "kubo/repo")
    public.folder.rename(peer.folder / "kubo/repo")
    peer.environment = {"MFS_PIN_POLL_INTERVAL": "1s"}

    start(peer)

    dialled, _, _ = select.select(listeners, [], [], _PEERING_S)
    assert [] == [listeners[each] for each in dialled]
    for name in ("api", "gateway"):
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.1", ports[name]))
    later = ipfs(peer, "add", "-Q", stdin="later")
    peer.stop()
    start(peer)
    assert {cid, later} <= set(ipfs(peer, "pin", "ls", "-q", "--type=recursive").split())
    assert text == ipfs(peer, "files", "read", "/kept")
    assert [] == select.select(listeners, [], [], 0)[0]
