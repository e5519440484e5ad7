"""Programs that keep no addresses themselves: the log's are kept and dialled for them."""

import socket
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from libp2p.peer.peerstore import create_signed_peer_record
from multiaddr import Multiaddr

from node.consensus import Consensus
from node.swarm.plain_host import PlainHost
from raft_over_libp2p.host.errors import DialFailed
from tests.unit.node.swarm.swarms import FAST, trusting, two_swarms


@pytest.mark.slow
async def test_a_peer_added_by_multiaddr_is_reached_and_both_store_its_address(
    tmp_path: Path,
) -> None:
    async with two_swarms() as (one, two), AsyncExitStack() as stack:
        founder = await stack.enter_async_context(
            Consensus.open([], one.host, tmp_path / "one", config=FAST)
        )
        newcomer = await stack.enter_async_context(
            Consensus.open(None, two.host, tmp_path / "two", config=trusting(one.peer_id))
        )
        await founder.ready(timeout_s=20)
        line = f"{two.listen_addrs[0]}/p2p/{two.peer_id}"

        await founder.log_add_peer(line, timeout_s=20)
        await newcomer.ready(timeout_s=20)

        assert [line] * 2 == [
            (tmp_path / name / "peerstore").read_text().strip() for name in ("one", "two")
        ]


async def test_an_address_that_the_host_forgot_is_dialled() -> None:
    async with two_swarms() as (one, two):
        plain = PlainHost(one.host)
        plain.book.set(two.host.get_id(), two.listen_addrs)
        one.host.get_peerstore().clear_addrs(two.host.get_id())

        await plain.connect(two.peer_id, timeout_s=5)

        assert one.dialler.is_connected(two.host.get_id())


async def test_failed_check_of_a_new_address_keeps_the_known_ones() -> None:
    async with two_swarms() as (one, two):
        plain, peerstore, peer = PlainHost(one.host), one.host.get_peerstore(), two.host.get_id()
        with (
            socket.create_server(("127.0.0.1", 0)) as first,
            socket.create_server(("127.0.0.1", 0)) as second,
        ):
            known, new = (
                Multiaddr(f"/ip4/127.0.0.1/tcp/{free.getsockname()[1]}") for free in (first, second)
            )
        peerstore.add_addrs(peer, [known], 3600)

        with pytest.raises(DialFailed):
            await plain.check_address(two.peer_id, new, timeout_s=1)

        assert [known] == peerstore.addrs(peer)


@pytest.mark.parametrize("is_plain", [True, False])
async def test_a_peer_whose_announced_addresses_have_expired_is_forgotten(is_plain: bool) -> None:
    async with two_swarms() as (one, two):
        peerstore, peer = one.host.get_peerstore(), two.host.get_id()
        peerstore.consume_peer_record(
            create_signed_peer_record(peer, list(two.listen_addrs), two.host.get_private_key()),
            7200,
        )
        peerstore.peer_data_map[peer].last_identified -= 7300

        (PlainHost(one.host) if is_plain else one).set_addresses(two.peer_id, [])

        assert [] == peerstore.peer_data_map[peer].get_addrs()
