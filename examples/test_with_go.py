"""Tests a Python ``Consensus`` peer against a real ``ipfs-cluster-service``.

Copy this file into an empty folder, put ``ipfs-cluster-service`` on the PATH, and run ``pytest``.
It needs only pytest and this package. It runs no Kubo, so it compares pinsets and stores no content.
After a failure, pytest shows the Go daemon's log. Errors about IPFS are normal there, and so is
"unknown LogOp type", with which Go skips an entry that holds a member's address.

The Go daemon listens for peers and clients only on loopback. But at each start, it searches the local
network for a UPnP router, and no setting prevents that. A network namespace or a firewall does.
"""

import json
import os
import shutil
import socket
import subprocess
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import httpx
import pytest
import trio

from keys import ClusterSecret, Identity, PeerID
from node import Consensus, ConsensusConfig, open_host
from pinstate import Pin
from raft_over_libp2p import NoState, RaftConfig

LIMIT_S = 30
RAFT_S = 2  # With Raft's default timeouts, a pause of half a second could depose the leader.
ANY_PORT = "/ip4/127.0.0.1/tcp/0"
REPORT = "QmY41bXoVFfxXjCitwy7rng7kzp95JfvPp5LGJrjBbtLpp"
PHOTO = "QmY7Yh4UquoXHLPFo2XbhXkhBvFoPwmQUSa92pxnxjQuPU"


class GoPeer:
    """An ``ipfs-cluster-service`` with a new folder, whose IPFS daemon is at ``ipfs_port``."""

    def __init__(self, folder: Path, secret: ClusterSecret, ipfs_port: int) -> None:
        program = shutil.which("ipfs-cluster-service")
        if program is None:
            pytest.fail("This test needs ipfs-cluster-service on the PATH.", pytrace=False)
        self.command = [program, "--config", str(folder)]
        # The variables CLUSTER_* override service.json, and could point at a real cluster.
        self.env = {k: v for k, v in os.environ.items() if not k.startswith("CLUSTER_")}
        init = [*self.command, "init", "--consensus", "raft"]
        subprocess.run(init, env=self.env, check=True, timeout=LIMIT_S)
        self.peer_id = Identity.load(folder / "identity.json").peer_id

        with socket.create_server(("127.0.0.1", 0)) as free:
            api_port = free.getsockname()[1]
        self.url = f"http://127.0.0.1:{api_port}"
        settings = json.loads((folder / "service.json").read_text())
        settings["cluster"].update(
            secret=secret.reveal_hex(), listen_multiaddress=[ANY_PORT], mdns_interval="0s"
        )
        for timeout in ("heartbeat_timeout", "election_timeout", "leader_lease_timeout"):
            settings["consensus"]["raft"][timeout] = f"{RAFT_S}s"
        # Go starts only the APIs that have a section, so the proxy and the pinning service stay off.
        rest, ipfs = settings["api"]["restapi"], settings["ipfs_connector"]["ipfshttp"]
        settings["api"] = {"restapi": rest}
        rest["http_listen_multiaddress"] = f"/ip4/127.0.0.1/tcp/{api_port}"
        ipfs["node_multiaddress"] = f"/ip4/127.0.0.1/tcp/{ipfs_port}"
        (folder / "service.json").write_text(json.dumps(settings))

    @contextmanager
    def running(self, bootstrap: str) -> Iterator[None]:
        """Run the daemon, which joins the peer at the multiaddr ``bootstrap``."""
        daemon = subprocess.Popen([*self.command, "daemon", "--bootstrap", bootstrap], env=self.env)
        try:
            yield
        finally:
            daemon.kill()  # SIGTERM can hang a daemon that still waits for IPFS.
            daemon.wait(LIMIT_S)


@pytest.fixture
def closed_port() -> Iterator[int]:
    """Yield a port that accepts no connection. It stays bound, so no other program can take it."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield reserved.getsockname()[1]


async def until_equal(read: Callable[[], Awaitable[object]], expected: object) -> None:
    deadline = trio.current_time() + LIMIT_S
    while (actual := await read()) != expected:
        assert trio.current_time() < deadline, f"{read.__name__}: {actual}, expected {expected}"
        await trio.sleep(0.05)


async def write_at_both(python: Consensus, go: httpx.AsyncClient, leader: PeerID) -> None:
    async def pins_at_python() -> dict[str, str]:
        try:
            return {pin.cid_text: pin.name for pin in python.state()}
        except NoState:  # This peer has applied no operation yet.
            return {}

    async def pins_at_go() -> dict[str, str] | None:
        try:
            lines = (await go.get("/allocations")).raise_for_status().text.splitlines()
        except httpx.ConnectError:  # The daemon has not opened its API yet.
            return None
        return {pin["cid"]: pin["name"] for pin in map(json.loads, lines)}

    async def expect(pins: dict[str, str]) -> None:
        # A follower applies a write a moment after the leader, so one reading is not enough.
        await until_equal(pins_at_python, pins)
        await until_equal(pins_at_go, pins)
        assert python.leader() == leader

    # Each pin has a name, because under a Go leader a pin without one can get that of an earlier pin.
    await expect({})
    await python.log_pin(Pin.of(REPORT, name="from Python"))
    await expect({REPORT: "from Python"})
    (await go.post(f"/pins/{PHOTO}", params={"name": "from Go"})).raise_for_status()
    await expect({REPORT: "from Python", PHOTO: "from Go"})
    (await go.delete(f"/pins/{REPORT}")).raise_for_status()
    await expect({PHOTO: "from Go"})
    await python.log_unpin(Pin.of(PHOTO))
    await expect({})


async def run_cluster(folder: Path, secret: ClusterSecret, go: GoPeer, leader: str) -> None:
    raft = RaftConfig(
        heartbeat_timeout_s=RAFT_S, election_timeout_s=RAFT_S, leader_lease_timeout_s=RAFT_S
    )
    async with (
        open_host(folder / "python.key", ANY_PORT, secret=secret) as host,
        Consensus.open([], host, folder / "raft", config=ConsensusConfig(raft=raft)) as python,
        httpx.AsyncClient(base_url=go.url, timeout=LIMIT_S, trust_env=False) as api,
    ):

        async def voters() -> set[str]:
            # peers() also lists a new member that has no vote yet, and such a member cannot lead.
            return set(python.raft.configuration().voters)

        await python.ready(timeout_s=LIMIT_S)
        with go.running(bootstrap=str(host.get_addrs()[0])):
            await until_equal(voters, {str(python.peer_id), str(go.peer_id)})
            if leader == "Go":
                await python.transfer_leadership(go.peer_id, timeout_s=LIMIT_S)
            await write_at_both(python, api, go.peer_id if leader == "Go" else python.peer_id)


@pytest.mark.parametrize("leader", ["Python", "Go"])
def test_both_peers_have_the_same_pins(tmp_path: Path, closed_port: int, leader: str) -> None:
    secret = ClusterSecret.generate()
    go = GoPeer(tmp_path / "go", secret, ipfs_port=closed_port)
    trio.run(run_cluster, tmp_path, secret, go, leader)
