"""``AsyncioConsensus`` and a first pinset beside a real Go member."""

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import httpx
import pytest

from node import BlockingConsensus, open_host
from pinstate import Pin, PinState
from tests.support.paths import PROJECT
from tests.support.processes.cluster import ADDRESS, PATIENCE_S, Cluster, open_cluster
from tests.support.processes.daemons import free_ports
from tests.support.waiting import until
from tests.system.interop_cluster.manual import secret_of

pytestmark = pytest.mark.ipfs_cluster

_EXAMPLE = PROJECT / "examples/pin_service.py"
_ANY_PORT = f"/ip4/{ADDRESS}/tcp/0"


@pytest.fixture
def cluster(network: None, tmp_path: Path) -> Iterator[Cluster]:
    """Go daemons that are not started, and their Kubos."""
    with open_cluster(tmp_path, "go go", founders=0) as cluster:
        yield cluster


class Service:
    """A process of the example. It keeps its folder and its ports across restarts."""

    def __init__(self, folder: Path, listener: socket.socket, environment: dict[str, str]) -> None:
        self._folder, self._listener, self._environment = folder, listener, environment
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        self.http = httpx.Client(base_url=url, timeout=PATIENCE_S, trust_env=False)

    def start(self) -> None:
        number = self._listener.fileno()
        uvicorn = [sys.executable, "-m", "uvicorn", "--app-dir", _EXAMPLE.parent]
        with (self._folder / "log").open("a") as log:
            self.process = subprocess.Popen(
                [*uvicorn, "--fd", str(number), "pin_service:app"],
                cwd=self._folder,
                env=os.environ | self._environment,
                pass_fds=[number],
                stderr=log,
            )

    def kill(self) -> None:
        self.process.kill()
        self.process.wait(PATIENCE_S)

    def ask(self, method: str, path: str, **query: object) -> httpx.Response:
        response = self.http.request(method, path, params=query)
        assert response.is_success, (response.text, self.log())
        return response

    def log(self) -> str:
        return (self._folder / "log").read_text()


@contextmanager
def running_service(folder: Path, port: int, **environment: str) -> Iterator[Service]:
    folder.mkdir()
    environment["LISTEN"] = f"/ip4/{ADDRESS}/tcp/{port}"
    with socket.create_server(("127.0.0.1", 0)) as listener:
        service = Service(folder, listener, environment)
        service.start()
        try:
            yield service
        finally:
            service.http.close()
            service.kill()


def test_three_services_and_a_go_member_survive_the_kill_of_their_leader(
    cluster: Cluster, tmp_path: Path
) -> None:
    go = cluster.members[0]
    given = {"CLUSTER_SECRET": secret_of(go)}
    before, after, gone = (go.kubo.add(text) for text in ("before", "after", "gone"))
    with ExitStack() as stack:
        leader, second, third = services = [
            stack.enter_context(
                running_service(tmp_path / str(port), port, FOUNDER=founder, **given)
            )
            for port, founder in zip(free_ports(3), ("yes", "", ""), strict=True)
        ]
        addresses = [each.ask("GET", "/address").text for each in services]
        leader.ask("POST", "/members", address=addresses[1])
        second.ask("POST", "/members", address=addresses[2])
        go.arguments = ("--bootstrap", addresses[2])
        go.start()
        third.ask("PUT", f"/pins/{before}", name="before", days=7)
        second.ask("PUT", f"/pins/{gone}", name="gone")
        cluster.wait_until(lambda: go.holds(before) and go.holds(gone), "Go stores the pins")
        until(leader.log, lambda log: f"{go.peer_id} is a voter now" in log)
        assert addresses[0].endswith(second.ask("GET", "/members").json()["leader"])

        leader.kill()
        second.ask("PUT", f"/pins/{after}", name="after")
        third.ask("DELETE", f"/pins/{gone}")
        leader.start()

        for service in services:
            assert {before: "before", after: "after"} == service.ask("GET", "/pins").json()
        cluster.wait_until(lambda: go.holds(after) and not go.holds(gone), "Go follows")
        assert "after" == go.kubo.read(after)
        assert 400 == second.http.put("/pins/no-cid", params={"name": "x"}).status_code
        until(third.log, lambda log: "the pinset has 2 pins" in log)

        third.process.terminate()
        third.process.wait(PATIENCE_S)
        assert "Application shutdown complete" in third.log()
        assert "Traceback" not in third.log() + second.log()


def test_go_member_gets_the_first_pinset_and_passes_it_on(cluster: Cluster, tmp_path: Path) -> None:
    go, late_go = cluster.members
    cid = go.kubo.add("in the first pinset")
    first = PinState([Pin.of(cid, name="first")])

    def host(name: str):
        return open_host(tmp_path / f"{name}.key", _ANY_PORT, secret=secret_of(go))

    with (
        BlockingConsensus.open([], host("a"), tmp_path / "a", first) as founder,
        BlockingConsensus.open(None, host("b"), tmp_path / "b") as joiner,
    ):
        founder.ready(timeout_s=PATIENCE_S)
        go.arguments = ("--bootstrap", founder.addresses[0])
        go.start()
        cluster.wait_until(lambda: "READY" in go.said(), "Go has joined")
        until(lambda: founder.status().core.configuration.is_voter(go.peer_id))
        founder.transfer_leadership(go.peer_id, timeout_s=PATIENCE_S)

        founder.log_add_peer(joiner.addresses[0], timeout_s=PATIENCE_S)
        joiner.ready(timeout_s=PATIENCE_S)
        late_go.arguments = ("--bootstrap", go.multiaddr)
        late_go.start()

        assert (go.peer_id, first) == (str(joiner.leader()), joiner.state())
        cluster.wait_until(lambda: go.holds(cid) and late_go.holds(cid), "both Go members store it")
        assert "in the first pinset" == late_go.kubo.read(cid)


def test_example_has_under_100_lines() -> None:
    assert _EXAMPLE.read_text().count("\n") < 100
