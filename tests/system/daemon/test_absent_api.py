"""A daemon serves no API whose section is absent from service.json."""

import socket
from pathlib import Path

import httpx
import pytest
from multiaddr import Multiaddr

from keys import ClusterSecret, Identity, PeerID
from node import open_swarm
from node.config import ServiceJSON
from node.http.server.http_stream import HTTP_PROTOCOL
from node.swarm.stream_host import SwarmStreams
from raft_over_libp2p.transport.streams import NotServed
from tests.support.processes.daemons import PATIENCE_S, made_peers


async def test_daemon_without_api_sections_serves_no_http_over_tcp_or_libp2p(
    tmp_path: Path,
) -> None:
    secret = ClusterSecret.generate()
    with made_peers(tmp_path, secrets=(secret.reveal_hex(),)) as [daemon]:
        service = ServiceJSON.read(daemon.folder / "service.json")
        del service.document["api"]
        service.write()
        rest_port, peer = httpx.URL(daemon.url).port, PeerID.parse(daemon.peer_id)
        daemon.environment["CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS"] = (
            f"/ip4/127.0.0.1/tcp/{rest_port}"
        )
        daemon.start()
        daemon.wait_for("to join")

        for port in (rest_port, daemon.pinning_port):
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(("127.0.0.1", port)).close()
        async with open_swarm(Identity.generate(), secret) as client:
            await client.connect(peer, [Multiaddr(daemon.multiaddr)], timeout_s=PATIENCE_S)
            with pytest.raises(NotServed):
                await SwarmStreams(client.host, client.dial).open_stream(peer, HTTP_PROTOCOL)
        assert "off: service.json has no api.restapi" in daemon.said()
        assert 0 == daemon.stop()
