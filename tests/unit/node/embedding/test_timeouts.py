"""The configured timeouts reach each part of a peer that dials or serves a forwarded change."""

import inspect
from collections import defaultdict
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from keys.identity import Identity
from node import ClusterPeer, Unavailable
from node.consensus import Consensus
from node.rpc.client import RpcClient
from node.rpc.errors import CallNotSent, RemoteError
from node.rpc.methods import CLUSTER_VERSION, CONNECT_TO, LOG_PEER_ADDRESS, LOG_PIN
from node.rpc.peer_description import PeerDescription, encode_description
from node.rpc.wire import EMPTY_STRUCT, encode_bytes
from pinstate import Pin, raw_sha256_cid
from pinstate.log_op import LogOp
from pinstate.pin_msgpack import encode_pin
from raft_over_libp2p.errors import PeerNotAdded
from raft_over_libp2p.host.dialing import Dialler
from tests.support.node.embedded_peers import local
from tests.support.processes.daemons import free_ports
from tests.unit.node.swarm.swarms import FAST, two_swarms

pytestmark = pytest.mark.slow

_DIAL_S = 17
_NETWORK_S = 40
_SETTINGS = {
    "cluster.dial_peer_timeout": f"{_DIAL_S}s",
    "consensus.raft.network_timeout": f"{_NETWORK_S}s",
}
_UNKNOWN = Identity(bytes([9]) * 32).peer_id


@pytest.fixture
def dials(monkeypatch: pytest.MonkeyPatch) -> dict[str, set[float]]:
    """Record the timeout of each dial, by the modules and functions that it passes through."""
    seen: dict[str, set[float]] = defaultdict(set)

    def recorded(method):
        async def dial(*arguments, timeout_s):
            frame = inspect.currentframe()
            while frame := frame.f_back:
                module = Path(frame.f_code.co_filename).stem
                seen[module].add(timeout_s)
                seen[f"{module}.{frame.f_code.co_name}"].add(timeout_s)
            return await method(*arguments, timeout_s=timeout_s)

        return dial

    for name in ("connect", "check_address", "identify"):
        monkeypatch.setattr(Dialler, name, recorded(getattr(Dialler, name)))
    return seen


def assert_configured(dials: dict[str, set[float]], modules: str) -> None:
    names = modules.split()
    assert {name: {_DIAL_S} for name in names} == {name: dials[name] for name in names}


async def call_unknown_peer(client: RpcClient) -> None:
    with pytest.raises(CallNotSent):
        await client.call(_UNKNOWN, CLUSTER_VERSION, EMPTY_STRUCT, timeout_s=60)


async def test_members_dial_and_serve_with_the_configured_timeouts(
    dials: dict[str, set[float]], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    served_s, log_pin = [], Consensus.log_pin

    async def recorded(self, pin, **options):
        if options.get("forwarded_by"):
            served_s.append(options["timeout_s"])
        return await log_pin(self, pin, **options)

    monkeypatch.setattr(Consensus, "log_pin", recorded)
    monkeypatch.setattr("node.limits.MEMBER_CHECK_EVERY_S", 0.1)
    async with ClusterPeer.open(tmp_path / "first", **local(settings=_SETTINGS)) as first:
        joining = local(settings=_SETTINGS, join=first.addresses, secret=first.secret)
        async with ClusterPeer.open(tmp_path / "second", **joining) as second:
            client, leader = second._backend.rpc, first._backend.consensus.peer_id
            await call_unknown_peer(client)
            own = encode_bytes(LogOp.add_peer(second.addresses[0]).multiaddr)
            await client.call(leader, LOG_PEER_ADDRESS, own, timeout_s=60)
            unknown = encode_description(PeerDescription(id=str(_UNKNOWN)))
            with pytest.raises(RemoteError, match="cannot connect"):
                await client.call(leader, CONNECT_TO, unknown, timeout_s=60)
            await client.call(
                leader, LOG_PIN, encode_pin(Pin.of(raw_sha256_cid(b"a"))), timeout_s=60
            )
            while not dials["discovery"]:  # noqa: ASYNC110
                await trio.sleep(0.05)

    assert [_NETWORK_S] == served_s
    assert_configured(
        dials,
        "configured_peers discovery join services.connect_to member_addresses membership stream_host",
    )


async def test_founder_dials_with_the_configured_timeout(
    dials: dict[str, set[float]], tmp_path: Path
) -> None:
    founders = [f"/ip4/127.0.0.1/tcp/{port}" for port in free_ports(2)]
    arguments = local(settings=_SETTINGS, listen=founders[0], founders=founders, secret="ab" * 32)

    with pytest.raises(Unavailable):
        async with ClusterPeer.open(tmp_path, join_timeout_s=0.5, **arguments):
            pass

    assert_configured(dials, "founder_calls")


async def test_consensus_alone_dials_with_the_configured_timeout(
    dials: dict[str, set[float]], tmp_path: Path
) -> None:
    config = replace(FAST, dial_timeout_s=_DIAL_S)
    async with (
        two_swarms() as (swarm, _),
        Consensus.open(
            [], swarm.host, tmp_path / "raft", config=config, dial=swarm.dial
        ) as consensus,
    ):
        await consensus.ready(timeout_s=30)
        await call_unknown_peer(consensus._forwarder.client)
        with pytest.raises(PeerNotAdded):
            await consensus.log_add_peer(f"/p2p/{_UNKNOWN}", timeout_s=60)

    assert_configured(dials, "membership stream_host")
