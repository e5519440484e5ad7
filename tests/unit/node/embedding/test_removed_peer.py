"""A removed peer that runs on does not show its old pins as the cluster's."""

from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

import httpx
import pytest

from node import AsyncClusterClient, ClusterPeer, Unavailable
from tests.support.node.embedded_peers import cid, local
from tests.support.processes.daemons import free_ports
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

OLD = cid("old")
until = partial(eventually, within_s=30)


@pytest.mark.parametrize("was_down", [False, True], ids=["running", "down at its removal"])
async def test_removed_peer_shows_its_pins_only_as_its_own_copy(tmp_path: Path, was_down) -> None:
    ports = free_ports(4)
    listen, api, proxy, service = (f"/ip4/127.0.0.1/tcp/{port}" for port in ports)
    _, api_url, proxy_url, service_url = (f"http://127.0.0.1:{port}" for port in ports)
    own = local(listen=listen, api=api, proxy=proxy, pinning_api=service)
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        leader = await enter(ClusterPeer.open(tmp_path / "0", **local()))
        joining = {"join": leader.addresses, "secret": leader.secret}
        await enter(ClusterPeer.open(tmp_path / "1", **local(**joining)))
        first_run = await enter(AsyncExitStack())
        peer = await first_run.enter_async_context(
            ClusterPeer.open(tmp_path / "2", **own | joining)
        )
        await peer.pin(OLD, wait=True)
        if was_down:
            await first_run.aclose()
        await leader.remove_peer(peer.peer_id)
        if was_down:
            await leader.transfer_leadership()  # The old leader would still send the removal.
            peer = await enter(ClusterPeer.open(tmp_path / "2", **own))
        http = await enter(httpx.AsyncClient(base_url=api_url))

        async def is_refused() -> bool:
            return (await http.get("/allocations")).is_error

        await until(is_refused)

        responses = [
            *[await http.get(path) for path in ("/allocations", f"/allocations/{OLD}")],
            *[await http.get(path) for path in ("/pins", f"/pins/{OLD}", "/raft/search")],
            *[
                await http.post(f"{proxy_url}/api/v0/pin/ls{query}")
                for query in ("", f"?arg={OLD}")
            ],
            *[await http.get(f"{service_url}/pins{end}") for end in ("", f"/{OLD}", f"?cid={OLD}")],
        ]
        assert [] == [r.url for r in responses if not (r.is_server_error and "removed" in r.text)]
        assert OLD in (await http.get(f"/pins/{OLD}?local=true")).text
        for cluster in (peer, await enter(AsyncClusterClient(api_url))):
            await check_calls(cluster)


async def check_calls(cluster) -> None:
    for call in (
        partial(cluster.get, OLD),
        partial(cluster.status, OLD),
        cluster.search,
        lambda: anext(cluster.pins()),
    ):
        with pytest.raises(Unavailable, match="was removed"):
            await call()
    assert OLD == (await cluster.get(OLD, local=True)).cid_text
    assert [OLD] == [pin.cid_text async for pin in cluster.pins(local=True)]
