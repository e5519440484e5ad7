"""The port of ``observations.metrics``, at a whole peer."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import httpx
import pytest
import trio

from node import ClusterPeer
from node.errors import NodeError
from node.http import metrics_port
from tests.support.node.embedded_peers import ANY_PORT, SetStore, cid, local
from tests.support.processes.daemons import PATIENCE_S, free_ports

pytestmark = pytest.mark.slow


@asynccontextmanager
async def peer_with_port(
    folder: Path, host: str = "127.0.0.1", *, is_enabled: bool = True, port: int = 0
) -> AsyncIterator[tuple[ClusterPeer, httpx.AsyncClient]]:
    port = port or free_ports(1)[0]
    arguments = local(SetStore(), api=ANY_PORT, name="name-of-the-peer")
    arguments["settings"] = arguments["settings"] | {
        "api.restapi.basic_auth_credentials": {"ann": "hunter2"},
        "consensus.raft_node.api_users": {"bob": {"password": "hunter2", "role": "read"}},
        "observations.metrics.enable_stats": is_enabled,
        "observations.metrics.prometheus_endpoint": f"/ip4/{host}/tcp/{port}",
    }
    async with (
        ClusterPeer.open(folder, **arguments) as peer,
        httpx.AsyncClient(base_url=f"http://127.0.0.1:{port}", verify=False) as http,  # noqa: S501
    ):
        yield peer, http


async def test_port_serves_only_metrics_and_needs_no_password(tmp_path: Path) -> None:
    async with peer_with_port(tmp_path) as (peer, http):
        await peer.pin(cid(1), name="name-of-a-pin", wait=True)
        # A list of the store that overlaps the pin may miscount it. The next list corrects that.
        with trio.fail_after(PATIENCE_S):
            text = ""
            while "ipfscluster_pins_ipfs_pins 1" not in text.splitlines():
                await trio.sleep(0.1)
                text = (await http.get("/metrics")).text
        statuses = [
            (await http.request(*request.split())).status_code
            for request in ("GET /id", "GET /debug/vars", f"POST /pins/{cid(2)}", "POST /metrics")
        ]
        rebound = await http.get("/metrics", headers={"host": "evil.example"})
        oversized = await http.get("/metrics", headers={"x": "x" * 9000})

    lines = set(text.splitlines())
    assert {"ipfscluster_pins_pin_add 1", "ipfscluster_pins 1.0", "raft_is_leader 1.0"} <= lines
    private = (cid(1), "name-of", "hunter2", peer.secret.reveal_hex(), str(tmp_path))
    assert [] == [word for word in private if word in text]
    assert [404, 404, 404, 405] == statuses
    assert (403, 431) == (rebound.status_code, oversized.status_code)


async def test_published_port_answers_to_any_name_despite_idle_clients(tmp_path: Path) -> None:
    async with peer_with_port(tmp_path, "0.0.0.0") as (_, http):  # noqa: S104
        idle = [
            await trio.open_tcp_stream("127.0.0.1", http.base_url.port)
            for _ in range(metrics_port.MAX_CONNECTIONS)
        ]
        answer = await http.get("/metrics", headers={"host": "cluster0:8888"})
        with trio.fail_after(4):  # Sooner than the time limit for a request's head.
            assert b"" == await idle[0].receive_some()
        for stream in idle:
            await stream.aclose()

    assert 200 == answer.status_code


async def test_port_is_closed_without_enable_stats(tmp_path: Path) -> None:
    async with peer_with_port(tmp_path, is_enabled=False) as (_, http):
        with pytest.raises(httpx.ConnectError):
            await http.get("/metrics")


async def test_busy_port_names_its_setting(tmp_path: Path) -> None:
    [listener] = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with listener:
        with pytest.raises(NodeError, match=r"with observations\.metrics\.prometheus_endpoint"):
            async with peer_with_port(tmp_path, port=listener.socket.getsockname()[1]):
                pass
