"""Unix sockets, suffixes of Kubo's address and the metrics port, with real Kubo and IPFS Cluster."""

import json
import os
import re
import signal
import subprocess
from pathlib import Path

import httpx
import pytest

from tests.support.node.short_folder import short_folder
from tests.support.processes.cluster import PATIENCE_S, open_cluster
from tests.support.processes.daemons import Daemon, free_ports, start_together
from tests.support.processes.go_build import build_cluster_ctl, build_promtool
from tests.system.interop_cluster.manual import replace

__all__ = ["short_folder"]

pytestmark = [pytest.mark.ipfs_cluster, pytest.mark.usefixtures("network")]

NOWHERE = "bafkreiaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
DISK = "informer_disk"


def test_peer_goes_on_with_the_sockets_of_a_go_peer(tmp_path: Path, short_folder: Path) -> None:
    kubo_socket, api_socket = short_folder / "kubo.sock", short_folder / "api.sock"

    def ctl(*arguments: str) -> subprocess.CompletedProcess[str]:
        command = [str(build_cluster_ctl()), "--host", f"/unix{api_socket}", *arguments]
        return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S)

    def publishes(metric: str) -> bool:
        return member.peer_id in ctl("health", "metrics", metric).stdout

    def stores(text: str) -> None:
        # Go sends the blocks of an upload for all members to those whose ping it has.
        cluster.wait_until(lambda: publishes("freespace") and publishes("ping"), "it takes pins")
        (tmp_path / "file").write_text(text * 100_000)
        added = ctl("add", "--quieter", str(tmp_path / "file"))
        assert 0 == added.returncode, added.stdout + added.stderr
        cluster.wait_until(lambda: member.holds(added.stdout.strip()), f"Kubo has pinned {text}")

    with open_cluster(tmp_path, "go") as cluster:
        [member] = cluster.members
        member.stop()
        member.kubo.stop()
        addresses = [member.kubo.api_multiaddr, f"/unix{kubo_socket}"]
        member.kubo.run("config", "--json", "Addresses.API", json.dumps(addresses))
        member.kubo.start()
        with member.settings() as service:
            service["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = f"/unix{kubo_socket}"
            service["api"]["restapi"]["http_listen_multiaddress"] = f"/unix{api_socket}"
        member.start()
        stores("by Go")

        replace(member, "python")
        stores("by a socket")
        assert member.peer_id in member.command("id").stdout

        member.stop(signal.SIGKILL)
        assert api_socket.is_socket()
        with member.settings() as service:
            service["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = f"{addresses[0]}/http"
        member.start()
        stores("with a suffix")

        assert (0, False) == (member.stop(), api_socket.exists())


def _of_cluster(text: str) -> tuple[dict[str, str], dict[str, float]]:
    """Return the types and the values of the metrics ``ipfscluster_*``, without that prefix."""
    types = dict(re.findall(r"^# TYPE ipfscluster_(\w+) (\w+)$", text, re.MULTILINE))
    values = re.findall(r"^ipfscluster_(\w+) (\S+)$", text, re.MULTILINE)
    return types, {name: float(value) for name, value in values}


def test_metrics_have_the_names_types_and_values_of_go(tmp_path: Path) -> None:
    ports = dict(zip(("node-1", "node-2"), free_ports(2), strict=True))

    def scrape(member: Daemon) -> str:
        return httpx.get(f"http://127.0.0.1:{ports[member.name]}/metrics", trust_env=False).text

    def values(member: Daemon) -> dict[str, float]:
        return _of_cluster(scrape(member))[1]

    def wait_for(name: str, value: int) -> None:
        cluster.wait_until(
            lambda: values(go)[name] == value == values(python)[name], f"{name} is {value}"
        )

    environment = {"CLUSTER_IPFSHTTP_PINTIMEOUT": "2s"}
    with open_cluster(tmp_path, "go python", leader="go", environment=environment) as cluster:
        go, python = cluster.members
        for member in cluster.members:
            member.stop()
            address = f"/ip4/127.0.0.1/tcp/{ports[member.name]}"
            member.environment |= {
                "CLUSTER_METRICS_ENABLESTATS": "true",
                "CLUSTER_METRICS_PROMETHEUSENDPOINT": address,
            }
        start_together(go, python, leader="python")
        cluster.wait_until_ready()

        for member in cluster.members:
            (tmp_path / "file").write_bytes(os.urandom(300_000))
            added = member.ctl("add", "--quieter", "--wait", str(tmp_path / "file"))
            assert 0 == added.returncode, added.stdout + added.stderr
        assert 0 == go.ctl("pin", "add", "--wait", go.kubo.add("fetched", pin="false")).returncode
        removed = added.stdout.strip()
        assert 0 == go.ctl("pin", "rm", "--wait", removed).returncode
        # A Go daemon calls a removed CID unpinned without asking the members.
        cluster.wait_until(lambda: not (go.holds(removed) or python.holds(removed)), "both unpin")
        wait_for("pins_ipfs_pins", 3)  # Kubo has pinned an empty folder, too.
        wait_for("pins", 2)

        go_types, of_go = _of_cluster(scrape(go))
        types, of_python = _of_cluster(scrape(python))
        assert (12, go_types) == (len(go_types), {name: types[name] for name in go_types})
        assert of_go.pop(DISK) == pytest.approx(of_python[DISK], rel=0.001)
        assert of_go == {name: of_python[name] for name in of_go}
        assert (3, 2) == (of_go["pins_pin_add"], of_go["blocks_put"])
        assert 600_000 < of_go["blocks_added_size"] < 601_000

        assert 0 == go.ctl("pin", "add", "--no-status", NOWHERE).returncode
        for member in cluster.members:
            cluster.wait_until(
                lambda member=member: values(member)["pins_pin_add_errors"], "a pin has failed"
            )
        (tmp_path / "empty").touch()
        assert 0 == python.ctl("add", "--cid-version", "1", str(tmp_path / "empty")).returncode
        assert of_python["blocks_added"] + 1 == values(python)["blocks_added"]
        python.kubo.stop()
        python.ctl("add", str(tmp_path / "file"))
        assert 1 == values(python)["blocks_put_errors"]

        command = [str(build_promtool()), "check", "metrics"]
        remarks = subprocess.run(command, input=scrape(python), capture_output=True, text=True)
        counters = sorted(name for name in go_types if go_types[name] == "counter")
        assert [
            f'ipfscluster_{name} counter metrics should have "_total" suffix' for name in counters
        ] == remarks.stderr.splitlines()
