"""Three peers on hosts of py-libp2p, with real sockets, files and time."""

from contextlib import AsyncExitStack
from pathlib import Path

from node.consensus import Consensus
from tests.support.node.world import pin
from tests.support.raft.stock_peers import stock_host
from tests.support.waiting import eventually


async def test_pins_from_each_of_three_peers_reach_all(tmp_path: Path) -> None:
    pins = [pin(name) for name in "abc"]
    async with AsyncExitStack() as stack:
        hosts = [await stack.enter_async_context(stock_host()) for _ in pins]
        founders = [host.get_addrs()[0] for host in hosts]
        peers = [
            await stack.enter_async_context(Consensus.open(founders, host, tmp_path / str(number)))
            for number, host in enumerate(hosts)
        ]

        for peer, own in zip(peers, pins, strict=True):
            await peer.log_pin(own, timeout_s=40)
        await eventually(lambda: all(len(peer.state()) == len(pins) for peer in peers))

        for peer in peers:
            assert {each.cid for each in pins} == {each.cid for each in peer.state().list()}
